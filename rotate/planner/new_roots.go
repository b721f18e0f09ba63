package planner

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// errNotOffered means that no source is known to have a root with the requested fingerprint.
var errNotOffered = errors.New("neither the plugged-in files nor the parent CA offer a root with that fingerprint")

// NewRoots finds the root that an admin names for a rotation.
type NewRoots struct {
	config *Config
}

// knownRoot returns the external root that a request names, or nil for a generated one. It does not ask the parent.
func (nr *NewRoots) knownRoot(q Request) (*x509.Certificate, error) {
	switch n := q.NewRoot; {
	case !q.replacesRoot() && n != (NewRoot{}):
		return nil, errors.New("a rotation of the issuer keeps the root, so it takes no new root")
	case !q.replacesRoot() || n.Certificate != nil || n.Name == Generate:
		return n.Certificate, nr.checkConstraints(q, n.Certificate)
	case n.Name == "" && nr.config.Authority.Sources.HoldsRootKey():
		return nil, nil
	case n.Name == "":
		return nil, nr.errNoNewRoot(q)
	}
	if root := withFingerprint(nr.offeredRoots(), q.NewRoot.Name); root != nil {
		return root, nr.checkConstraints(q, root)
	}
	return nil, fmt.Errorf("%s: %w; pass the root's certificate file instead", q.NewRoot.Name, errNotOffered)
}

// checkConstraints returns an error if no issuer under a root could pass the chain check, so that the rotation would
// wait forever. root may be nil.
func (nr *NewRoots) checkConstraints(q Request, root *x509.Certificate) error {
	now := time.Now()
	if root == nil || pki.CheckCA(root, now) != nil || !pki.SelfSigned(root) {
		return nil // phases.Start checks that a root is valid and self-signed
	}
	td := nr.newDomain(q.Migrate)
	alone := []*x509.Certificate{root}
	if _, err := pki.Verify(alone, alone, pki.Names{TrustDomain: td.String()}, now); err != nil {
		return fmt.Errorf("no issuer for %s could work under the new root: %w", td, err)
	}
	return nil
}

// newDomain returns the trust domain of a rotation's new root. migrate is nil unless it is a migration.
func (nr *NewRoots) newDomain(migrate *phases.Target) trust.Domain {
	a := nr.config.Authority
	if migrate != nil {
		return migrate.Domain
	} else if active, err := a.Document().Active(nr.config.Domain, document.KindRoot); err == nil {
		return active.DomainOf(a.CurrentDomain()) // a compromise keeps the domain that a migration has activated
	}
	return a.CurrentDomain()
}

// FindRoot returns the external root that a request names, or nil for a generated one. Unlike knownRoot, it asks the
// parent CA about an unknown fingerprint.
func (nr *NewRoots) FindRoot(ctx context.Context, q Request) (*x509.Certificate, error) {
	root, err := nr.knownRoot(q)
	if !errors.Is(err, errNotOffered) || nr.config.Parent == nil {
		return root, err
	}
	td := nr.config.Authority.CurrentDomain()
	if q.Migrate != nil {
		td = q.Migrate.Domain
	}
	roots, failed := nr.config.Parent.Probe(ctx, td)
	if failed != nil {
		return nil, fmt.Errorf("looking for root %s: %w", q.NewRoot.Name, failed)
	}
	if root := withFingerprint(roots, q.NewRoot.Name); root != nil {
		return root, nr.checkConstraints(q, root)
	}
	return nil, err
}

// offeredRoots returns the roots in the files, those that the parent last signed under, and the external roots of the
// document, among them the successor of the rotation in progress.
func (nr *NewRoots) offeredRoots() []*x509.Certificate {
	a := nr.config.Authority
	all := a.Files.Roots()
	if nr.config.Parent != nil {
		all = append(all, nr.config.Parent.Roots()...)
	}
	for _, x := range a.Document().Of(nr.config.Domain).Authorities {
		if cert, err := x.X509(); err == nil && x.Kind == document.KindRoot && !x.HasKey() {
			all = append(all, cert)
		}
	}
	return all
}

// errNoNewRoot lists the choices of a server that does not hold its root's key.
func (nr *NewRoots) errNoNewRoot(q Request) error {
	a := nr.config.Authority
	choices := ""
	r := a.Document().Rotating(nr.config.Domain)
	for _, root := range nr.offeredRoots() {
		choice := fmt.Sprintf("`--new-root %s` takes root %q; ", pki.Fingerprint(root), root.Subject)
		successor := r != nil && r.ToRoot == pki.ID(root) && !a.Document().Of(nr.config.Domain).Succession().KeepsRootKey()
		if (a.Sources.IsNewRoot(root) || successor) && !strings.Contains(choices, choice) {
			choices += choice
		}
	}
	caution := ""
	if q.Kind == document.KindRoot && q.Reason == document.ReasonCompromised {
		caution = ". With `--root`, the current root can never return. If only an issuer's key was stolen, pass " +
			"`--issuer` in its place"
	}
	return fmt.Errorf("the key of the current root is kept elsewhere, so name the new root: %s`--new-root FILE` takes "+
		"a root certificate, whose issuer then comes from the files, the parent or an import; `--new-root %s` "+
		"creates a root on this server%s", choices, Generate, caution)
}

// knownPath returns the path to an external root as far as it is known before a rotation. root may be nil.
func (nr *NewRoots) knownPath(root *x509.Certificate) []*x509.Certificate {
	if root == nil {
		return nil
	}
	if path := nr.config.Authority.Files.Path(root); path != nil {
		return path
	}
	return []*x509.Certificate{root}
}

func withFingerprint(roots []*x509.Certificate, fingerprint string) *x509.Certificate {
	return collect.Find(roots, func(root *x509.Certificate) bool { return pki.Fingerprint(root) == fingerprint })
}
