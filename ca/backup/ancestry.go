package backup

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// Relation says how one state is related to another.
type Relation int

// The relations of a state to another.
const (
	Unknown   Relation = iota // several restores lie between them, and a document records only the last
	Same                      // the same version
	Earlier                   // an ancestor of the other
	Later                     // a descendant of the other
	Forked                    // each has changes that the other lacks
	Unrelated                 // of another CA
)

// Precedes reports whether the other state has all of this one's changes, which includes the case that both are the
// same.
func (r Relation) Precedes() bool { return r == Earlier || r == Same }

// Compare returns the relation of a to b.
//
// Without a restore, a history forks only if the store and all high-water marks are rolled back. Compare misses such a
// fork if it is older than the hashes that a document keeps. It also misses one that replaced only the lower state's
// last change, because an export does not always have the stored bytes, so that its own hash proves nothing.
func Compare(a, b *document.Document) Relation {
	switch {
	case !sameCA(a, b):
		return Unrelated
	case a.Version <= b.Version:
		return compareOrdered(a, b)
	}
	r := compareOrdered(b, a)
	if r == Earlier {
		return Later
	}
	return r
}

// compareOrdered returns the relation of a to b, given that a's version is not above b's. An epoch is the range of
// versions between two restores.
func compareOrdered(a, b *document.Document) Relation {
	if document.SameEpoch(a.Version, b.Version) {
		switch {
		case !sameImport(a.Imported, b.Imported): // restores into empty stores can choose the same epoch
			return Forked
		case a.Previous != "" && !b.Follows(a.Version-1, a.Previous):
			return Forked
		case a.Version < b.Version:
			return Earlier
		case a.By != b.By:
			return Forked
		}
		return Same
	}
	// b is in a later epoch. It descends from a only if its last restore was from a backup that has all of a.
	switch from := b.Imported; {
	case from == nil:
		return Unknown
	case a.Version > from.Version:
		return Forked
	case document.SameEpoch(a.Version, from.Version):
		return Earlier
	}
	return Unknown
}

func sameImport(a, b *document.Import) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Version == b.Version && a.Actor == b.Actor && a.Time.Equal(b.Time) && a.Exported.Equal(b.Exported)
}

// sameCA reports whether two documents share a bundle key or an authority, or one was recovered from the other.
func sameCA(a, b *document.Document) bool {
	for name, x := range a.Domains {
		y := b.Domains[name]
		if x == nil || y == nil {
			continue
		}
		if x.SharesBundleKey(y) || recoveredSince(a, b, name) || recoveredSince(b, a, name) {
			return true
		}
		for _, authority := range x.Authorities {
			if y.Authorities.Get(authority.Kind, authority.ID) != nil {
				return true
			}
		}
	}
	return false
}

// recoveredSince reports whether d was recovered from a theft after the state earlier. Both must have the domain. A
// recovery without a ticket may leave no key that relates the two, but it records the public keys that it retires. So d
// was recovered since if it lists a key of earlier as retired, and earlier does not.
func recoveredSince(d, earlier *document.Document, domain string) bool {
	hasRetired := func(of *document.Document, key string) bool {
		r := of.Domains[domain].Recovered
		return r != nil && slices.Contains(r.Logs, key)
	}
	return slices.ContainsFunc(publicKeys(earlier, earlier.Domains[domain]), func(key string) bool {
		return hasRetired(d, key) && !hasRetired(earlier, key)
	})
}

// publicKeys returns the keys of the issuance logs, and the pins of the present and earlier bundle keys.
func publicKeys(d *document.Document, s *document.DomainState) []string {
	all := append(s.History().Pins(), s.BundleKey.Pin())
	for _, l := range d.Logs {
		all = append(all, l.Key)
	}
	return slices.DeleteFunc(all, func(key string) bool { return key == "" })
}

// predatesRecovery reports whether the keys of d must count as stolen because of a recovery of other. Unlike
// recoveredSince, it does not require that other lists those keys as retired, because a recovery that starts from an
// old backup does not know the later keys.
func predatesRecovery(d, other *document.Document, domain string) bool {
	s := d.Domains[domain]
	theirs := other.Domains[domain]
	// The keys of d are safe if other never recovered, if other's bundle key is or precedes that of d, or if d
	// recovered later.
	if theirs.Recovered == nil || s.Leads(theirs.BundleKey.Pin()) || recoveredSince(d, other, domain) {
		return false
	}
	return s.Recovered == nil || s.Recovered.Time.Before(theirs.Recovered.Time) || recoveredSince(other, d, domain)
}
