package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// program is what an agent has seen of one program behind its consumers; see chanceryv1.ReportedProgram. A planned
// rotation waits for the programs that may reject the new chain or have not left the old one, and pauses when one
// begins to fail. A program is not stored, because the agent reports it again.
type program struct {
	name, pod, why string
	untested       bool      // it has not accepted the newest roots
	stuck          bool      // it has not left an old SVID
	issuer         uint64    // if it is stuck; 0 for any
	failure        string    // see syncwire.Failures; empty if it does not fail
	since          time.Time // when a program that had worked began to fail; otherwise zero
}

// programsOf returns the programs of a report, with their number and texts bounded.
func programsOf(m *chanceryv1.ConsumersState, now time.Time) (all []program) {
	for _, p := range m.GetPrograms()[:min(len(m.GetPrograms()), syncwire.MaxPrograms)] {
		x := program{
			name: shortenCopy(p.GetName(), maxName), pod: shortenCopy(p.GetPod(), maxName),
			why: shortenCopy(p.GetWhy(), maxWhy), failure: shortenCopy(p.GetFailure(), maxName),
			untested: p.GetUntested(), stuck: p.GetStuck(),
		}
		if len(p.GetIssuer()) > 0 {
			x.issuer = delivered.IssuerKey(p.GetIssuer())
		}
		if d := p.GetFailingFor(); d != nil { // an age, because the agent's clock may be wrong
			x.since = now.Add(-max(0, d.AsDuration())).Truncate(time.Second)
		}
		all = append(all, x)
	}
	return all
}

// group is the consumers of an agent that run one program. It is stored in snapshots.
type group struct {
	Verifier string // see verifiers.Parse
	Count    int
	Name     string `json:",omitempty"` // of one of them; empty for the agent itself
}

// unknownProgram is shared by the reports that name no program.
var unknownProgram = []group{{Count: 1}}

// groupsOf summarizes a report.
func groupsOf(m *chanceryv1.ConsumersState) (all []group) {
	if m.GetVerifier() == "" && len(m.GetDetails()) == 0 && m.GetOmitted() == 0 {
		return unknownProgram
	}
	add := func(verifier, name string, n int) {
		id := verifiers.Parse(verifier).Class().ID()
		if i := slices.IndexFunc(all, func(g group) bool { return g.Verifier == id }); i >= 0 {
			all[i].Count += n
		} else {
			all = append(all, group{id, n, shortenCopy(name, maxName)})
		}
	}
	for _, c := range m.GetDetails() {
		add(c.GetVerifier(), c.GetName(), 1)
	}
	if n := int(m.GetOmitted()); n > 0 {
		add("", text.Count(n, "consumer")+" beyond the limit of a report", n)
	}
	add(m.GetVerifier(), "", 1)
	return all
}
