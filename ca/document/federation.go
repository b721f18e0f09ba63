package document

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Limits on federated bundles. The document is stored, and the bundles are sent to agents, as a whole.
const (
	MaxDomains         = 100
	MaxFederatedBundle = 256 << 10 // per domain, so that none crowds out the others
	MaxFederatedBytes  = 1 << 20   // for all bundles, previous ones included
)

// DefaultRefreshHint applies to a bundle that has no refresh hint (SPIFFE Federation section 4.3).
const DefaultRefreshHint = 5 * time.Minute

// FederatedDomain holds the bundle of a federated trust domain, whose roots verify only that domain's identities. It is
// immutable.
type FederatedDomain struct {
	Bundle   []byte    `json:"bundle"`             // SPIFFE bundle, as JSON, normalized
	Previous []byte    `json:"previous,omitempty"` // the previous bundle
	Since    time.Time `json:"since"`              // when it was accepted
	Actor    string    `json:"actor"`              // an admin, the endpoint's URL, or ActorParent
}

// FederatedDomains holds federated trust domains by name.
type FederatedDomains = map[string]*FederatedDomain

// Fetched reports whether the bundle came from an endpoint, and not from an admin.
func (d *FederatedDomain) Fetched() bool { return strings.HasPrefix(d.Actor, "https://") }

// Inherited reports whether the bundle came from the parent CA. d may be nil.
func (d *FederatedDomain) Inherited() bool { return d != nil && d.Actor == ActorParent }

// ReadFederatedBundle returns the bundle of a trust domain; nil if there is none.
func ReadFederatedBundle(all FederatedDomains, td trust.Domain) (*spiffebundle.Bundle, error) {
	d := all[td.String()]
	if d == nil {
		return nil, nil
	}
	return spiffebundle.Parse(td, d.Bundle)
}

// ErrOlderBundle means that a bundle has a lower sequence number than the stored one.
var ErrOlderBundle = errors.New("its sequence number decreased")

// FederationVerdict describes the effect of accepting a bundle.
type FederationVerdict struct {
	Change bool // the bundle is new or differs from the stored one
	// Unordered is set if the content changed but the sequence number did not, which violates the standard.
	Unordered bool
	Before    *spiffebundle.Bundle // nil for none
}

// CheckFederated compares a bundle with the stored one. A missing sequence number counts as 0.
//
// A bundle with the same sequence number and different content is accepted. It is as authentic as the stored one, and
// an attacker who controls the endpoint could raise the number anyway. Rejecting it would freeze the bundle of a domain
// that never increments the number.
func CheckFederated(all FederatedDomains, b *spiffebundle.Bundle) (FederationVerdict, error) {
	before, err := ReadFederatedBundle(all, b.Domain)
	if err != nil {
		return FederationVerdict{}, fmt.Errorf(
			"the stored bundle is unreadable, so its sequence number cannot be compared; `chancery trust import "+
				"%s FILE --older` replaces it: %w", b.Domain, err)
	}
	if before == nil {
		return FederationVerdict{Change: true}, nil
	}
	v := FederationVerdict{
		Before: before,
		Change: !b.Same(before) || b.Sequence != before.Sequence || b.HasSequence != before.HasSequence ||
			b.RefreshHint != before.RefreshHint || b.Pin != before.Pin || b.Learned != before.Learned ||
			!slices.Equal(b.Follows, before.Follows),
	}
	if b.Sequence < before.Sequence {
		cause := "it is an old copy, or that trust domain was recreated or restored: in that case"
		if !b.HasSequence {
			cause = "its form, such as PEM, has no number: if it is current"
		}
		return v, fmt.Errorf(
			"bundle of %s: %w from %d to %s; %s, accept it with `chancery trust import %[1]s FILE --older`",
			b.Domain, ErrOlderBundle, before.Sequence, sequenceText(b), cause)
	}
	v.Unordered = b.Sequence == before.Sequence && !b.Same(before)
	return v, nil
}

func sequenceText(b *spiffebundle.Bundle) string {
	if !b.HasSequence {
		return "none"
	}
	return fmt.Sprint(b.Sequence)
}

// StoreFederated returns a copy of all with the bundle stored, and reports whether anything changed. It returns
// ErrOlderBundle if the sequence number decreases. With older set, which an admin decides, it accepts such a bundle,
// and replaces an unreadable bundle.
func StoreFederated(
	all FederatedDomains, b *spiffebundle.Bundle, actor string, older bool, now time.Time,
) (next FederatedDomains, changed bool, err error) {
	v, err := CheckFederated(all, b)
	switch {
	case err != nil && !older:
		return all, false, err
	case v.Before == nil: // no stored bundle, or an unreadable one
	// An unchanged bundle is stored again only if it now comes from the parent CA and did not before, or the reverse.
	case !v.Change && all[b.Domain.String()].Inherited() == (actor == ActorParent):
		return all, false, nil
	}
	name := b.Domain.String()
	data, err := b.Marshal()
	if err != nil {
		return all, false, err
	}
	entry := &FederatedDomain{Bundle: data, Since: now.UTC().Truncate(time.Second), Actor: actor}
	if stored := all[name]; stored != nil && !bytes.Equal(stored.Bundle, data) {
		entry.Previous = stored.Bundle
		if v.Before == nil || b.Same(v.Before) { // same roots: keep the last different set
			entry.Previous = stored.Previous
		}
	}
	next = collect.Put(maps.Clone(all), name, entry)
	if err := checkSize(next, name); err != nil {
		return all, false, err
	}
	return next, true, nil
}

// checkSize enforces the limits after one domain has changed. If the total is too large, it first drops that domain's
// previous bundle.
func checkSize(all FederatedDomains, name string) error {
	if len(all) > MaxDomains {
		return fmt.Errorf("there would be %d federated trust domains; the limit is %d", len(all), MaxDomains)
	}
	changed := all[name]
	total := 0
	for _, d := range all {
		total += len(d.Bundle) + len(d.Previous)
	}
	if n := len(changed.Bundle); n > MaxFederatedBundle {
		return fmt.Errorf("bundle of %s has %d bytes; the limit is %d per trust domain", name, n, MaxFederatedBundle)
	}
	if total > MaxFederatedBytes {
		total -= len(changed.Previous)
		changed.Previous = nil
	}
	if total > MaxFederatedBytes {
		return fmt.Errorf("with the bundle of %s, all federated bundles would total %d bytes; the limit is %d",
			name, total, MaxFederatedBytes)
	}
	return nil
}

// ForgetFederated returns a copy of all without a trust domain, and reports whether it was present.
func ForgetFederated(all FederatedDomains, td trust.Domain) (next FederatedDomains, was bool) {
	if all[td.String()] == nil {
		return all, false
	}
	next = maps.Clone(all)
	delete(next, td.String())
	if len(next) == 0 {
		next = nil
	}
	return next, true
}
