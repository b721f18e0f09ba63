package planner

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file finds the root that an admin names for a rotation.

// Generate is the NewRoot.Name of a root that the server creates in its key store.
const Generate = "generate"

// NewRoot names the root that a rotation leads to. The zero value generates one if the server holds the current
// root's key, and is an error otherwise.
type NewRoot struct {
	// Name is Generate, or the fingerprint of a root that the plugged-in files or the parent CA offer.
	Name string
	// Certificate is an external root, in place of Name.
	Certificate *x509.Certificate
}

// ParseNewRoot parses Generate, a fingerprint, or the path of a file with one root certificate, which it reads.
func ParseNewRoot(text string) (NewRoot, error) {
	switch {
	case text == "" || text == Generate:
		return NewRoot{Name: text}, nil
	case !IsRootFile(text):
		name, err := pki.ParseFingerprint(text)
		return NewRoot{Name: name}, err
	}
	data, err := pki.ReadFile(text)
	if err != nil {
		// OpenSSL prints "sha256 Fingerprint=AB:CD:...".
		if name, bad := pki.ParseFingerprint(pki.FingerprintPrefix + text[strings.LastIndex(text, "=")+1:]); bad == nil {
			return NewRoot{}, fmt.Errorf("%.120q is not a file; write a fingerprint as %s", text, name)
		}
		return NewRoot{}, fmt.Errorf("%w; the new root is %s, %sHEX or a certificate file",
			err, Generate, pki.FingerprintPrefix)
	}
	certs, err := trust.ParseCertificates(data)
	if err != nil {
		return NewRoot{}, fmt.Errorf("%s: %w", text, err)
	}
	var roots []*x509.Certificate
	for _, c := range certs {
		if pki.SelfSigned(c) && !slices.ContainsFunc(roots, c.Equal) {
			roots = append(roots, c)
		}
	}
	switch {
	case len(roots) == 1:
		return NewRoot{Certificate: roots[0]}, nil
	case len(roots) == 0 && len(certs) > 0:
		last := certs[len(certs)-1]
		return NewRoot{}, fmt.Errorf("%s has no root: %q was issued by %q; name the self-signed certificate at the "+
			"top of that chain", text, last.Subject, last.Issuer)
	}
	return NewRoot{}, fmt.Errorf("%s has %d self-signed certificates; it must have only the new root", text, len(roots))
}

// IsRootFile reports whether ParseNewRoot takes text as a path.
func IsRootFile(text string) bool {
	return text != "" && text != Generate && !strings.HasPrefix(strings.ToLower(text), pki.FingerprintPrefix)
}

// String returns Generate or the root's fingerprint.
func (n NewRoot) String() string {
	if n.Certificate != nil {
		return pki.Fingerprint(n.Certificate)
	}
	return cmp.Or(n.Name, Generate)
}

// errNotOffered means that no source is known to have a root with the requested fingerprint.
var errNotOffered = errors.New("neither the plugged-in files nor the parent CA offer a root with that fingerprint")

// knownRoot returns the external root that a request names, or nil for a generated one. It does not ask the parent.
func (pl *Planner) knownRoot(q Request) (*x509.Certificate, error) {
	switch n := q.NewRoot; {
	case !q.replacesRoot() && n != (NewRoot{}):
		return nil, errors.New("a rotation of the issuer keeps the root, so it takes no new root")
	case !q.replacesRoot() || n.Certificate != nil || n.Name == Generate:
		return n.Certificate, pl.checkConstraints(q, n.Certificate)
	case n.Name == "" && pl.config.Authority.Sources.HoldsRootKey():
		return nil, nil
	case n.Name == "":
		return nil, pl.errNoNewRoot(q)
	}
	if root := withFingerprint(pl.offeredRoots(), q.NewRoot.Name); root != nil {
		return root, pl.checkConstraints(q, root)
	}
	return nil, fmt.Errorf("%s: %w; pass the root's certificate file instead", q.NewRoot.Name, errNotOffered)
}

// checkConstraints returns an error if no issuer under a root could pass the chain check, so that the rotation would
// wait forever. root may be nil.
func (pl *Planner) checkConstraints(q Request, root *x509.Certificate) error {
	now := time.Now()
	if root == nil || pki.CheckCA(root, now) != nil || !pki.SelfSigned(root) {
		return nil // phases.Start checks that a root is valid and self-signed
	}
	td := pl.newDomain(q.Migrate)
	alone := []*x509.Certificate{root}
	if _, err := pki.Verify(alone, alone, pki.Names{TrustDomain: td.String()}, now); err != nil {
		return fmt.Errorf("no issuer for %s could work under the new root: %w", td, err)
	}
	return nil
}

// newDomain returns the trust domain of a rotation's new root. migrate is nil unless it is a migration.
func (pl *Planner) newDomain(migrate *phases.Target) trust.Domain {
	a := pl.config.Authority
	if migrate != nil {
		return migrate.Domain
	} else if active, err := a.Document().Active(pl.config.Domain, document.KindRoot); err == nil {
		return active.DomainOf(a.CurrentDomain()) // a compromise keeps the domain that a migration has activated
	}
	return a.CurrentDomain()
}

// FindRoot returns the external root that a request names, or nil for a generated one. Unlike knownRoot, it asks the
// parent CA about an unknown fingerprint.
func (pl *Planner) FindRoot(ctx context.Context, q Request) (*x509.Certificate, error) {
	root, err := pl.knownRoot(q)
	if !errors.Is(err, errNotOffered) || pl.config.Parent == nil {
		return root, err
	}
	td := pl.config.Authority.CurrentDomain()
	if q.Migrate != nil {
		td = q.Migrate.Domain
	}
	roots, failed := pl.config.Parent.Probe(ctx, td)
	if failed != nil {
		return nil, fmt.Errorf("looking for root %s: %w", q.NewRoot.Name, failed)
	}
	if root := withFingerprint(roots, q.NewRoot.Name); root != nil {
		return root, pl.checkConstraints(q, root)
	}
	return nil, err
}

// offeredRoots returns the roots in the files, those that the parent last signed under, and the external roots of the
// document, among them the successor of the rotation in progress.
func (pl *Planner) offeredRoots() []*x509.Certificate {
	a := pl.config.Authority
	all := a.Files.Roots()
	if pl.config.Parent != nil {
		all = append(all, pl.config.Parent.Roots()...)
	}
	for _, x := range a.Document().Of(pl.config.Domain).Authorities {
		if cert, err := x.X509(); err == nil && x.Kind == document.KindRoot && !x.HasKey() {
			all = append(all, cert)
		}
	}
	return all
}

func withFingerprint(roots []*x509.Certificate, fingerprint string) *x509.Certificate {
	return collect.Find(roots, func(root *x509.Certificate) bool { return pki.Fingerprint(root) == fingerprint })
}

// errNoNewRoot lists the choices of a server that does not hold its root's key.
func (pl *Planner) errNoNewRoot(q Request) error {
	a := pl.config.Authority
	choices := ""
	r := a.Document().Rotating(pl.config.Domain)
	for _, root := range pl.offeredRoots() {
		choice := fmt.Sprintf("`--new-root %s` takes root %q; ", pki.Fingerprint(root), root.Subject)
		successor := r != nil && r.ToRoot == pki.ID(root) && !a.Document().Of(pl.config.Domain).Succession().KeepsRootKey()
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
