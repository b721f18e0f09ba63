package svidclient

import (
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/trust"
)

// parse decodes a response. Of several SVIDs with the same hint it keeps the first, as the specification recommends.
func parse(r *workload.X509SVIDResponse) (*workloadapi.X509Context, error) {
	c := &workloadapi.X509Context{Bundles: x509bundle.NewSet()}
	addBundle := func(owner string, roots []byte) error {
		domain, err := spiffeid.TrustDomainFromString(owner)
		if err != nil {
			return fmt.Errorf("invalid trust domain %.200q: %w", owner, err)
		}
		certs, err := x509.ParseCertificates(roots)
		if err != nil {
			return fmt.Errorf("invalid roots of %s: %w", domain, err)
		}
		c.Bundles.Add(x509bundle.FromX509Authorities(domain, certs))
		return nil
	}
	for _, m := range r.GetSvids() {
		svid, err := parseSVID(m)
		if err != nil {
			return nil, fmt.Errorf("invalid SVID %.200q: %w", m.GetSpiffeId(), err)
		}
		if err := addBundle(m.GetSpiffeId(), m.GetBundle()); err != nil {
			return nil, err
		}
		if svid.Hint == "" || !slices.ContainsFunc(c.SVIDs, func(s *x509svid.SVID) bool { return s.Hint == svid.Hint }) {
			c.SVIDs = append(c.SVIDs, svid)
		}
	}
	if len(c.SVIDs) == 0 {
		return nil, errors.New("the response has no SVID")
	}
	for owner, roots := range r.GetFederatedBundles() {
		if err := addBundle(owner, roots); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func parseSVID(m *workload.X509SVID) (*x509svid.SVID, error) {
	chain, err := x509.ParseCertificates(m.GetX509Svid())
	if err != nil {
		return nil, err
	} else if len(chain) == 0 {
		return nil, errors.New("it has no certificate")
	}
	if _, err := trust.LeafID(chain[0]); err != nil {
		return nil, err
	}
	id, err := x509svid.IDFromCert(chain[0])
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParsePKCS8PrivateKey(m.GetX509SvidKey())
	if err != nil {
		return nil, fmt.Errorf("parsing its key: %w", err)
	}
	key, ok := parsed.(crypto.Signer)
	if !ok || !trust.SameKey(key.Public(), chain[0].PublicKey) {
		return nil, errors.New("its key does not match its certificate")
	}
	return &x509svid.SVID{ID: id, Certificates: chain, PrivateKey: key, Hint: m.GetHint()}, nil
}
