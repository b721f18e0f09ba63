package backup

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file has the rules for the bundles of federated trust domains and of SPIRE, and for the parent CA. A rule
// function gets a pair p in a restore: p.d and p.s are the result, which begins as the backup, and p.other and p.theirs
// are the state that it replaces. In the recovery from a theft it gets a stolenState t. The type rule says when each
// kind of function runs.

// keepFederated keeps the federated bundles that were accepted later, because a partner may have replaced a stolen key
// since. The bundles' sequence numbers do not decide: a thief can raise it, and an admin can accept a lower one.
func keepFederated(p *pair) {
	if p.relation.Precedes() {
		return
	}
	for _, name := range differing(p.d.Federated, p.other.Federated, sameBundle) {
		theirs := p.other.Federated[name]
		td, _ := trust.ParseDomain(name) // checked when the document was decoded
		b, err := document.ReadFederatedBundle(p.other.Federated, td)
		if err != nil || theirs.Since.Before(p.d.Federated[name].Since) {
			continue
		}
		if all, _, err := document.StoreFederated(p.d.Federated, b, theirs.Actor, true, theirs.Since); err == nil {
			p.d.Federated = all
			p.keep("the newer bundle of trust domain %s, from %s", name, text.Time(theirs.Since))
		}
	}
}

func sameBundle(a, b *document.FederatedDomain) bool { return bytes.Equal(a.Bundle, b.Bundle) }

// loseFederated reports the federated bundles that were added, updated or removed after the backup.
func loseFederated(p *pair) {
	has := p.other.Federated
	next := p.d.Federated
	for _, name := range onlyIn(has, next) {
		p.missing(OfAdmin, importAgain, lostBundle, name)
	}
	for _, name := range differing(has, next, sameBundle) {
		if !has[name].Since.Before(next[name].Since) {
			p.undone(OfAdmin, lostBundleUpdate, name)
		}
	}
	for _, name := range onlyIn(next, has) {
		p.returns("the removal of trust domain %s, if it was forgotten: forget it again", name)
	}
}

func listFederated(t *stolenState) {
	for name, f := range t.d.Federated {
		t.changed(f.Since, "the bundle of federated trust domain %s changed", name)
	}
}

// loseFollowed reports a change of SPIRE's bundle after the backup.
func loseFollowed(p *pair) {
	has := p.theirs.Followed
	next := p.s.Followed
	switch {
	case has == nil && next == nil:
	case next == nil:
		p.missing(OfAdmin, ": follow it again", "SPIRE's bundle")
	case has == nil:
		p.returns("the removal of SPIRE's bundle, if it was dropped: drop it again")
	case reflect.DeepEqual(has.Roots, next.Roots) && reflect.DeepEqual(has.JWTKeys, next.JWTKeys): // same keys
	case p.noReturn && has.Since.Before(next.Since): // the result has the later bundle
	case next.Endpoint.URL != "":
		p.undone(OfIssuer, "the update of SPIRE's bundle, until the next fetch")
	default:
		p.undone(OfAdmin, "the update of SPIRE's bundle: follow it again")
	}
}

func listFollowed(t *stolenState) {
	if f := t.s.Followed; f != nil {
		t.changed(f.Since, "SPIRE's bundle changed")
	}
}

// keepParentThefts takes the other state's record of the parent if only that record knows of a theft of the parent's
// bundle key: it lists a pin as stolen, or the parent's recovery key has replaced the key. The backup's record would
// accept the stolen key. A planned successor of the key needs no rule, because the parent sends it again.
func keepParentThefts(p *pair) {
	own := cmp.Or(p.s.Parent, new(document.Parent))
	theirs := p.theirs.Parent
	if theirs == nil || !p.grants() {
		return
	}
	declared := slices.DeleteFunc(slices.Clone(theirs.Replaced), func(pin string) bool {
		return slices.Contains(own.Replaced, pin)
	})
	overruled := theirs.Keys.Epoch > own.Keys.Epoch && !slices.Contains(own.Replaced, theirs.Pin)
	if overruled || len(declared) > 0 {
		p.s.Parent = new(*theirs)
		p.s.Parent.Replaced = slices.Concat(own.Replaced, declared)
		p.keep("the refusal of the parent's stolen bundle key")
	}
}

// keepParentCRLs keeps the newest CRLs of the fleet. Agents refuse a lower number, and a parent that has lost an issuer
// would not send its CRL again.
func keepParentCRLs(p *pair) {
	own := p.s.Parent
	theirs := p.theirs.Parent
	if own != nil && theirs != nil && p.grants() && own.Pin == theirs.Pin {
		own.CRLs = withNewest(own.CRLs, theirs.CRLs)
	}
}

// keepParentCrossSigned keeps the parent's cross-certificates that only the other state knows, unless the parent's pin
// was changed or its recovery key was used in between.
func keepParentCrossSigned(p *pair) {
	own := p.s.Parent
	theirs := p.theirs.Parent
	if own != nil && theirs != nil && p.grants() && own.Pin == theirs.Pin && own.Keys.Epoch == theirs.Keys.Epoch {
		own.KeepCrossSigned(theirs)
	}
}

// distrustParent forgets the keys that the parent has named. Only the config says whom this CA follows.
func distrustParent(t *stolenState) {
	if p := t.s.Parent; p != nil {
		p.Keys = endorsement.Trust{}
		p.Version = 0
		p.ForgetJWTKeys()
	}
}
