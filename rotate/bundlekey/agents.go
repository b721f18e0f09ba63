package bundlekey

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Agents remember a recovery key that a restore has dropped, and ignore the statements of any other recovery key. This
// file compares the agents' recovery keys with those in the key history.

// maxNamed limits the keys and the agents that are named, because agents can report anything.
const maxNamed = 5

// otherRecoveryKeys returns the pins of up to maxNamed recovery keys that agents trust and the history lacks, the most
// common first, and the agents by pin. An earlier key of the history is not reported, because its agents are about to
// follow the history to the present key.
func (c *Controller) otherRecoveryKeys() (pins []string, agents map[string][]string) {
	var known []string
	for _, s := range c.state().History() {
		known = append(known, endorsement.PinOf(s.Recovery))
	}
	agents = c.env.Agents.RecoveryKeys(known)
	pins = slices.Sorted(maps.Keys(agents))
	slices.SortStableFunc(pins, func(a, b string) int { return len(agents[b]) - len(agents[a]) })
	return pins[:min(len(pins), maxNamed)], agents
}

// recoveryKeyProblems returns a finding for each key of otherRecoveryKeys.
func (c *Controller) recoveryKeyProblems() (all []health.Finding) {
	has := "none"
	if key := c.state().History().Last().Recovery; len(key) > 0 {
		has = endorsement.PinOf(key)
	}
	pins, agents := c.otherRecoveryKeys()
	for _, pin := range pins {
		slices.Sort(agents[pin])
		all = append(all, health.Found("recovery-key.differs", health.Warning, "recovery key "+pin,
			"is the one that these agents follow, but the state has %s: %s", has, text.List(agents[pin], maxNamed)))
	}
	return all
}
