package phases

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// distributing returns a document whose rotation has begun at epoch, and is in distribute.
func distributing(t *testing.T, start string) *document.Document {
	s := new(model).first()
	mustDo(s.begin(start))
	advanceUntil(t, s.doc, document.PhaseDistribute, addSuccessor)
	r := domain(s.doc).Rotation
	r.Started = epoch
	r.Since = epoch
	return s.doc
}

// reporting returns the evidence of replicas that have followed the phase, after a change to each record.
func reporting(d *document.Document, change func(*statusrecord.Record)) Evidence {
	e := Evidence{LeafTTL: time.Hour}
	for _, name := range serverNames {
		n := statusrecord.Record{Replica: name, Acknowledged: d.Version}
		n.Evidence.Goal = domain(d).Succession().Goal()
		change(&n)
		e.StatusRecords = append(e.StatusRecords, n)
	}
	return e
}

func oneLags(n *statusrecord.Record) {
	n.Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: epoch.Add(time.Hour)}}
}

func gateOf(d *document.Document, e Evidence, name string, now time.Time) Gate {
	for _, g := range Gates(d, td, e, now) {
		if g.Name == name {
			return g
		}
	}
	return Gate{Passed: true}
}

func TestOnlyATheftWithoutADeadlineSkipsAbsentConsumers(t *testing.T) {
	for name, c := range map[string]struct {
		start  string
		change func(*document.Document)
		after  time.Duration // 0 for never
	}{
		"theft":    {"root compromised", func(*document.Document) {}, AbsentWait},
		"planned":  {"root", func(*document.Document) {}, 0},
		"deadline": {"root compromised", func(d *document.Document) { mustDo(SetDeadline(d, td, "a", time.Hour, epoch)) }, 0},
		"paused":   {"root compromised", func(d *document.Document) { mustDo(Pause(d, td, "a", epoch)) }, 0},
		"declared late": {"root compromised", func(d *document.Document) {
			domain(d).Rotation.Started = epoch.Add(-time.Hour)
		}, AbsentWait},
	} {
		d := distributing(t, c.start)
		c.change(d)
		e := reporting(d, oneLags)
		var after time.Duration
		for age := time.Second; age < 30*time.Minute; age += time.Second {
			d, _ = Next(d, td, e, epoch.Add(age))
			if after == 0 && slices.Contains(domain(d).Rotation.Skips(), wait.AbsentConsumers) {
				after = age
			}
		}
		// The records still list the consumer, as they do for a running proxy, so the gate holds.
		r := domain(d).Rotation
		if after != c.after || r.Phase != document.PhaseDistribute || len(r.Overrides) > 1 {
			t.Errorf("%s: skipped after %s, want %s: %+v", name, after, c.after, r)
		}
		if name != "deadline" && !r.Deadline.IsZero() {
			t.Errorf("%s: the previous release would skip every gate at %s", name, r.Deadline)
		}
	}
}

func TestALostReplicaIsAbsentIfItServedOnlyAgents(t *testing.T) {
	for _, clients := range []string{statusrecord.NoClients, ""} {
		for _, coversPhase := range []bool{false, true} {
			d := distributing(t, "root compromised")
			dead := &d.Logs[1]
			dead.DeclaredDead = new(epoch.Add(AbsentWait - time.Second))
			e := reporting(d, func(n *statusrecord.Record) {
				n.Evidence.Clients = clients
				if n.Replica == dead.Replica {
					oneLags(n)
					if !coversPhase {
						n.Acknowledged = 0
					}
				}
			})
			d, _ = Next(d, td, e, epoch.Add(AbsentWait))
			waits := func(after time.Duration) bool { return !allPassed(Gates(d, td, e, epoch.Add(AbsentWait+after))) }
			if !waits(ReturnTime/2) || waits(ReturnTime) != (clients == "") {
				t.Errorf("clients %q, record covers the phase %t: %+v", clients, coversPhase,
					Gates(d, td, e, epoch.Add(AbsentWait+ReturnTime)))
			}
		}
	}
}

func TestTheGatesEndIsLimitedOnlyWithoutProxies(t *testing.T) {
	d := distributing(t, "root compromised")
	for clients, want := range map[string]time.Duration{statusrecord.NoClients: AbsentWait + AbsentMargin, "": time.Hour} {
		e := reporting(d, func(n *statusrecord.Record) { oneLags(n); n.Evidence.Clients = clients })
		if got := gateOf(d, e, GateConsumers, epoch).Until.Sub(epoch); got != want+clockSkew {
			t.Errorf("clients %q: the gate ends after %s", clients, got)
		}
	}
}

func TestWhichClustersAreAbsent(t *testing.T) {
	now := epoch.Add(AbsentWait + time.Second)
	for name, c := range map[string]struct {
		x         document.DownstreamServer
		newLeader bool
		absent    bool
	}{
		"silent":               {x: document.DownstreamServer{Contact: epoch}, absent: true},
		"the parent was down":  {x: document.DownstreamServer{Contact: epoch}, newLeader: true},
		"reporting":            {x: document.DownstreamServer{Contact: now.Add(-6 * time.Minute)}},
		"awaits its new token": {x: document.DownstreamServer{Contact: epoch, Join: new(document.DownstreamJoin)}},
	} {
		d := distributing(t, "root compromised")
		c.x.Until = epoch.Add(24 * time.Hour)
		domain(d).Downstream = []document.DownstreamServer{c.x}
		e := reporting(d, func(*statusrecord.Record) {})
		e.NewLeader = c.newLeader
		d, _ = Next(d, td, e, now)
		if g := gateOf(d, e, GateIssuers, now); g.Passed != c.absent {
			t.Errorf("%s: %+v", name, g)
		}
	}
}
