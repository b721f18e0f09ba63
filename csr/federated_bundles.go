package csr

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
)

// MaxFederated limits the federated trust domains that are sent to agents.
const MaxFederated = 100

// FederatedBundles signs the federated bundles for agents, once per change. The zero value is ready to use, and it is
// safe for concurrent use.
type FederatedBundles struct {
	mu      notify.Mutex // guards all below; held while a key store signs
	own     trust.Domain
	bundles []*trust.Bundle
	looked  uint64 // version of the document that said so last
	by      *trust.BundleSigner
	message *chanceryv1.SignedFederation
}

// Signed returns all federated bundles, whose generations are their sequence numbers, signed by the bundle key for the
// agents of a trust domain. It returns the same message while the bundles, the domain and the key are unchanged. A new
// message carries the document's version. After skipped document versions it is always new: agents may have received
// other content from another server in between, and would reject the old message as a rollback.
func (f *FederatedBundles) Signed(own trust.Domain, version uint64, bundles []*trust.Bundle,
	by *trust.BundleSigner) (*chanceryv1.SignedFederation, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sorted := slices.SortedFunc(slices.Values(bundles), func(a, b *trust.Bundle) int {
		return strings.Compare(a.Domain().String(), b.Domain().String())
	})
	same := slices.EqualFunc(sorted, f.bundles, sameGenerationAndRoots)
	if f.message != nil && same && own == f.own && by == f.by && version <= f.looked+1 {
		f.looked = max(f.looked, version)
		return f.message, nil
	}
	if n := len(sorted); n > MaxFederated {
		return nil, fmt.Errorf("%d federated trust domains; at most %d can be sent to agents", n, MaxFederated)
	}
	m := &chanceryv1.Federation{TrustDomain: own.String(), Version: version}
	for _, b := range sorted {
		m.Bundles = append(m.Bundles, &chanceryv1.ForeignBundle{
			TrustDomain: b.Domain().String(), Sequence: b.Generation(), Roots: rawCertificates(b.Roots()),
		})
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encoding federated bundles: %w", err)
	}
	if n := len(encoded); n > trust.MaxSignedFederation { // agents would reject it
		return nil, fmt.Errorf("the federated bundles total %d bytes; at most %d can be sent to agents",
			n, trust.MaxSignedFederation)
	}
	x := by.SignFederation(encoded)
	if err := by.Err(x.Signature); err != nil {
		return nil, err
	}
	f.own = own
	f.bundles = sorted
	f.by = by
	f.looked = version
	f.message = &chanceryv1.SignedFederation{Federation: x.Federation, Signature: x.Signature, Key: x.Key}
	return f.message, nil
}
