package authority

import (
	"cmp"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file classifies what plugged-in files ask for when their roots differ from the bundle. It changes nothing: a
// rotation adds and removes the roots, so the files may take one step at a time (SwapSteps) or all at once.

// SwapSteps describes how to replace a plugged-in root.
const SwapSteps = "(1) add the new root to the root file next to the old one, and keep the issuing key; (2) when " +
	"`chancery rotate status` shows that all consumers have it, replace the issuing certificate and key; " +
	"(3) when it shows that no certificate under the old root is left, remove the old root from the root " +
	"file"

// SwapKind is the root change that plugged-in files request.
type SwapKind string

// Kinds of root changes, relative to the current document.
const (
	SwapNone   SwapKind = ""       // nothing, or another issuer under the same root
	SwapAdd    SwapKind = "add"    // a root was added, which starts a rotation to it
	SwapOffer  SwapKind = "offer"  // the files are not in use, and have a root that only an admin can accept
	SwapNext   SwapKind = "next"   // the issuer is under the rotation's new root
	SwapRemove SwapKind = "remove" // the rotation's old root was removed
	SwapBack   SwapKind = "back"   // the rotation's new root was removed before anything was signed under it
)

// SwapStep is a requested root change and the root that it concerns. Hint, if set, tells the admin how to correct files
// that are usable anyway.
type SwapStep struct {
	Kind SwapKind
	Root *x509.Certificate
	Hint string
	// Behind is set if the files lack the new root of a rotation that other files have started. They may not have been
	// updated yet, or have been put back while the server was stopped.
	Behind bool
}

// SwapHistory records when each root was last added to or removed from the files while this process ran.
type SwapHistory struct {
	// came and went hold, by root ID, when a root was added to the files and when it was removed.
	came, went map[string]time.Time
	issuers    map[string]bool // the IDs of the issuers that the files have held
}

// After returns the history after a change of files. before is nil for the first set.
func (h SwapHistory) After(before, after *plugged.Set, now time.Time) SwapHistory {
	next := SwapHistory{map[string]time.Time{}, map[string]time.Time{}, map[string]bool{}}
	maps.Copy(next.issuers, h.issuers)
	next.issuers[pki.ID(after.Chain[0])] = true
	maps.Copy(next.came, h.came)
	maps.Copy(next.went, h.went)
	if before == nil {
		return next
	}
	for _, r := range after.Roots {
		if !slices.ContainsFunc(before.Roots, r.Equal) {
			next.came[pki.ID(r)] = now
			delete(next.went, pki.ID(r))
		}
	}
	for _, r := range before.Roots {
		if !slices.ContainsFunc(after.Roots, r.Equal) {
			next.went[pki.ID(r)] = now
			delete(next.came, pki.ID(r))
		}
	}
	return next
}

// FilesRootID returns the ID of the root that a set's issuer is under.
func FilesRootID(set *plugged.Set) string {
	if slices.ContainsFunc(set.Roots, set.Chain[0].Equal) {
		return pki.ID(set.Chain[0]) // a root that issues leaves directly
	}
	return hex.EncodeToString(pki.ParentID(set.Chain[len(set.Chain)-1], set.Roots))
}

// swapCheck compares one set of files with one document.
type swapCheck struct {
	state  *document.DomainState
	root   *document.Authority // the active one
	issuer *document.Authority // the active one; nil if there is none
	set    *plugged.Set
	under  string // the ID of the root above the files' issuer
	seen   SwapHistory
	dir    string
	added  []*x509.Certificate // roots that the bundle lacks
	hint   string              // see SwapStep; set if the files list a root that was removed
}

// CheckSwap returns the root change that a set of files requests; seen is the history up to that set. An error explains
// why the set must not be used, and what to do.
func CheckSwap(
	doc *document.Document, td trust.Domain, set *plugged.Set, seen SwapHistory, dir string, now time.Time,
) (SwapStep, error) {
	have, err := doc.Bundle(td)
	if err != nil {
		return SwapStep{}, err
	}
	set = withPathInUse(set, doc, td)
	j := &swapCheck{state: doc.Of(td), set: set, under: FilesRootID(set), seen: seen, dir: dir}
	j.root, err = doc.Active(td, document.KindRoot)
	if err != nil {
		return SwapStep{}, err
	}
	j.issuer, _ = doc.Active(td, document.KindIssuer)
	for _, r := range set.Roots {
		isNew, err := j.needsRotation(r, have.All(), now)
		if err != nil {
			return SwapStep{}, fmt.Errorf(
				"the renewed root %q in %s would break certificates in use: %w; renew it with the "+
					"same extensions, or rotate to a root with a new key", r.Subject, dir, err)
		}
		if !isNew || !now.Before(r.NotAfter) {
			continue
		}
		if why := j.removedReason(pki.ID(r)); why != "" { // the files must not bring it back
			j.hint = fmt.Sprintf("root %s in %s %s: remove it from the root file", pki.ID(r), dir, why)
		} else {
			j.added = append(j.added, r)
		}
	}
	// Without a root file, the set seems to have only the issuer's root. That must not pass for the removal of the
	// others.
	if set.RootsImplied && len(have.Roots()) > len(set.Roots) && j.state.Rotation == nil && j.under == j.root.ID {
		return SwapStep{}, fmt.Errorf("the root file in %s is missing or empty; it must list the roots to keep", dir)
	}
	if err := j.checkNewCertificates(now); err != nil {
		return SwapStep{}, err
	}
	step, err := j.step()
	step.Hint = cmp.Or(step.Hint, j.hint)
	return step, err
}

// needsRotation reports whether a root in the files is neither trusted nor a harmless renewal of a trusted one. It
// returns an error for a renewal that no rotation can bring into use, because it has the ID of the old certificate.
func (j *swapCheck) needsRotation(root *x509.Certificate, trusted []*x509.Certificate, now time.Time) (bool, error) {
	renewalErr := j.state.Succession().CheckRenewal(root, now)
	// A twin has the subject and key of a trusted root, and another key identifier.
	twin := slices.IndexFunc(trusted, func(t *x509.Certificate) bool { return pki.Twins(t, root) })
	switch {
	case twin < 0 || pki.HasID(trusted, pki.KeyID(root)): // no twin, or this identifier is trusted too
		return !hasCA(trusted, root), renewalErr
	case pki.Renews(root, trusted[twin], now): // a later twin needs a rotation only if it breaks certificates
		return renewalErr != nil, nil
	}
	return j.under == pki.ID(root), nil // an older certificate matters only if the issuer needs it
}

// removedReason explains why a root in the files is no longer trusted, or returns "". The root of an aborted rotation
// may be added again after it was absent from the files.
func (j *swapCheck) removedReason(id string) string {
	if r := j.state.Rotation; r != nil && r.Phase == document.PhaseRetire && id == r.FromRoot {
		return "was removed from the bundle"
	}
	for _, p := range j.state.Past {
		switch {
		case p.Kind != document.KindRoot:
		case p.Outcome != document.OutcomeAborted && p.FromRoot == id:
			return fmt.Sprintf("was removed from the bundle by rotation %s", p.ID)
		case p.Outcome == document.OutcomeAborted && p.ToRoot == id && !j.seen.came[id].After(p.Ended):
			return fmt.Sprintf("belongs to rotation %s, which was aborted", p.ID)
		// The newest rotation that involved the root decides, and this one did not bar it.
		case p.FromRoot == id || p.ToRoot == id:
			return ""
		}
	}
	return ""
}

// checkNewCertificates rejects an added root that cannot be a successor, and a tainted key in a new certificate.
func (j *swapCheck) checkNewCertificates(now time.Time) error {
	checkRoot := parent.CheckRoot
	if active := j.certificateOf(j.root.ID); active != nil && !pki.SelfSigned(active) {
		checkRoot = pki.CheckCA // verifiers already accept an intermediate as their anchor
	}
	for _, root := range j.added {
		if j.state.Authorities.Get(document.KindRoot, pki.ID(root)) != nil {
			return fmt.Errorf(
				"the new root %q in %s has the same key as an existing root: a replacement root needs its own key",
				root.Subject, j.dir)
		}
		if err := cmp.Or(checkRoot(root, now), j.state.Taints().CheckUntainted(root)); err != nil {
			return fmt.Errorf("the new root %q in %s: %w", root.Subject, j.dir, err)
		}
	}
	// A tainted predecessor signs until its successor does. Its files may also stay after its root has left the
	// document.
	underPredecessor := j.state.Rotation != nil && j.under == j.state.Rotation.FromRoot
	underUnlisted := j.state.Authorities.Get(document.KindRoot, j.under) == nil
	if underPredecessor || (underUnlisted && j.addedAbove() == nil) {
		return nil
	}
	if err := j.state.Taints().CheckUntainted(j.set.Chain...); err != nil {
		return fmt.Errorf("the issuer in %s: %w", j.dir, err)
	}
	return nil
}

// addedAbove returns the added root that the files' issuer is under, or nil.
func (j *swapCheck) addedAbove() *x509.Certificate {
	return collect.Find(j.added, func(r *x509.Certificate) bool { return pki.ID(r) == j.under })
}

// lists reports whether the root file has a root.
func (j *swapCheck) lists(id string) bool { return rootWithID(j.set.Roots, id) != nil }

// step classifies the files. Outside a rotation, an added root starts one only if the files are in use or also list the
// active root.
func (j *swapCheck) step() (SwapStep, error) {
	if r := j.state.Rotation; r != nil {
		return j.during(r), nil
	}
	root := j.addedAbove()
	switch {
	case len(j.added) == 0:
		return SwapStep{}, nil
	case root == nil && len(j.added) > 1:
		return SwapStep{}, fmt.Errorf(
			"the root file in %s adds %d roots, and the issuer is under none of them; add one root at a time: %s",
			j.dir, len(j.added), SwapSteps)
	case root == nil:
		root = j.added[0]
	}
	if j.inUse() || j.lists(j.root.ID) {
		return SwapStep{Kind: SwapAdd, Root: root}, nil
	}
	return SwapStep{Kind: SwapOffer, Root: root}, nil
}

// inUse reports whether the active issuer came from the files. Files that are left over after a move to another source
// must not take the CA back when their tool renews them.
func (j *swapCheck) inUse() bool {
	if j.issuer == nil || !j.issuer.HasKey() || j.seen.issuers[j.issuer.ID] {
		return true
	}
	if len(j.state.Past) == 0 {
		return false
	}
	last := &j.state.Past[0] // the issuer's key was kept for this rotation
	tookPart := last.FromIssuer == j.issuer.ID || last.ToIssuer == j.issuer.ID
	return last.Reason == document.ReasonFiles && tookPart
}

// during classifies the files while a rotation is in progress.
func (j *swapCheck) during(r *document.Rotation) (step SwapStep) {
	if len(j.added) > 0 {
		step.Hint = fmt.Sprintf("root %s in %s waits until rotation %s has finished",
			pki.ID(j.added[0]), j.dir, r.ID)
	}
	drivenByFiles := r.Reason == document.ReasonFiles && !r.Back
	switch {
	case r.Kind != document.KindRoot: // an issuer rotation involves no root change
	case !r.HasSigned() && j.under == r.ToRoot:
		step.Kind = SwapNext
	case drivenByFiles && !r.HasSigned() && !j.lists(r.ToRoot):
		// The files ask for a rollback only if the new root was seen to leave them, or a newer CA has replaced it.
		if j.seen.went[r.ToRoot].After(r.Started) || j.replacesSuccessor(r) {
			return SwapStep{Kind: SwapBack, Root: j.certificateOf(r.ToRoot)}
		}
		step.Behind = true
		step.Hint = fmt.Sprintf("root %s is being distributed by rotation %s, but the root file in %s lacks it: "+
			"add it there too, or run `chancery rotate rollback`", r.ToRoot, r.ID, j.dir)
	case drivenByFiles && r.Phase == document.PhaseReissue && !j.lists(r.FromRoot):
		step.Kind = SwapRemove
		step.Root = j.certificateOf(r.FromRoot)
	}
	return step
}

// replacesSuccessor reports whether the files hold a CA that is newer than the rotation's successor.
func (j *swapCheck) replacesSuccessor(r *document.Rotation) bool {
	root := j.addedAbove()
	successor := j.certificateOf(r.ToRoot)
	return root != nil && successor != nil && root.NotBefore.After(successor.NotBefore)
}

// certificateOf returns a root of the document, or nil.
func (j *swapCheck) certificateOf(id string) (cert *x509.Certificate) {
	if root := j.state.Authorities.Get(document.KindRoot, id); root != nil {
		cert, _ = root.X509()
	}
	return cert
}

// hasCA reports whether one of certs has the subject and key of c.
func hasCA(certs []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(certs, func(o *x509.Certificate) bool { return pki.SameCA(o, c) })
}
