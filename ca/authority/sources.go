package authority

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Sources tells where the issuers under each root come from.
//
// The source of issuers belongs to a root, not to the server. The config only lists the sources that are available. The
// issuers under a root come from the first of these that applies:
//
//  1. the plugged-in files, if their issuer is under that root;
//  2. the root's key, if the server has it;
//  3. a request and an import, by a parent CA or an admin.
//
// So the two roots of a rotation may have different sources, and the document stores neither.
type Sources struct {
	config  Config
	replica *replica.Replica
	files   *Files
}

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
func (s *Sources) ExternalRoots() (all []ExternalRoot) {
	doc := s.replica.Document()
	state := doc.OrEmpty(s.config.Domain)
	current := doc.CurrentDomain(s.config.Domain)
	add := func(root, issuer *document.Authority, successor, unused bool) {
		cert, err := root.X509()
		if err != nil || root.HasKey() || s.files.under(root.ID) != nil {
			return
		}
		if issuer != nil && !issuer.HasKey() {
			if s.config.Plugged != nil { // this replica's files may lag
				return
			}
			issuer = nil
		}
		all = append(all, ExternalRoot{cert, root.DomainOf(current), issuer, successor, unused})
	}
	if root := pendingRoot(state); root != nil {
		succession := state.Succession()
		add(root, cmp.Or(succession.NextSecond(), succession.Successor()), true, succession.Second() == nil)
	}
	if root, err := doc.Active(s.config.Domain, document.KindRoot); err == nil {
		issuer := doc.Prepared(s.config.Domain) // newer than the active one, whatever the clock showed
		if issuer == nil || !issuer.HasKey() {
			issuer, _ = doc.Active(s.config.Domain, document.KindIssuer)
		}
		if state.Succession().AwaitsIssuer(time.Now()) {
			issuer = nil
		}
		add(root, issuer, false, false)
	}
	return all
}

// importingRoots returns the roots that need imported issuers, or an error that explains why there is none.
func (s *Sources) importingRoots() ([]ExternalRoot, error) {
	switch roots := s.ExternalRoots(); {
	case len(roots) > 0:
		return roots, nil
	case s.replica.Document().Of(s.config.Domain) == nil:
		return nil, fmt.Errorf("the authority document has no entry for trust domain %s", s.config.Domain)
	case s.files.InUse() || rootIsExternal(s.replica.Document(), s.config.Domain):
		return nil, errors.New(
			"the issuer is plugged in from files (`issuer` in the config); renew it by changing the files")
	}
	return nil, errors.New(
		"this server has the root key and renews its issuer automatically; to move to an external root, first run " +
			"`chancery rotate start --root --new-root FILE`")
}

// pendingRoot returns the new root of a rotation until it becomes the active one, and otherwise nil.
func pendingRoot(state *document.DomainState) *document.Authority {
	r := state.Rotation
	if r == nil || (r.HasSigned() && r.Phase != document.PhaseIssue) {
		return nil
	}
	return state.Authorities.Get(document.KindRoot, r.ToRoot)
}

// rootIsExternal reports whether the key of a document's active root is external.
func rootIsExternal(doc *document.Document, td trust.Domain) bool {
	root, err := doc.Active(td, document.KindRoot)
	return err == nil && !root.HasKey()
}

// HoldsRootKey reports whether the active root's key is on this server: it was generated, or the root itself is
// plugged in. Generating the next root then does not move a root key to a less protected place.
func (s *Sources) HoldsRootKey() bool {
	doc := s.replica.Document()
	root, err := doc.Active(s.config.Domain, document.KindRoot)
	if err != nil || root.HasKey() {
		return err == nil
	}
	issuer, err := doc.Active(s.config.Domain, document.KindIssuer)
	return err == nil && issuer.Certificate == root.Certificate
}

// IsNewRoot reports whether a rotation could accept a root that a source offers. It is false for the roots in use, and
// for those that were tainted or that a finished rotation removed.
func (s *Sources) IsNewRoot(root *x509.Certificate) bool {
	state := s.replica.Document().OrEmpty(s.config.Domain)
	id := pki.ID(root)
	if have := state.Authorities.Get(document.KindRoot, id); have != nil {
		return have.State == document.StateRetiring && state.Rotation == nil
	}
	removed := func(p document.PastRotation) bool { return p.FromRoot == id && p.Outcome == document.OutcomeDone }
	leaving := state.Rotation != nil && state.Rotation.FromRoot == id
	return !slices.ContainsFunc(state.Past, removed) && state.Taints().CheckUntainted(root) == nil && !leaving
}

// Rotatable returns an error, with the alternative, if this server cannot rotate the issuer under the same root. Every
// root can be rotated.
func (s *Sources) Rotatable(kind document.AuthorityKind) error {
	if kind == document.KindRoot {
		return nil
	}
	usesFiles := s.files.InUse()
	root, err := s.replica.Document().Active(s.config.Domain, document.KindRoot)
	switch {
	case err != nil:
		return err
	case usesFiles && s.config.Plugged.Dir != "":
		return fmt.Errorf(
			"the issuer is plugged in from %s: put the next issuer, under the same root, there; it is used once "+
				"every server and its agents have its CRL", s.config.Plugged.Dir)
	case root.HasKey() || s.config.Parented:
		return nil
	}
	return ErrOffline
}
