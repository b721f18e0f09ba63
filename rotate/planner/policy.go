package planner

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// lapseWait is how long the policy leaves a root alone after an issuer was replaced only once it had expired.
const lapseWait = ca.DefaultIssuerTTL

// Policy says when a rotation is due without an admin.
type Policy struct {
	config     *Config
	dependents *Dependents
}

// DueByPolicy returns the kind of authority that is due for rotation, and the reason. Both are empty if none is.
func (po *Policy) DueByPolicy(doc *document.Document, now time.Time) (document.AuthorityKind, string) {
	c := po.config
	if c.Authority.Sources.Rotatable(document.KindIssuer) != nil {
		return "", ""
	}
	root, err := doc.Active(c.Domain, document.KindRoot)
	if err != nil || !root.HasKey() { // package renewal asks the parent
		return "", ""
	}
	if po.rootIsDue(doc, now) && !po.dependents.AwaitsDependents(doc, now) {
		return document.KindRoot, fmt.Sprintf("root %s is older than %s", root.ID, text.Duration(c.RootMaxAge))
	}
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil || issuer.Expired(now) { // the authority itself replaces an expired issuer at once
		return "", ""
	}
	begin, lifetime, err := issuer.Lifetime()
	if err == nil && now.Sub(begin) > lifetime/2 &&
		!po.inCooldown(doc, document.KindIssuer, now, min(time.Hour, lifetime/8)) {
		return document.KindIssuer, fmt.Sprintf("issuer %s is past half of its lifetime", issuer.ID)
	}
	return "", ""
}

// rootIsDue reports whether a generated root has reached Config.RootMaxAge.
func (po *Policy) rootIsDue(doc *document.Document, now time.Time) bool {
	root, err := doc.Active(po.config.Domain, document.KindRoot)
	if err != nil || !root.HasKey() || po.config.RootMaxAge <= 0 {
		return false
	}
	cert, err := root.X509()
	isOld := err == nil && now.Sub(cert.NotBefore) >= po.config.RootMaxAge
	return isOld && !po.inCooldown(doc, document.KindRoot, now, 24*time.Hour) && po.rootAgeIsCertain(doc, now)
}

// rootAgeIsCertain reports whether the clock may be believed about a root's age. A root that is created by a clock that
// is ahead would be unusable after the correction. An issuer's lapse shows such a jump even after a restart.
func (po *Policy) rootAgeIsCertain(doc *document.Document, now time.Time) bool {
	issuer, err := doc.Active(po.config.Domain, document.KindIssuer)
	return err == nil && !issuer.Expired(now) && !issuer.Postdated(now) &&
		!doc.Of(po.config.Domain).Authorities.Lapsed(now.Add(-lapseWait)) && po.config.Authority.Clock().Doubt().Ahead == 0
}

// inCooldown reports whether a rotation of this kind was recently aborted, rolled back, undone or preempted. The
// policy then gives the admin time before it starts another.
func (po *Policy) inCooldown(
	doc *document.Document, kind document.AuthorityKind, now time.Time, cooldown time.Duration,
) bool {
	for _, p := range doc.Of(po.config.Domain).Past {
		wentBack := p.Outcome != document.OutcomeDone || p.Reason == document.ReasonUndo
		if p.Kind == kind && wentBack && now.Sub(p.Ended).Abs() < cooldown {
			return true
		}
	}
	return false
}

// RootToFollow returns the root of the parent CA that needs no admin's approval, or nil. That is a renewal of the
// active root with another key identifier, which only the holder of its key can make, or with Config.FollowRoots any
// new root. A root of an earlier rotation is not followed, because an admin may have turned away from it.
func (po *Policy) RootToFollow() *x509.Certificate {
	a := po.config.Authority
	state := a.Document().Of(po.config.Domain)
	inUse := a.Sources.ExternalRoots()
	if po.config.Parent == nil || po.config.Follows || len(inUse) == 0 || !state.Succession().AllowsRootRotation() {
		return nil
	}
	active := inUse[len(inUse)-1].Certificate
	for _, root := range po.config.Parent.Roots() {
		id := pki.ID(root)
		involves := func(p document.PastRotation) bool { return p.ToRoot == id || p.FromRoot == id }
		tried := slices.ContainsFunc(state.Past, involves)
		allowed := po.config.FollowRoots || pki.Renews(root, active, time.Now())
		if allowed && !tried && a.Sources.IsNewRoot(root) {
			return root
		}
	}
	return nil
}
