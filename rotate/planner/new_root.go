package planner

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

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
