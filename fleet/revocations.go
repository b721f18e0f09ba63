package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file makes a downstream server's revocations mirror its parent's.

const (
	// maxAhead is how far in the future the cutoff of a parent's revocation may be. A later one is refused, because it
	// cannot be undone, and would revoke every new certificate until then.
	maxAhead = time.Minute
	// fromParent is the prefix of the actor of each revocation that was copied from the parent.
	fromParent = document.ActorParent + ", "
)

// followRevocations copies the parent's revocations, theirs, into d, along with whether they were restored. It compares
// their content and not their versions, because either side may have been restored from a backup. It removes only
// long-expired ones, so a parent that has lost a revocation lifts nothing. refused describes the last invalid one.
func followRevocations(
	d *document.Document, td trust.Domain, theirs []document.Revocation, now time.Time,
) (events []string, refused error) {
	s := d.State(td)
	index := map[string]int{}
	for i, r := range s.Revocations {
		index[r.ID] = i
	}
	for _, r := range theirs {
		if i, known := index[r.ID]; known {
			events = append(events, mirror(&s.Revocations[i], r, d.Version)...)
			continue
		}
		if err := checkRevocation(&r, now); err != nil {
			refused = fmt.Errorf("its revocation %.40q: %w", r.ID, err)
			continue
		}
		r.Version = d.Version
		r.Actor = text.Clip(fromParent+r.Actor, 256)
		index[r.ID] = len(s.Revocations)
		s.Revocations = append(s.Revocations, r)
		events = append(events, fmt.Sprintf("following the parent: revoke %s (reason %s)",
			r.Predicate.String(), trust.ReasonName(r.Reason)))
	}
	events = append(events, restoreLost(s, theirs)...)
	if len(events) > 0 {
		s.Revocations = slices.DeleteFunc(s.Revocations, func(r document.Revocation) bool {
			return r.Until != nil && now.Sub(*r.Until) > keepExpired
		})
	}
	return events, refused
}

// dropOverruledRevocations removes the copied revocations that the parent does not have after a recovery, because the
// thief of its bundle key may have made them.
func dropOverruledRevocations(s *document.DomainState, theirs []document.Revocation) (events []string) {
	real := map[string]string{}
	for _, r := range theirs {
		real[r.ID] = r.Predicate.String()
	}
	s.Revocations = slices.DeleteFunc(s.Revocations, func(r document.Revocation) bool {
		forged := strings.HasPrefix(r.Actor, fromParent) && real[r.ID] != r.Predicate.String()
		if forged {
			events = append(events, "following the parent: the revocation of "+r.Predicate.String()+" is discarded")
		}
		return forged
	})
	return events
}

// mirror makes the copy of a revocation deny an identity exactly while the parent's does. Of two restorations, it keeps
// the later one, which revokes more certificates.
func mirror(own *document.Revocation, theirs document.Revocation, version uint64) (events []string) {
	var event string
	switch {
	case own.Restored == nil && theirs.Restored != nil:
		event = "restore " + own.SPIFFEID
	case own.Restored != nil && theirs.Restored == nil:
		own.Version = version
		event = "revoke " + own.SPIFFEID + " again"
	case own.Restored != nil && theirs.Restored.After(*own.Restored):
		own.Version = version
		event = "revoke " + own.SPIFFEID + " up to " + text.Time(*theirs.Restored)
	default:
		return nil
	}
	own.Restored = theirs.Restored
	own.Until = theirs.Until
	return []string{"following the parent: " + event}
}

// restoreLost lifts each copied revocation that the parent has lost, if the parent has restored the same identity since
// that revocation was made. A scoped admin's revocation and restore lift only another scoped admin's revocation.
func restoreLost(s *document.DomainState, theirs []document.Revocation) (events []string) {
	listed := map[string]bool{}
	restorations := map[string]document.Revocation{}
	byAdmins := map[string]document.Revocation{}
	for _, r := range theirs {
		listed[r.ID] = true
		if r.SPIFFEID != "" && r.Restored != nil {
			restorations[document.IdentityPath(r.SPIFFEID)] = r // the last is the latest
			if !r.Scoped() {
				byAdmins[document.IdentityPath(r.SPIFFEID)] = r
			}
		}
	}
	for i := range s.Revocations {
		own := &s.Revocations[i]
		lost := own.Restored == nil && !listed[own.ID] && strings.HasPrefix(own.Actor, fromParent)
		lifting := byAdmins
		if _, scoped := document.ActorName(strings.TrimPrefix(own.Actor, fromParent)); scoped {
			lifting = restorations
		}
		if r, found := lifting[document.IdentityPath(own.SPIFFEID)]; lost && found && r.Restored.After(own.Time) {
			events = append(events, mirror(own, r, own.Version)...)
		}
	}
	return events
}

// checkRevocation validates a revocation from the parent. It accepts any trust domain, because an identity is matched
// by its path, and the parent may name a trust domain that this CA has yet to migrate to.
func checkRevocation(r *document.Revocation, now time.Time) error {
	var domains []trust.Domain
	if id, err := trust.ParseID(r.SPIFFEID); err == nil {
		domains = append(domains, id.Domain())
	}
	if len(r.ID) != 16 || strings.Trim(r.ID, "0123456789abcdef") != "" || r.Node != "" {
		return errors.New("its ID is not 8 bytes in hex, or it names a node")
	}
	return r.Check(domains, now.Add(maxAhead))
}
