package hub

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
)

// jwtGrace is how long an agent may take to acknowledge other JWT keys before it counts as keeping the previous ones.
const jwtGrace = 10 * time.Second

// Fallback is a notice that an agent checks less than it should.
type Fallback struct{ Agent, Notice string }

// String names the agent before its notice.
func (f Fallback) String() string { return f.Agent + ": " + f.Notice }

// Fallbacks returns two sorted lists of the connected agents' notices. withheld has one line for each agent that
// withholds CRLs from a workload. others has the notices of any other reduced checking, including outdated JWT keys
// and proxies.
func (h *Hub) Fallbacks() (withheld []string, others []Fallback) {
	h.mu.Lock()
	for s := range h.streams {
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
	h.mu.Unlock()
	others = append(others, h.jwt.outdated()...)
	slices.Sort(withheld)
	slices.SortFunc(others, func(a, b Fallback) int {
		return cmp.Or(strings.Compare(a.Agent, b.Agent), strings.Compare(a.Notice, b.Notice))
	})
	return withheld, others
}

// withholdsCRLs reports whether an agent's notice says that a workload does not get the CRLs.
func withholdsCRLs(notice string) bool {
	return strings.HasPrefix(notice, syncwire.NoticeWithheld) || strings.HasPrefix(notice, syncwire.NoticeNotServed)
}

// name returns the agent's identity and address, for messages.
func (s *stream) name() string { return "agent " + s.id + " at " + s.remote }

// outdated describes the agents that keep previous JWT keys, which may include a tainted one.
func (t *jwtType) outdated() (all []Fallback) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.streams {
		if !s.awaited.IsZero() && time.Since(s.awaited) >= jwtGrace {
			all = append(all, Fallback{s.agent.name(), "it has not accepted the current JWT keys"})
		}
	}
	return all
}
