package policy

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/replay"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// judges finds the workloads that a log names, and keeps the evaluators of their policies.
type judges struct {
	input    *Input
	chosen   *Chosen
	policies *attached
	own      trust.Domain
	peers    []trust.ID

	byName map[string]*judged
	shared map[*policy.Effective]*replay.Judge // workloads with the same policies share an evaluator
}

func newJudges(in *Input, chosen *Chosen, own trust.Domain) *judges {
	return &judges{input: in, chosen: chosen, policies: in.attach(), own: own, peers: in.workloads.peers(own),
		byName: map[string]*judged{}, shared: map[*policy.Effective]*replay.Judge{}}
}

// judged is a workload with the evaluator of its policies, or the reason why there is none.
type judged struct {
	workload *workloads.Workload
	judge    *replay.Judge
	err      error
}

// of returns the evaluator for the named workload.
func (all *judges) of(name string) *judged {
	if j := all.byName[name]; j != nil {
		return j
	}
	j := &judged{}
	j.workload, j.err = all.chosen.Find(all.input, name)
	var e *policy.Effective
	if j.err == nil {
		e, j.err = all.policies.effective(j.workload)
	}
	if j.err == nil {
		j.judge = all.shared[e]
		if j.judge == nil {
			j.judge = replay.NewJudge(e, all.own, all.peers)
		}
	}
	if len(all.byName) < maxGroups+len(all.input.workloads.all) { // a log may name any number of workloads
		all.byName[name] = j
		all.shared[e] = j.judge
	}
	return j
}
