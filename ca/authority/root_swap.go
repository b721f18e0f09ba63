package authority

import (
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/files"
	"github.com/chancery-project/chancery/ca/parent"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/trust"
)

// A plugged-in root is replaced in steps; see SwapSteps. This file classifies a change of the files as one of those
// steps. It rejects changes that would cut off verifiers: replacing the roots and the issuing key at once, or removing
// a root that is still needed. The document itself is changed by a rotation.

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
}

// SwapHistory records when each root was last added to or removed from the files while this process ran.
type SwapHistory struct {
	came, went map[string]time.Time // by ID
}

// After returns the history after a change of files. before is nil for the first set.
func (h SwapHistory) After(before, after *files.Set, now time.Time) SwapHistory {
	next := SwapHistory{map[string]time.Time{}, map[string]time.Time{}}
	maps.Copy(next.came, h.came)
	maps.Copy(next.went, h.went)
	if before == nil {
		return next
	}
	for _, r := range after.Roots {
		if !slices.ContainsFunc(before.Roots, r.Equal) {
			next.came[CertificateID(r)] = now
			delete(next.went, CertificateID(r))
		}
	}
	for _, r := range before.Roots {
		if !slices.ContainsFunc(after.Roots, r.Equal) {
			next.went[CertificateID(r)] = now
			delete(next.came, CertificateID(r))
		}
	}
	return next
}

// CertificateID returns a certificate's ID in the document.
func CertificateID(c *x509.Certificate) string { return pki.ID(c) }

// FilesRootID returns the ID of the root that a set's issuer is under.
func FilesRootID(set *files.Set) string {
	if slices.ContainsFunc(set.Roots, set.Chain[0].Equal) {
		return CertificateID(set.Chain[0]) // a root that issues leaves directly
	}
	return hex.EncodeToString(pki.ParentID(set.Chain[len(set.Chain)-1], set.Roots))
}

// swapCheck compares one set of files with one document.
type swapCheck struct {
	state          *document.DomainState
	r              *document.Rotation // the rotation started by the files, if any
	set            *files.Set
	seen           SwapHistory
	dir            string
	added, missing []*x509.Certificate
}

// CheckSwap returns the root change that a set of files requests; seen is the history up to that set. An error explains
// why the set must not be used, and what to do.
func CheckSwap(
	doc *document.Document, td trust.Domain, set *files.Set, seen SwapHistory, dir string, now time.Time,
) (SwapStep, error) {
	have, err := doc.Bundle(td)
	if err != nil {
		return SwapStep{}, err
	}
	j := &swapCheck{state: doc.Of(td), set: set, seen: seen, dir: dir}
	if j.r = j.state.Rotation; j.r != nil && j.r.Reason != document.ReasonFiles {
		j.r = nil
	}
	for _, r := range set.Roots {
		if err := j.state.CheckRenewal(r, now); err != nil {
			return SwapStep{}, fmt.Errorf(
				"the renewed root %q in %s would break certificates in use: %w; renew it with the "+
					"same extensions, or rotate to a root with a new key", r.Subject, dir, err)
		}
		if !hasCA(have.Roots(), r) && now.Before(r.NotAfter) {
			j.added = append(j.added, r)
		}
	}
	for _, r := range have.Roots() {
		// Older versions adopted intermediates in the root file as roots.
		if !hasCA(set.Roots, r) && j.needs(r) && !pki.Intermediate(r, slices.Concat(set.Roots, set.Chain)) {
			j.missing = append(j.missing, r)
		}
	}
	hints := j.ignoreRemoved()
	if set.RootsImplied && len(have.Roots()) > len(set.Roots) { // it may be partly written
		return SwapStep{}, fmt.Errorf("the root file in %s is missing or empty; it must list the roots to keep", dir)
	}
	step := SwapStep{}
	switch {
	case len(j.added) > 0:
		step, err = j.add(have, now)
	case len(j.missing) > 0:
		step, err = j.remove()
	default:
		step, err = j.same()
	}
	if step.Hint == "" {
		step.Hint = hints
	}
	return step, err
}

// ignoreRemoved ignores roots that a rotation has removed from the bundle. Files may keep them for a while, but must
// not bring them back.
func (j *swapCheck) ignoreRemoved() (hint string) {
	j.added = slices.DeleteFunc(j.added, func(r *x509.Certificate) bool {
		over := j.removedReason(CertificateID(r))
		if over != "" {
			hint = fmt.Sprintf("root %s in %s %s: remove it from the root file", CertificateID(r), j.dir, over)
		}
		return over != ""
	})
	return hint
}

// removedReason explains why a root in the files is no longer trusted, or returns "". The root of an aborted rotation
// may be added again after it was absent from the files.
func (j *swapCheck) removedReason(id string) string {
	if j.r != nil && j.r.Phase == document.PhaseRetire && id == j.r.FromRoot {
		return "was removed from the bundle"
	}
	for _, p := range j.state.Past {
		switch {
		case p.Kind != document.KindRoot:
		case p.Outcome != "aborted" && p.FromRoot == id:
			return fmt.Sprintf("was removed from the bundle by rotation %s", p.ID)
		case p.Outcome == "aborted" && p.ToRoot == id && !j.seen.came[id].After(p.Ended):
			return fmt.Sprintf("belongs to rotation %s, which was aborted", p.ID)
		case p.FromRoot == id || p.ToRoot == id:
			return ""
		}
	}
	return ""
}

// add handles files with a root that is not in the bundle.
func (j *swapCheck) add(have *trust.Bundle, now time.Time) (SwapStep, error) {
	root := j.added[0]
	switch {
	case j.state.Rotation != nil:
		return SwapStep{}, fmt.Errorf(
			"the root file in %s adds root %s while rotation %s is in progress (phase %s): add it after that "+
				"rotation finishes", j.dir, CertificateID(root), j.state.Rotation.ID, j.state.Rotation.Phase)
	case len(j.missing) > 0 || len(j.added) > 1 || len(pki.Paths(j.set.Chain, have.Roots())) == 0:
		return SwapStep{}, j.refuse()
	case slices.ContainsFunc(have.Roots(),
		func(r *x509.Certificate) bool { return CertificateID(r) == CertificateID(root) }):
		return SwapStep{}, fmt.Errorf(
			"the new root %q in %s has the same key as an existing root: a replacement root needs its own key",
			root.Subject, j.dir)
	}
	if err := parent.CheckRoot(root, now); err != nil {
		return SwapStep{}, fmt.Errorf("the new root %q in %s: %w", root.Subject, j.dir, err)
	}
	return SwapStep{Kind: SwapAdd, Root: root}, nil
}

// refuse returns the error for an unsafe change.
func (j *swapCheck) refuse() error {
	names := func(certs []*x509.Certificate) string {
		var all []string
		for _, c := range certs {
			all = append(all, CertificateID(c))
		}
		if all == nil {
			return "none"
		}
		return strings.Join(all, ", ")
	}
	return fmt.Errorf(
		"the root certificates in %s differ from those of this trust domain (new: %s; missing: %s; the issuer "+
			"is under root %s) by more than one step, which would cut off every proxy that does not trust the new "+
			"roots yet. Restore the previous files, including the key, because no server starts with these. "+
			"Then take one step at a time: %s",
		j.dir, names(j.added), names(j.missing), FilesRootID(j.set), SwapSteps)
}

// remove handles files that lack a root of the bundle.
func (j *swapCheck) remove() (SwapStep, error) {
	if j.r == nil || len(j.missing) > 1 {
		return SwapStep{}, j.refuse()
	}
	root, id := j.missing[0], CertificateID(j.missing[0])
	early := j.r.Phase == document.PhasePrepare || j.r.Phase == document.PhaseDistribute
	switch {
	case id == j.r.ToRoot && early && FilesRootID(j.set) == j.r.FromRoot:
		if j.seen.went[id].After(j.r.Started) {
			return SwapStep{Kind: SwapBack, Root: root}, nil
		}
		return SwapStep{Hint: fmt.Sprintf(
			"root %s is being distributed by rotation %s, but the root file in %s lacks it: add it there too",
			id, j.r.ID, j.dir)}, nil
	case id == j.r.FromRoot && j.r.Phase == document.PhaseReissue && FilesRootID(j.set) == j.r.ToRoot:
		return SwapStep{Kind: SwapRemove, Root: root}, nil
	case id == j.r.FromRoot:
		return SwapStep{}, fmt.Errorf(
			"root %s was removed from the root file in %s too early: rotation %s is in phase %s, and certificates "+
				"under the root are in use. Restore it, and remove it when `chancery rotate status` shows that none "+
				"is left; the steps are: %s", id, j.dir, j.r.ID, j.r.Phase, SwapSteps)
	}
	return SwapStep{}, j.refuse()
}

// same handles files with the same roots as the bundle.
func (j *swapCheck) same() (SwapStep, error) {
	if j.r == nil {
		return SwapStep{}, nil
	}
	id, under := CertificateID(j.set.Chain[0]), FilesRootID(j.set)
	switch j.r.Phase {
	case document.PhasePrepare, document.PhaseDistribute:
		if under == j.r.ToRoot {
			return SwapStep{Kind: SwapNext}, nil
		}
	case document.PhaseActivate, document.PhaseReissue:
		if under == j.r.FromRoot && id != j.r.FromIssuer {
			return SwapStep{}, fmt.Errorf(
				"the files in %s contain issuer %s under root %s, which rotation %s replaces: put an issuer under "+
					"root %s there", j.dir, id, under, j.r.ID, j.r.ToRoot)
		}
	}
	return SwapStep{}, nil
}

func hasCA(certs []*x509.Certificate, c *x509.Certificate) bool {
	return slices.ContainsFunc(certs, func(o *x509.Certificate) bool { return pki.SameCA(o, c) })
}

// needs reports whether a root is part of the rotation or is above the active issuer. Others may be removed freely.
func (j *swapCheck) needs(root *x509.Certificate) bool {
	id := CertificateID(root)
	if r := j.state.Rotation; r != nil && (id == r.FromRoot || id == r.ToRoot) {
		return true
	}
	return slices.ContainsFunc(j.state.Authorities, func(a document.Authority) bool {
		under := a.RootID() == id || j.state.Get(document.KindRoot, a.RootID()) == nil
		return a.Kind == document.KindIssuer && a.State == document.StateActive && under
	})
}
