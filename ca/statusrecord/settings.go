package statusrecord

import "strings"

// SetAddresses publishes where other replicas may reach this one, as far as the list fits. Call it before Run.
func (b *Store) SetAddresses(all []string) {
	for len(strings.Join(all, " ")) > MaxWhy {
		all = all[:len(all)-1]
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.address = strings.Join(all, " ")
}

// Addresses returns the addresses that the replica has published.
func (n *Record) Addresses() []string { return strings.Fields(n.Evidence.addresses) }

// SetConfig publishes digests of the settings that all replicas should share. None may contain a space.
func (b *Store) SetConfig(digests []string) {
	b.mu.Lock()
	b.digests = strings.Join(digests, " ")
	b.mu.Unlock()
	b.Hurry()
}

// Config returns the digests of the replica's settings, if it has published them.
func (n *Record) Config() []string { return strings.Fields(n.Evidence.config) }

// SetFacts publishes text for the findings of other replicas. Text above MaxWhy bytes is ignored.
func (b *Store) SetFacts(text string) {
	b.mu.Lock()
	changed := text != b.facts && len(text) <= MaxWhy
	if changed {
		b.facts = text
	}
	b.mu.Unlock()
	if changed {
		b.Hurry()
	}
}

// Facts returns the text that the replica has published with SetFacts, if any.
func (n *Record) Facts() string { return n.Evidence.facts }
