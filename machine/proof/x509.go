package proof

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/tpm"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	maxChain       = tpm.MaxChain
	maxCertificate = 16 << 10
)

// certificateClaims are the names of a certificate's attributes in checks and templates.
var certificateClaims = []string{
	"subject.cn", "subject.o", "subject.ou", "issuer.cn", "dns", "uri", "email", "ip", "serial",
}

// X509Config admits machines by a certificate from another CA.
type X509Config struct {
	// Roots is a PEM file with the CAs that may vouch for machines, read for each enrollment. Required.
	Roots string `json:"roots"`
	// CRLs is a file of CRLs, read for each enrollment. If set, it needs a current one from the certificate's issuer.
	CRLs string `json:"crls,omitempty"`
	// Claims maps an attribute to its accepted values, in which * matches any text. All must match. The attributes are
	// subject.cn, subject.o, subject.ou, issuer.cn, dns, uri, email, ip and serial. Default: any certificate.
	Claims map[string]Patterns `json:"claims,omitempty"`
	// ID is the template for the path of the machine's SPIFFE ID, such as /host/{dns|first}. Default: /machine/ and
	// the machine's name.
	ID string `json:"id,omitempty"`
	// Name is the template for the machine's name, such as {subject.cn|lower}. Default: a generated name.
	Name string `json:"name,omitempty"`
}

// Paths returns the fields that name files.
func (c *X509Config) Paths() []*string {
	return []*string{&c.Roots, &c.CRLs}
}

// X509 verifies certificates and the possession of their keys. It is safe for concurrent use.
type X509 struct {
	config X509Config
	rules  rules
	crls   crlFile
}

// NewX509 validates the configuration. It reads no file; see CheckFiles.
func NewX509(c X509Config) (*X509, error) {
	if c.Roots == "" {
		return nil, errors.New("roots is missing")
	}
	rules, err := newRules(withPlainSerials(c.Claims), c.ID, c.Name)
	if err != nil {
		return nil, err
	}
	return &X509{config: c, rules: rules}, rules.checkClaims("a certificate", certificateClaims)
}

// CheckFiles reports whether the roots and CRLs can be read.
func (x *X509) CheckFiles() error {
	_, _, err := x.load()
	return err
}

func (x *X509) load() (roots *x509.CertPool, crls []*x509.RevocationList, err error) {
	if roots, err = readRoots(x.config.Roots); err != nil || x.config.CRLs == "" {
		return roots, nil, err
	}
	if crls, err = x.crls.read(x.config.CRLs); err != nil {
		return nil, nil, fmt.Errorf("crls: %w", err)
	}
	return roots, crls, nil
}

// Verify checks that p was made recently, for this binding, by the holder of an accepted certificate. Errors are of
// type *csr.Denial.
func (x *X509) Verify(p Possession, b Binding, now time.Time) (Result, error) {
	roots, crls, err := x.load()
	if err != nil {
		return Result{}, notReady(err)
	}
	paths, err := verifyChain(p.Chain, roots, now)
	if err != nil {
		return Result{}, err
	}
	leaf := paths[0][0]
	if err := p.verify(leaf, b, now); err != nil {
		return Result{}, err
	}
	if x.config.CRLs != "" {
		for _, path := range paths { // one unrevoked path is enough
			if err = checkCRLs(path, crls, now); err == nil {
				break
			}
		}
		if err != nil {
			return Result{}, err
		}
	}
	r, err := x.rules.apply(claimsOf(leaf))
	if err != nil {
		return Result{}, err
	}
	r.Subject = subjectOf(leaf)
	r.Credential = fmt.Sprintf("serial=%x", leaf.SerialNumber)
	r.Use = digest(append(b.message(p.Time), leaf.Raw...))
	r.Expires = p.Time.Add(possessionWindow)
	return r, nil
}

// parseChain parses the certificates that a machine has sent, within the limits on their number and size.
func parseChain(ders [][]byte, parse func([]byte) (*x509.Certificate, error)) ([]*x509.Certificate, error) {
	if len(ders) == 0 || len(ders) > maxChain {
		return nil, refuse(ReasonCertificate, "the chain has %d certificates; send 1 to %d", len(ders), maxChain)
	}
	var certs []*x509.Certificate
	for i, der := range ders {
		if len(der) > maxCertificate {
			return nil, refuse(ReasonCertificate, "certificate %d is larger than %d bytes", i+1, maxCertificate)
		}
		c, err := parse(der)
		if err != nil {
			return nil, refuse(ReasonCertificate, "certificate %d: %v", i+1, err)
		}
		certs = append(certs, c)
	}
	return certs, nil
}

// verifyChain returns the paths from a machine's client certificate to the roots.
func verifyChain(ders [][]byte, roots *x509.CertPool, now time.Time) ([][]*x509.Certificate, error) {
	certs, err := parseChain(ders, x509.ParseCertificate)
	if err != nil {
		return nil, err
	}
	if certs[0].IsCA || !pki.Allows(certs[0], x509.KeyUsageDigitalSignature) {
		return nil, refuse(ReasonCertificate, "the certificate is a CA's, or lacks the key usage digitalSignature")
	}
	return findPaths(certs, roots, x509.ExtKeyUsageClientAuth, now)
}

// findPaths returns the paths from certs[0] to the roots, through the other certs.
func findPaths(
	certs []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage, now time.Time,
) ([][]*x509.Certificate, error) {
	paths, err := certs[0].Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: pki.Pool(certs[1:]), CurrentTime: now,
		KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return nil, refuse(ReasonCertificateExpired, "%v", err)
	}
	if err != nil {
		return nil, refuse(ReasonCertificate, "%v", err)
	}
	return paths, nil
}

// checkCRLs checks each certificate of a path against the CRLs of its issuer. Only the leaf's issuer must have one.
func checkCRLs(path []*x509.Certificate, crls []*x509.RevocationList, now time.Time) error {
	for i, c := range path[:len(path)-1] {
		current := false
		for _, crl := range crls {
			if !bytes.Equal(crl.RawIssuer, c.RawIssuer) || crl.CheckSignatureFrom(path[i+1]) != nil {
				continue
			}
			if slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
				return e.SerialNumber.Cmp(c.SerialNumber) == 0
			}) {
				return refuse(ReasonCertificateRevoked, "certificate %x is revoked", c.SerialNumber)
			}
			current = current || crl.NextUpdate.IsZero() || now.Before(crl.NextUpdate)
		}
		if i == 0 && !current {
			return notReady(fmt.Errorf("crls has no current CRL from %q", c.Issuer))
		}
	}
	return nil
}

// notReady returns the denial for a fault of the server, after which the machine may try again.
func notReady(err error) error {
	return &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNotReady, Detail: err.Error()}
}

// withPlainSerials returns the checks with their serials in the form that claimsOf uses. For example, 0A:1B becomes
// a1b.
func withPlainSerials(checks map[string]Patterns) map[string]Patterns {
	if len(checks["serial"]) == 0 {
		return checks
	}
	var serials Patterns
	for _, p := range checks["serial"] {
		p = strings.ToLower(strings.ReplaceAll(p, ":", ""))
		if plain := strings.TrimLeft(p, "0"); plain != "" && !strings.Contains(p, "*") {
			p = plain
		}
		serials = append(serials, p)
	}
	checks = maps.Clone(checks)
	checks["serial"] = serials
	return checks
}

// claimsOf returns a certificate's attributes, under the names in certificateClaims.
func claimsOf(c *x509.Certificate) claims {
	out := claims{
		"subject.o": c.Subject.Organization, "subject.ou": c.Subject.OrganizationalUnit, "dns": c.DNSNames,
		"uri": stringsOf(c.URIs), "ip": stringsOf(c.IPAddresses), "email": c.EmailAddresses,
		"serial": fmt.Sprintf("%x", c.SerialNumber),
	}
	for name, cn := range map[string]string{"subject.cn": c.Subject.CommonName, "issuer.cn": c.Issuer.CommonName} {
		if cn != "" {
			out[name] = cn
		}
	}
	return out
}

// subjectOf names a certificate's holder, so that a renewed certificate has the same name.
func subjectOf(c *x509.Certificate) string {
	names := slices.Concat(c.DNSNames, stringsOf(c.URIs), c.EmailAddresses, stringsOf(c.IPAddresses))
	switch {
	case c.Subject.CommonName != "":
		return text.Clip(c.Subject.String(), 255)
	case len(names) > 0:
		return text.Clip(slices.Min(names), 255)
	}
	return "key " + digest(c.RawSubjectPublicKeyInfo)
}

func stringsOf[T fmt.Stringer](values []T) []string {
	return collect.Map(values, T.String)
}
