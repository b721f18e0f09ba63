package siblings

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/collect"
)

// CheckRustls returns why the CRLs must not be given to rustls, and so to ztunnel. rustls picks a CRL by the issuer's
// name alone and fails the handshake if the signature is another key's.
func (l *Lists) CheckRustls() error {
	crls, err := collect.TryMap(l.CRLs, x509.ParseRevocationList)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, crl := range crls {
		if seen[string(crl.RawIssuer)] {
			return fmt.Errorf("two issuers are named %q, and ztunnel would refuse the workloads of one", crl.Issuer)
		}
		seen[string(crl.RawIssuer)] = true
		for _, e := range crl.Extensions {
			if e.Id.Equal(tbs.OIDIssuingDistributionPoint) {
				return fmt.Errorf("the CRL of %q has an issuing distribution point, which ztunnel cannot load",
					crl.Issuer)
			}
		}
	}
	return nil
}

// CheckFullChain returns why the CRLs must not be given to an Envoy without only_verify_leaf_cert_crl, such as Istio's
// sidecar. It needs a CRL from every CA in a peer's chain, the root included.
func (l *Lists) CheckFullChain() error {
	crls, err := collect.TryMap(l.CRLs, x509.ParseRevocationList)
	if err != nil {
		return err
	}
	issuers, err := collect.TryMap(l.Issuers, x509.ParseCertificate)
	if err != nil {
		return err
	}
	for _, c := range issuers {
		if !slices.ContainsFunc(crls, func(crl *x509.RevocationList) bool {
			return bytes.Equal(crl.RawIssuer, c.RawIssuer) &&
				(len(c.AuthorityKeyId) == 0 || bytes.Equal(crl.AuthorityKeyId, c.AuthorityKeyId))
		}) {
			return fmt.Errorf("there is no CRL of %q, without which Istio's sidecars would refuse all peers", c.Issuer)
		}
	}
	return nil
}
