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

// This file owns what a change of plugged-in files is (decision D7): which of the steps by which a root is replaced, and whether it is
// time for it.
//
// It refuses what would cut off those who do not know the new roots yet: roots and issuing key changed at once, a root that is
// left out while it is needed. It changes nothing: the document follows by a rotation, whose driver asks here.

// SwapSteps are those by which a plugged-in root is replaced.
const SwapSteps = "(1) add the new root to the root file next to the old one, and keep the issuing key; (2) when " +
	"`chancery rotate status` shows that all consumers have it, replace the issuing certificate and key; " +
	"(3) when it shows that no certificate under the old root is left, remove the old root from the root " +
	"file"

// SwapKind is what files ask for.
type SwapKind string

// What files ask for, of the document that there is.
const (
	SwapNone   SwapKind = ""       // nothing, or another issuer under the same root
	SwapAdd    SwapKind = "add"    // a root was added: a rotation to it begins
	SwapNext   SwapKind = "next"   // the issuer is under the root that a rotation leads to
	SwapRemove SwapKind = "remove" // the root that a rotation replaces was left out
	SwapBack   SwapKind = "back"   // the root that a rotation leads to was taken back, before anything was signed under it
)

// SwapStep is what files ask for, and the root that it is about. Hint says what the files should have instead, where they can be used
// nevertheless; it may be empty.
type SwapStep struct {
	Kind SwapKind
	Root *x509.Certificate
	Hint string
}

// SwapHistory is what a process saw of its files: when which root came last, and went, while it ran.
type SwapHistory struct {
	came, went map[string]time.Time // by ID
}

// After returns what was seen once one set has followed another; nil: there was none.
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

// CertificateID is that of a certificate in the document.
func CertificateID(c *x509.Certificate) string { return pki.ID(c) }

// FilesRootID returns the ID of the root that a set's issuer is under.
func FilesRootID(set *files.Set) string {
	if slices.ContainsFunc(set.Roots, set.Chain[0].Equal) {
		return CertificateID(set.Chain[0]) // a root that issues itself
	}
	return hex.EncodeToString(pki.ParentID(set.Chain[len(set.Chain)-1], set.Roots))
}

// judge is one set held against one document.
type swapCheck struct {
	state          *document.DomainState
	r              *document.Rotation // that follows files; nil: none does
	set            *files.Set
	seen           SwapHistory
	dir            string
	added, missing []*x509.Certificate
}

// CheckSwap says what a set of files asks for, of the document that there is; seen is the history up to the set. An error says why it
// must not be used, and what to do.
func CheckSwap(doc *document.Document, td trust.Domain, set *files.Set, seen SwapHistory, dir string, now time.Time) (SwapStep, error) {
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
			return SwapStep{}, fmt.Errorf("the renewed root %q in %s would break certificates in use: %w; renew it with the "+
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
	if set.RootsImplied && len(have.Roots()) > len(set.Roots) { // it may be in the middle of being written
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

// dropOver takes those roots for not there that a rotation has taken out of the bundle: files that keep them for a while do no harm, and
// must not bring them back.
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

// over says why a root in the files is not trusted, and will not be. One that was taken back, or whose rotation was aborted, may be added
// anew once it was out of the files.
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

// add is for files with a root that is not in the bundle.
func (j *swapCheck) add(have *trust.Bundle, now time.Time) (SwapStep, error) {
	root := j.added[0]
	switch {
	case j.state.Rotation != nil:
		return SwapStep{}, fmt.Errorf(
			"the root file in %s adds root %s while rotation %s is in progress (phase %s): add it after that "+
				"rotation finishes", j.dir, CertificateID(root), j.state.Rotation.ID, j.state.Rotation.Phase)
	case len(j.missing) > 0 || len(j.added) > 1 || len(pki.Paths(j.set.Chain, have.Roots())) == 0:
		return SwapStep{}, j.refuse()
	case slices.ContainsFunc(have.Roots(), func(r *x509.Certificate) bool { return CertificateID(r) == CertificateID(root) }):
		return SwapStep{}, fmt.Errorf(
			"the new root %q in %s has the same key as an existing root: a replacement root needs its own key",
			root.Subject, j.dir)
	}
	if err := parent.CheckRoot(root, now); err != nil {
		return SwapStep{}, fmt.Errorf("the new root %q in %s: %w", root.Subject, j.dir, err)
	}
	return SwapStep{Kind: SwapAdd, Root: root}, nil
}

// refuse is the error for what cannot be done safely.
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
			"roots yet. To change safely: %s. Restore the previous files, and take one step at a time",
		j.dir, names(j.added), names(j.missing), FilesRootID(j.set), SwapSteps)
}

// remove is for files without a root that is in the bundle.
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

// same is for files with the roots of the bundle.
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
