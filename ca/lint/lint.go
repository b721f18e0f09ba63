// Package lint has the rules that every certificate and CRL must meet before it is signed.
//
// The lints check the parsed to-be-signed bytes (Read), not the template, so they also catch encoder bugs. Fuzz tests
// verify that Read agrees with crypto/x509, which also parses a sample of what is signed.
package lint

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Lint is one rule.
type Lint struct {
	Name    string
	Section string // the source of the rule
	Check   func(*Subject) error
}

// Subject is a certificate with the values to check it against.
type Subject struct {
	*Contents
	Now time.Time

	// Of the profile.
	CA     bool // for signing certificates
	MaxTTL time.Duration

	// Of the issuer.
	IssuerName, IssuerSKI []byte
	IssuerAlgorithm       []byte    // DER, with which it signs
	IssuerNotAfter        time.Time // the earliest expiry in its chain
	IssuerPathLen         int       // negative for no limit

	// As asked for.
	RequestedID                string            // the URI: of a workload, or of the trust domain
	RequestedSPKI              []byte            // DER, the public key
	RequestedDNS, RequestedIPs int               // how many
	RequestedFirstDNS          string            // the DNS identity, which must be the first SAN; empty for none
	RequestedDNSNames          []string          // the other DNS names; nil checks only their number
	RequestedCommonName        string            // of a leaf, which has no other subject; empty for none
	RequestedOnlyUsage         x509.ExtKeyUsage  // of a certificate in a Secret; zero for both usages of an SVID
	Existing                   *x509.Certificate // the certificate that is cross-signed; otherwise nil
}

// Lints holds every MUST on the contents of a certificate in X509-SVID sections 2 to 4, the rules of RFC 5280 that
// peers stumble over, and our own invariants.
var Lints = []Lint{
	{"one_uri_san", "X509-SVID 2", func(s *Subject) error {
		if n := len(s.URIs); n != 1 {
			return fmt.Errorf("%d URI SANs; exactly one is allowed", n)
		}
		return nil
	}},
	{"leaf_id_has_path", "X509-SVID 3.1, SPIFFE-ID 2", func(s *Subject) error {
		if s.CA || len(s.URIs) != 1 {
			return nil
		}
		_, err := trust.ParseID(s.URIs[0])
		return err
	}},
	{"san_critical_without_subject", "X509-SVID 3.1, RFC 5280 4.1.2.6", func(s *Subject) error {
		if bytes.Equal(s.Subject, tbs.EmptyName) && !s.critical(san) {
			return errors.New("the subject is empty and the SAN is not critical")
		}
		return nil
	}},
	{"signing_id_without_path", "X509-SVID 3.2", func(s *Subject) error {
		if s.CA && len(s.URIs) == 1 && s.URIs[0] != s.RequestedID {
			return fmt.Errorf("the SPIFFE ID %s of a signing certificate must be only its trust domain, %s",
				s.URIs[0], s.RequestedID)
		}
		return nil
	}},
	{"basic_constraints", "X509-SVID 4.1", func(s *Subject) error {
		if !s.critical(basic) {
			return errors.New("missing or not critical")
		}
		if s.IsCA != s.CA {
			return fmt.Errorf("cA is %v", s.IsCA)
		}
		return nil
	}},
	{"key_usage_present_and_critical", "X509-SVID 4.3", func(s *Subject) error {
		if !s.critical(keyUsage) {
			return errors.New("missing or not critical")
		}
		return nil
	}},
	{"signing_key_usage", "X509-SVID 4.3", func(s *Subject) error {
		if s.CA && s.KeyUsage&x509.KeyUsageCertSign == 0 {
			return errors.New("keyCertSign is not set")
		}
		return nil
	}},
	{"leaf_key_usage_digital_signature", "X509-SVID 4.3", func(s *Subject) error {
		if !s.CA && s.KeyUsage&x509.KeyUsageDigitalSignature == 0 {
			return errors.New("digitalSignature is not set")
		}
		return nil
	}},
	{"leaf_key_usage_no_signing", "X509-SVID 4.3", func(s *Subject) error {
		if !s.CA && s.KeyUsage&(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) != 0 {
			return errors.New("keyCertSign or cRLSign is set")
		}
		return nil
	}},
	{"leaf_ext_key_usage", "X509-SVID 4.4", func(s *Subject) error {
		server := s.RequestedOnlyUsage != x509.ExtKeyUsageClientAuth
		client := s.RequestedOnlyUsage != x509.ExtKeyUsageServerAuth
		wrongUsages := s.ServerAuth != server || s.ClientAuth != client || s.OtherUsages > 0
		if !s.CA && wrongUsages {
			return errors.New("serverAuth and clientAuth should be set, or the requested one, and nothing else")
		}
		return nil
	}},
	{"mldsa_key", "RFC 9881 4, 5", checkMLDSAKey},
	{"version_3", "RFC 5280 4.1.2.1", func(s *Subject) error {
		if s.Version != 3 {
			return fmt.Errorf("version is %d", s.Version)
		}
		return nil
	}},
	{"serial", "RFC 5280 4.1.2.2", func(s *Subject) error {
		if n := len(s.Serial); n == 0 || n > 20 || s.Serial[0] == 0 || s.Serial[0] > 0x7f {
			return fmt.Errorf("%x; it should be positive, at most 20 octets, and without leading zeros", s.Serial)
		}
		return nil
	}},
	{"signature_algorithm", "RFC 5280 4.1.1.2, 4.1.2.3", func(s *Subject) error {
		if !bytes.Equal(s.Algorithm, s.IssuerAlgorithm) {
			return errors.New("not the algorithm that the issuer signs with")
		}
		return nil
	}},
	{"issuer_name", "RFC 5280 4.1.2.4", func(s *Subject) error {
		if !bytes.Equal(s.Issuer, s.IssuerName) || bytes.Equal(s.Issuer, tbs.EmptyName) {
			return errors.New("not byte for byte the subject of the issuer")
		}
		return nil
	}},
	{"key_identifiers", "RFC 5280 4.2.1.1, 4.2.1.2", func(s *Subject) error {
		if len(s.SKI) == 0 || !bytes.Equal(s.AKI, s.IssuerSKI) {
			return errors.New("subject key identifier missing, or authority key identifier not the issuer's")
		}
		return nil
	}},
	{"extensions", "RFC 5280 4.2", func(s *Subject) error {
		for n, e := range s.Extensions {
			for _, other := range s.Extensions[:n] {
				if bytes.Equal(e.OID, other.OID) {
					return fmt.Errorf("extension %x occurs twice", e.OID)
				}
			}
			if e.Critical && !e.known {
				return fmt.Errorf("extension %x is unknown and critical", e.OID)
			}
		}
		return nil
	}},
	{"signing_subject", "RFC 5280 4.1.2.6", func(s *Subject) error {
		if s.CA && bytes.Equal(s.Subject, tbs.EmptyName) {
			return errors.New("a signing certificate needs a subject")
		}
		return nil
	}},
	{"path_length", "RFC 5280 4.2.1.9", func(s *Subject) error {
		most := s.IssuerPathLen
		switch {
		case !s.CA || most < 0 || bytes.Equal(s.SKI, s.IssuerSKI): // a leaf, no limit, or self-signed
			return nil
		case most == 0:
			return errors.New("the issuer's path length is 0: it may sign leaves only")
		case s.PathLen < 0 || s.PathLen >= most:
			return fmt.Errorf("path length %d under an issuer with %d; set %d or less", s.PathLen, most, most-1)
		}
		return nil
	}},
	{"cross_certificate", "RFC 5280 3.2", func(s *Subject) error {
		if !s.CA || s.Existing == nil {
			return nil
		}
		e := s.Existing
		switch {
		case !bytes.Equal(s.Subject, e.RawSubject) || !bytes.Equal(s.SKI, pki.KeyID(e)):
			return errors.New("subject and subject key identifier must match the existing certificate")
		case !bytes.Equal(s.SPKI, e.RawSubjectPublicKeyInfo):
			return errors.New("the key must match the existing certificate")
		case bytes.Equal(s.Subject, s.Issuer) || bytes.Equal(pki.KeyID(e), s.IssuerSKI):
			return errors.New("an authority must not cross-certify itself")
		}
		return nil
	}},
	{"validity", "within the profile's and the issuer's validity", func(s *Subject) error {
		switch {
		case !s.NotAfter.After(s.NotBefore):
			return fmt.Errorf("expires at %s, which is not after its start at %s", s.NotAfter, s.NotBefore)
		case s.NotBefore.After(s.Now):
			return fmt.Errorf("starts at %s, in the future", s.NotBefore)
		case s.NotAfter.After(s.IssuerNotAfter):
			return fmt.Errorf("expires at %s, after its chain expires at %s", s.NotAfter, s.IssuerNotAfter)
		case s.NotAfter.After(s.Now.Add(s.MaxTTL)):
			return fmt.Errorf("expires at %s, later than the profile's maximum of %s from now",
				s.NotAfter, text.FlagValue(s.MaxTTL))
		}
		return nil
	}},
	{"what_was_asked", "matches the request", func(s *Subject) error {
		if len(s.URIs) == 1 && s.URIs[0] != s.RequestedID {
			return fmt.Errorf("the ID is %s; requested %s", s.URIs[0], s.RequestedID)
		}
		if !bytes.Equal(s.SPKI, s.RequestedSPKI) {
			return errors.New("the public key is not the requested one")
		}
		if s.FirstDNS != s.RequestedFirstDNS {
			return fmt.Errorf("the DNS identity is %q; requested %q", s.FirstDNS, s.RequestedFirstDNS)
		}
		otherDNSNames := s.RequestedDNSNames != nil && !slices.Equal(s.DNSNames, s.RequestedDNSNames)
		if s.DNS != s.RequestedDNS || s.IPs != s.RequestedIPs || s.OtherNames != 0 || otherDNSNames {
			return errors.New("names were added or lost")
		}
		if !s.CA && !hasOnlyCommonName(s.Subject, s.RequestedCommonName) {
			return fmt.Errorf("the subject is not the requested common name %q", s.RequestedCommonName)
		}
		return nil
	}},
}

// hasOnlyCommonName reports whether a name in DER consists of just the given common name. If commonName is empty, the
// name must be empty.
func hasOnlyCommonName(der []byte, commonName string) bool {
	if commonName == "" {
		return bytes.Equal(der, tbs.EmptyName)
	}
	var name pkix.RDNSequence
	_, err := asn1.Unmarshal(der, &name)
	return err == nil && len(name) == 1 && len(name[0]) == 1 &&
		name[0][0].Type.Equal(asn1.ObjectIdentifier{2, 5, 4, 3}) && name[0][0].Value == commonName
}

// Run applies every lint and returns all that fail, each with its name and section.
func (s *Subject) Run() error {
	var errs []error
	for _, x := range Lints {
		if err := x.Check(s); err != nil {
			errs = append(errs, fmt.Errorf("lint %s (%s): %w", x.Name, x.Section, err))
		}
	}
	return errors.Join(errs...)
}
