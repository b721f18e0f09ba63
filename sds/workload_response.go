package sds

import (
	"crypto/x509"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// expiryDivisor makes an SVID count as unusable in the last tenth of its lifetime, if a replacement is waiting.
const expiryDivisor = 10

// SVIDVersion returns the version of the FetchX509SVID response, or "" if there is nothing to send.
func SVIDVersion(v *View) string {
	if len(v.Identities) == 0 {
		return ""
	}
	var parts [][]byte
	for i, id := range v.Identities {
		parts = append(parts, []byte("svid:"+v.Hint(i)))
		parts = append(parts, pki.DER(id.Chain)...)
		parts = AppendCRLs(append(parts, v.BundleOf(id).DER()), v.BundleOf(id))
		parts = append(parts, []byte(crlVersion(v.BundleOf(id).FileCRLs()))) // see acknowledgments.attach
	}
	for _, path := range v.Origins.GetRegistered() { // see acknowledgments.attach
		parts = append(parts, []byte("registered:"+path))
	}
	if v.Signal != nil {
		parts = append(parts, []byte("signal:"+v.Signal.String()))
	}
	return SecretVersion("svids", append(parts, []byte(BundlesVersion(v)))...)
}

// SVIDResponse builds the FetchX509SVID response.
func SVIDResponse(v *View) (*workload.X509SVIDResponse, error) {
	resp := &workload.X509SVIDResponse{FederatedBundles: make(map[string][]byte), Crl: crlsOf(v)}
	for _, b := range v.trusted() {
		resp.FederatedBundles[b.Domain().URI()] = trust.ConcatDER(RootsOf(b))
	}
	for i, id := range v.Identities {
		key, err := x509.MarshalPKCS8PrivateKey(id.Key)
		if err != nil {
			return nil, fmt.Errorf("encoding private key of %s: %w", id.ID, err)
		}
		own := v.BundleOf(id)
		resp.Svids = append(resp.Svids, &workload.X509SVID{
			SpiffeId:    id.ID.String(),
			X509Svid:    trust.ConcatDER(id.Chain),
			X509SvidKey: key,
			Bundle:      trust.ConcatDER(RootsOf(own)),
			Hint:        v.Hint(i),
		})
		delete(resp.FederatedBundles, own.Domain().URI())
	}
	return resp, nil
}

// crlsOf returns the CRLs of all trust domains, which the Workload API carries in one list.
func crlsOf(v *View) [][]byte {
	var out [][]byte
	for _, b := range v.Bundles {
		out = append(out, b.CRLs().DER()...)
	}
	return out
}

// BundlesVersion returns the version of the FetchX509Bundles response, or "" if there is nothing to send.
func BundlesVersion(v *View) string {
	if len(v.Bundles) == 0 {
		return ""
	}
	var parts [][]byte
	for _, b := range v.trusted() {
		parts = AppendCRLs(append(parts, []byte(b.Domain().URI()), b.DER()), b)
	}
	return SecretVersion("bundles", parts...)
}

// BundlesResponse builds the FetchX509Bundles response.
func BundlesResponse(v *View) (*workload.X509BundlesResponse, error) {
	resp := &workload.X509BundlesResponse{Bundles: make(map[string][]byte, len(v.Bundles)), Crl: crlsOf(v)}
	for _, b := range v.trusted() {
		resp.Bundles[b.Domain().URI()] = trust.ConcatDER(RootsOf(b))
	}
	return resp, nil
}

// WorkloadName returns the consumer table's name for an SVID served over the Workload API. It differs from the SDS
// name, because a process may get the same SVID over both.
func WorkloadName(id *trust.Identity) string { return "x509:" + id.ID.String() }

// WorkloadVersion returns the consumer table's version for such an SVID.
func WorkloadVersion(id *trust.Identity) string {
	return SecretVersion("identity", pki.DER(id.Chain)...)
}

// HasRoot reports whether a bundle has a root with this subject key identifier, in any of the CA's trust domains.
func HasRoot(b *trust.Bundle, id []byte) bool {
	return b != nil && pki.HasID(b.All(), id)
}

// StillWorks reports whether peers with bundle b accept an SVID and will for some time. Only the roots of the SVID's
// own trust domain count.
func StillWorks(chain []*x509.Certificate, b *trust.Bundle, now time.Time) bool {
	leaf := chain[0]
	id, err := trust.LeafID(leaf)
	if err != nil || b.Of(id.Domain()) == nil {
		return false
	}
	margin := leaf.NotAfter.Sub(leaf.NotBefore) / expiryDivisor
	return !now.Before(leaf.NotBefore) && now.Before(leaf.NotAfter.Add(-margin)) &&
		pki.HasID(b.Of(id.Domain()).Roots(), pki.NearestRoot(chain, b.All())) && b.CRLs().Check(leaf) == nil
}
