package lint

import (
	"crypto/fips140"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	zx509 "github.com/zmap/zcrypto/x509"
	"github.com/zmap/zlint/v3"
	"github.com/zmap/zlint/v3/lint"
)

// This file runs the RFC lints of the zlint project. Every finding is an error, including warnings and notices.
//
// These lints cost as much as issuing a certificate, so they never run on the request path. Package ca runs them when
// profiles and issuers are loaded, on a sample of issued certificates, and before a ceremony.

var rfcLints = sync.OnceValues(func() (lint.Registry, error) {
	return lint.GlobalRegistry().Filter(lint.FilterOptions{
		IncludeSources: lint.SourceList{lint.RFC5280, lint.RFC5480, lint.RFC5891, lint.RFC8813},
		// RFC 5280 section 4.2.1.6 requires a URI's host to be an FQDN or an address, but SPIFFE-ID section 2.1 allows
		// any trust domain name, such as "prod"; lint.go checks that instead. The issuer name must repeat the
		// subject of an existing CA, however that is encoded.
		ExcludeNames: []string{"e_ext_san_uri_host_not_fqdn_or_ip", "e_issuer_dn_country_not_printable_string"},
	})
})

// ZlintCertificate returns an error that names each RFC lint that a certificate in DER fails or is warned of.
func ZlintCertificate(der []byte) (err error) {
	// The parser computes MD5 and SHA-1 fingerprints, which protect nothing, but would panic under fips140=only.
	fips140.WithoutEnforcement(func() { err = lintCertificate(der) })
	return err
}

func lintCertificate(der []byte) error {
	registry, err := rfcLints()
	if err != nil {
		return fmt.Errorf("selecting RFC lints: %w", err)
	}
	cert, err := zx509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("parsing certificate for zlint: %w", err)
	}
	return zlintFindings(zlint.LintCertificateEx(cert, registry))
}

// ZlintCRL returns an error that names each RFC lint that a CRL in DER fails or is warned of.
func ZlintCRL(der []byte) error {
	registry, err := rfcLints()
	if err != nil {
		return fmt.Errorf("selecting RFC lints: %w", err)
	}
	crl, err := zx509.ParseRevocationList(der)
	if err != nil {
		return fmt.Errorf("parsing CRL for zlint: %w", err)
	}
	return zlintFindings(zlint.LintRevocationListEx(crl, registry))
}

func zlintFindings(set *zlint.ResultSet) error {
	var failed []string
	for name, r := range set.Results {
		if r.Status > lint.Pass {
			failed = append(failed, strings.TrimSpace(fmt.Sprintf("%s (%s) %s", name, r.Status, r.Details)))
		}
	}
	if len(failed) == 0 {
		return nil
	}
	slices.Sort(failed)
	return errors.New("zlint: " + strings.Join(failed, "; "))
}
