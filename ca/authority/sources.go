package authority

import (
	"cmp"
	"crypto/x509"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// The source of issuers belongs to a root, not to the server. The config only lists the sources that are available. The
// issuers under a root come from the first of these that applies:
//
//  1. the plugged-in files, if their issuer is under that root;
//  2. the root's key, if the server has it;
//  3. a request and an import, by a parent CA or an admin.
//
// So the two roots of a rotation may have different sources, and the document stores neither.

// ExternalRoot is a root whose issuers have to be requested and imported.
type ExternalRoot struct {
	Certificate *x509.Certificate
	Domain      trust.Domain
	// Issuer is its newest issuer with a stored key. It is nil if there is none, or a rotation needs another.
	Issuer    *document.Authority
	Successor bool // it is the new root of a rotation, and not the active root yet
	Unused    bool // it is the successor, and has not started to sign
}

// ExternalRoots returns the roots that need imported issuers: the new root of a rotation first, then the active one.
func (a *Manager) ExternalRoots() (all []ExternalRoot) {
	doc := a.Document()
	state := a.stateOf(doc)
	current := doc.CurrentDomain(a.config.Domain)
	add := func(root, issuer *document.Authority, successor, unused bool) {
		cert, err := root.X509()
		if err != nil || root.HasKey() || a.filesUnder(root.ID) != nil {
			return
		}
		if issuer != nil && !issuer.HasKey() {
			if a.config.Plugged != nil { // this replica's files may lag
				return
			}
			issuer = nil
		}
		all = append(all, ExternalRoot{cert, root.DomainOf(current), issuer, successor, unused})
	}
	if root := pendingRoot(state); root != nil {
		add(root, cmp.Or(state.Succession().NextSecond(), state.Succession().Successor()), true, state.Succession().Second() == nil)
	}
	if root, err := doc.Active(a.config.Domain, document.KindRoot); err == nil {
		issuer := doc.Prepared(a.config.Domain) // newer than the active one, whatever the clock showed
		if issuer == nil || !issuer.HasKey() {
			issuer, _ = doc.Active(a.config.Domain, document.KindIssuer)
		}
		if state.Succession().AwaitsIssuer(time.Now()) {
			issuer = nil
		}
		add(root, issuer, false, false)
	}
	return all
}

// pendingRoot returns the new root of a rotation until it becomes the active one, and otherwise nil.
func pendingRoot(state *document.DomainState) *document.Authority {
	r := state.Rotation
	if r == nil || (r.HasSigned() && r.Phase != document.PhaseIssue) {
		return nil
	}
	return state.Authorities.Get(document.KindRoot, r.ToRoot)
}

// filesUnder returns the plugged-in files if their issuer is under a root, and otherwise nil.
func (a *Manager) filesUnder(root string) *plugged.Set {
	if set := a.pluggedFiles(); set != nil && FilesRootID(set) == root {
		return set
	}
	return nil
}

// UsesFiles reports whether the plugged-in files supply the issuers under the active root.
func (a *Manager) UsesFiles() bool {
	if a.config.Plugged == nil {
		return false
	}
	doc := a.Document()
	issuer, err := doc.Active(a.config.Domain, document.KindIssuer)
	return err == nil && (!issuer.HasKey() || a.filesUnder(issuer.RootID()) != nil)
}

// FilesRoots returns the roots that are in the plugged-in files now, even if the files were rejected.
func (a *Manager) FilesRoots() []*x509.Certificate {
	if p := a.config.Plugged; p != nil {
		if set, err := plugged.Read(p.Dir, p.Layout); err == nil {
			return set.Roots
		}
	}
	return nil
}

// HoldsRootKey reports whether the active root's key is on this server: it was generated, or the root itself is
// plugged in. Generating the next root then does not move a root key to a less protected place.
func (a *Manager) HoldsRootKey() bool {
	doc := a.Document()
	root, err := doc.Active(a.config.Domain, document.KindRoot)
	if err != nil || root.HasKey() {
		return err == nil
	}
	issuer, err := doc.Active(a.config.Domain, document.KindIssuer)
	return err == nil && issuer.Certificate == root.Certificate
}

// IsNewRoot reports whether a rotation could accept a root that a source offers. It is false for the roots in use, and
// for those that were tainted or that a finished rotation removed.
func (a *Manager) IsNewRoot(root *x509.Certificate) bool {
	state := a.stateOf(a.Document())
	id := pki.ID(root)
	if have := state.Authorities.Get(document.KindRoot, id); have != nil {
		return have.State == document.StateRetiring && state.Rotation == nil
	}
	removed := func(p document.PastRotation) bool { return p.FromRoot == id && p.Outcome == document.OutcomeDone }
	leaving := state.Rotation != nil && state.Rotation.FromRoot == id
	return !slices.ContainsFunc(state.Past, removed) && state.Taints().CheckUntainted(root) == nil && !leaving
}

// FilesPath returns the path from the issuer in the plugged-in files to a root, or nil if they have another root.
func (a *Manager) FilesPath(root *x509.Certificate) []*x509.Certificate {
	set := a.filesUnder(pki.ID(root))
	if set == nil {
		return nil
	}
	path, _ := pki.Verify(set.Chain, []*x509.Certificate{root}, pki.Names{}, time.Now())
	return path
}
