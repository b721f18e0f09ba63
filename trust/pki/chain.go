package pki

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// Names are the names that a chain must be able to certify. All are optional.
type Names struct {
	TrustDomain string
	DNS         []string
	IPs         []netip.Addr
}

// Verify checks that a leaf with the given names, issued by chain[0], would work as a TLS client and server. The rest
// of chain may be in any order and may hold unrelated certificates. It returns the path from chain[0] to a root,
// including both. Of several paths it prefers those that stop at the first root, and then the one that expires last.
func Verify(chain, roots []*x509.Certificate, names Names, now time.Time) ([]*x509.Certificate, error) {
	if len(chain) == 0 {
		return nil, errors.New("no issuing certificate")
	}
	if err := CheckCA(chain[0], now); err != nil {
		return nil, fmt.Errorf("issuing certificate %q: %w", chain[0].Subject, err)
	}
	var first error
	var direct, crossed [][]*x509.Certificate
	for _, path := range Paths(chain, roots) {
		if Crosses(path[:len(path)-1], roots) {
			crossed = append(crossed, path)
		} else {
			direct = append(direct, path)
		}
	}
	for _, path := range append(direct, crossed...) {
		err := checkPath(path, names, now)
		if err == nil {
			return path, nil
		}
		first = cmp.Or(first, err)
	}
	if first != nil {
		return nil, first
	}
	return nil, fmt.Errorf("issuing certificate %q does not lead to a root: %s",
		chain[0].Subject, whyNoPath(chain[0], slices.Concat(roots, chain)))
}

// whyNoPath follows the signatures up from c, and describes where they stop. The loop is bounded by the number of
// certificates, because they may sign each other.
func whyNoPath(c *x509.Certificate, certs []*x509.Certificate) string {
	for range certs {
		if SelfSigned(c) {
			return fmt.Sprintf("its chain ends at %q, which is not among the trusted roots", c.Subject)
		}
		named := func(p *x509.Certificate) bool { return canonical(p.RawSubject) == canonical(c.RawIssuer) }
		i := slices.IndexFunc(certs, func(p *x509.Certificate) bool { return Issued(p, c) })
		switch j := slices.IndexFunc(certs, named); {
		case i >= 0:
			c = certs[i]
		case j < 0:
			return fmt.Sprintf("the certificate of %q, which issued %q, is missing", c.Issuer, c.Subject)
		case !bytes.Equal(certs[j].RawSubject, c.RawIssuer):
			return fmt.Sprintf("%q encodes its issuer's name differently than %q does, which Go programs reject",
				c.Subject, certs[j].Subject)
		default:
			return fmt.Sprintf("the %s signature of %q does not verify with the key of %q",
				c.SignatureAlgorithm, c.Subject, certs[j].Subject)
		}
	}
	return "its chain is a loop"
}

// maxSignatureChecks bounds path building among certificates that certify each other.
const maxSignatureChecks = 200

// Paths returns the signature paths from chain[0] to a root, latest expiry first. It does not validate them.
func Paths(chain, roots []*x509.Certificate) (paths [][]*x509.Certificate) {
	candidates := slices.Concat(roots, chain[1:])
	budget := maxSignatureChecks
	var extend func(path []*x509.Certificate)
	extend = func(path []*x509.Certificate) {
		last := path[len(path)-1]
		for _, r := range rootsOfCA(last, roots) {
			paths = append(paths, append(slices.Clone(path[:len(path)-1]), r))
		}
		if slices.ContainsFunc(roots, last.Equal) {
			return
		}
		for _, c := range candidates {
			visited := func(p *x509.Certificate) bool { return SameCA(p, c) }
			if !bytes.Equal(c.RawSubject, last.RawIssuer) || slices.ContainsFunc(path, visited) {
				continue
			}
			budget--
			if budget >= 0 && Issued(c, last) {
				extend(append(slices.Clip(path), c))
			}
		}
	}
	extend(chain[:1])
	slices.SortStableFunc(paths, func(a, b []*x509.Certificate) int { return slices.Compare(expiries(b), expiries(a)) })
	return paths
}

// Leads reports whether the signatures and key identifiers of a chain lead to one of the roots. Unlike Paths, it tells
// twins apart.
func Leads(chain []*x509.Certificate, roots ...*x509.Certificate) bool {
	return len(chain) > 0 && slices.ContainsFunc(Paths(chain, roots), func(path []*x509.Certificate) bool {
		root := path[len(path)-1]
		if len(path) == 1 {
			return !Twins(chain[0], root)
		}
		return !identifiersDiffer(path[len(path)-2].AuthorityKeyId, root.SubjectKeyId)
	})
}

// expiries returns the expiry times in a path, earliest first. The later ones break ties, so that a renewed middle CA
// is preferred even if the issuer expires before it.
func expiries(path []*x509.Certificate) (times []int64) {
	for _, c := range path {
		times = append(times, c.NotAfter.Unix())
	}
	slices.Sort(times)
	return append(times, math.MaxInt64) // of otherwise equal paths, the shorter comes first
}

// checkPath validates a path, from the issuing certificate to its root, for leaves with the given names.
func checkPath(path []*x509.Certificate, names Names, now time.Time) error {
	for i, c := range path {
		below := path[:i]
		err := cmp.Or(CheckCA(c, now), checkLimits(c, i), checkURIs(c, below, names.TrustDomain),
			checkSubjects(c, below))
		if err == nil && i+1 < len(path) {
			err = checkLink(c, path[i+1])
		}
		if err != nil {
			return fmt.Errorf("certificate %q in the chain: %w", c.Subject, err)
		}
	}
	if err := verifyProbe(path, names, now); err != nil {
		return fmt.Errorf("certificates issued by %q would not verify: %w", path[0].Subject, err)
	}
	return nil
}

// checkLimits checks a CA that has the given number of CAs below it.
func checkLimits(c *x509.Certificate, below int) error {
	both := slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) &&
		slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	switch {
	case c.BasicConstraintsValid && c.MaxPathLen >= 0 && c.MaxPathLen < below:
		return fmt.Errorf("its path length of %d leaves no room for the %d CAs below it", c.MaxPathLen, below)
	case len(c.ExtKeyUsage)+len(c.UnknownExtKeyUsage) > 0 && !both: // OpenSSL and Envoy ignore anyExtendedKeyUsage
		return errors.New("its extended key usage must have both serverAuth and clientAuth, or be absent")
	case slices.ContainsFunc(c.UnhandledCriticalExtensions, oidNameConstraints.Equal):
		return errors.New("it has critical name constraints on directory names or other names that Go programs, " +
			"including Istio's agent, reject; reissue it with the extension not critical")
	case len(c.UnhandledCriticalExtensions) > 0:
		return fmt.Errorf("it has the unknown critical extension %s", c.UnhandledCriticalExtensions[0])
	}
	return nil
}

// checkLink checks c's signature algorithm, and its authority key identifier, which Go treats only as a hint.
func checkLink(c, parent *x509.Certificate) error {
	switch aki, err := authorityOf(c); {
	case err != nil:
		return err
	case c.SignatureAlgorithm == x509.SHA1WithRSA || c.SignatureAlgorithm == x509.ECDSAWithSHA1:
		return errors.New("it is signed with SHA-1, which Istio's agent and ztunnel accept only on a root")
	case len(aki.Key) > 0 && len(parent.SubjectKeyId) > 0 && !bytes.Equal(aki.Key, parent.SubjectKeyId):
		return fmt.Errorf("its authority key identifier is %x, but %q has the key identifier %x",
			aki.Key, parent.Subject, parent.SubjectKeyId)
	case aki.Serial != nil && aki.Serial.Cmp(parent.SerialNumber) != 0:
		return fmt.Errorf("its authority key identifier names serial %x, but %q has serial %x",
			aki.Serial, parent.Subject, parent.SerialNumber)
	}
	return nil
}

// authorityID is an authority key identifier. Each field may be absent.
type authorityID struct {
	Key    []byte          `asn1:"optional,tag:0"`
	Issuer []asn1.RawValue `asn1:"optional,tag:1"`
	Serial *big.Int        `asn1:"optional,tag:2"`
}

// authorityOf returns all of c's authority key identifier. crypto/x509 keeps only the key ID.
func authorityOf(c *x509.Certificate) (aki authorityID, err error) {
	err = readExtension(c, asn1.ObjectIdentifier{2, 5, 29, 35}, &aki)
	return aki, err
}

// readExtension decodes an extension into v, if c has it.
func readExtension(c *x509.Certificate, id asn1.ObjectIdentifier, v any) error {
	for _, e := range c.Extensions {
		if e.Id.Equal(id) {
			if _, err := asn1.Unmarshal(e.Value, v); err != nil {
				return fmt.Errorf("its extension %s is invalid: %w", id, err)
			}
		}
	}
	return nil
}

// verifyProbe has crypto/x509 verify a sample leaf. The CA's key is not needed: a fixed key signs the leaf, and
// stands in for the public key in a copy of the parsed issuing certificate, whose signed bytes are unchanged.
func verifyProbe(path []*x509.Certificate, names Names, now time.Time) error {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	issuer := *path[0]
	issuer.PublicKey = key.Public()
	issuer.PublicKeyAlgorithm = x509.Ed25519
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Minute), NotAfter: now.Add(time.Minute),
		DNSNames: names.DNS,
	}
	if names.TrustDomain != "" {
		leaf.URIs = []*url.URL{{Scheme: "spiffe", Host: names.TrustDomain, Path: "/workload"}}
	}
	for _, ip := range names.IPs {
		leaf.IPAddresses = append(leaf.IPAddresses, ip.AsSlice())
	}
	der, err := x509.CreateCertificate(rand.Reader, leaf, &issuer, key.Public(), key)
	if err != nil {
		return err
	}
	if leaf, err = x509.ParseCertificate(der); err != nil {
		return err
	}
	path = append([]*x509.Certificate{&issuer}, path[1:]...)
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: now}
	options.Roots.AddCert(path[len(path)-1])
	for _, c := range path[:len(path)-1] {
		options.Intermediates.AddCert(c)
	}
	_, err = leaf.Verify(options)
	return err
}

// LowestFirst returns certs with the first one that signed none of the others moved to the front.
func LowestFirst(certs []*x509.Certificate) []*x509.Certificate {
	for i, c := range certs {
		if !slices.ContainsFunc(certs, func(o *x509.Certificate) bool { return !SameCA(c, o) && Issued(c, o) }) {
			return slices.Concat(certs[i:i+1], certs[:i], certs[i+1:])
		}
	}
	return certs
}
