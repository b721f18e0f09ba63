package hub

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/syncwire"
)

// Fallback is a notice that an agent checks less than it should.
type Fallback struct{ Agent, Notice string }

// String names the agent before its notice.
func (f Fallback) String() string { return f.Agent + ": " + f.Notice }

// reportedFallbacks sorts the agents' notices into the two lists of Hub.Fallbacks. The caller holds the hub's lock.
func reportedFallbacks(streams streamSet) (withheld []string, others []Fallback) {
	for s := range streams {
		if i := slices.IndexFunc(s.notEnforcing, withholdsCRLs); i >= 0 {
			withheld = append(withheld, s.name()+": "+s.notEnforcing[i])
		}
		for _, line := range s.notEnforcing {
			what, is := strings.CutPrefix(line, syncwire.NoticeFallback)
			if is || strings.HasPrefix(line, syncwire.NoticeOutdatedProxy) {
				others = append(others, Fallback{s.name(), what})
			}
		}
	}
	return withheld, others
}

// withholdsCRLs reports whether an agent's notice says that a workload does not get the CRLs.
func withholdsCRLs(notice string) bool {
	return strings.HasPrefix(notice, syncwire.NoticeWithheld) || strings.HasPrefix(notice, syncwire.NoticeNotServed)
}
