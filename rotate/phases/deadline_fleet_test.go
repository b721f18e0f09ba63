package phases

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// TestAHierarchyHasOneGracePeriod runs a parent's rotation past a cluster that always claims to be nearly done.
func TestAHierarchyHasOneGracePeriod(t *testing.T) {
	const reissue = time.Second
	for _, deadline := range []time.Duration{time.Second, 20 * time.Second, 2 * time.Minute} {
		for _, replicaLags := range []bool{false, true} {
			d := new(model).first().doc
			domain(d).Downstream = []document.DownstreamServer{{Cluster: "east", Until: epoch.Add(time.Hour)}}
			if err := Start(d, td, Request{
				Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "admin", ID: "01", Deadline: deadline,
			}, epoch); err != nil {
				t.Fatal(err)
			}
			promised := RootRemovedBy(domain(d), Evidence{ReissueTime: reissue}, epoch)
			now := epoch
			spent := map[document.Phase]time.Duration{}
			for domain(d).Authorities.Get(document.KindRoot, "R1") != nil && now.Before(at(10)) {
				r := *domain(d).Rotation
				east := &domain(d).Downstream[0]
				east.Contact = now
				east.Report = &document.Report{Applied: d.Version, Progress: &document.Progress{
					ToRoot: r.ToRoot, Phase: r.Phase, Waiting: []string{"a pod"}, Responding: true,
				}}
				e := Evidence{LeafTTL: time.Hour, ReissueTime: reissue}
				for _, name := range serverNames {
					e.StatusRecords = append(e.StatusRecords, statusrecord.Record{
						Replica: name, Acknowledged: d.Version, Evidence: statusrecord.Evidence{Goal: domain(d).Succession().Goal()},
					})
				}
				if replicaLags {
					e.StatusRecords[0].Acknowledged = 0
				}
				d.Version++
				next, actions := Next(d, td, e, now)
				if d = next; len(actions) > 0 && actions[0].Make != nil {
					addSuccessor(d, *actions[0].Make)
				} else if domain(d).Rotation.Phase == r.Phase {
					now = now.Add(time.Second)
					spent[r.Phase] += time.Second
				}
			}
			bound := epoch.Add(deadline + DeadlineGrace + reissue + stepTime)
			if now.After(bound) || now.After(promised) || promised.After(bound.Add(3*stepTime)) {
				t.Errorf("deadline %s: the root left after %s; status promised %s", deadline, now.Sub(epoch),
					promised.Sub(epoch))
			}
			for _, p := range []document.Phase{document.PhaseDistribute, document.PhaseReissue} {
				if spent[p] < leastGrace[p] {
					t.Errorf("deadline %s: healthy clusters had only %s in phase %s", deadline, spent[p], p)
				}
			}
		}
	}
}
