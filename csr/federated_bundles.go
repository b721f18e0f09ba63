package csr

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// MaxFederated limits the federated trust domains that are sent to agents.
const MaxFederated = 100

// FederatedBundles signs the federated bundles for agents, once per change. The zero value is ready to use, and it is
// safe for concurrent use.
type FederatedBundles struct {
	// mu guards the other fields, which are the last signed message and what it was made from. It is held while a key
	// store signs.
	mu             notify.Mutex
	domain         trust.Domain    // the trust domain of the agents
	bundles        []*trust.Bundle // sorted by trust domain
	checkedVersion uint64          // the newest version of the authority document that is known to have these bundles
	by             *trust.BundleSigner
	message        *chanceryv1.SignedFederation
}

// Signed returns one message with all federated bundles, signed by the bundle key for the agents of the trust domain.
// version is that of the authority document that the bundles come from. A bundle's generation is sent as its sequence
// number.
//
// A message carries the version at which it was signed. It is reused while the bundles, the domain and the key are
// unchanged, unless this server has skipped a version. Suppose that it signed at version 5 and next sees version 7.
// Another server may have sent other bundles at version 6, and its agents would reject the message of version 5 as a
// rollback.
func (f *FederatedBundles) Signed(domain trust.Domain, version uint64, bundles []*trust.Bundle,
	by *trust.BundleSigner) (*chanceryv1.SignedFederation, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	sorted := slices.SortedFunc(slices.Values(bundles), func(a, b *trust.Bundle) int {
		return strings.Compare(a.Domain().String(), b.Domain().String())
	})
	same := slices.EqualFunc(sorted, f.bundles, sameGenerationAndRoots)
	skipped := version > f.checkedVersion+1
	if f.message != nil && same && domain == f.domain && by == f.by && !skipped {
		f.checkedVersion = max(f.checkedVersion, version)
		return f.message, nil
	}
	if n := len(sorted); n > MaxFederated {
		return nil, fmt.Errorf("%d federated trust domains; at most %d can be sent to agents", n, MaxFederated)
	}
	m := &chanceryv1.Federation{TrustDomain: domain.String(), Version: version}
	for _, b := range sorted {
		m.Bundles = append(m.Bundles, &chanceryv1.ForeignBundle{
			TrustDomain: b.Domain().String(), Sequence: b.Generation(), Roots: pki.DER(b.Roots()),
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
	f.domain = domain
	f.bundles = sorted
	f.by = by
	f.checkedVersion = version
	f.message = &chanceryv1.SignedFederation{Federation: x.Federation, Signature: x.Signature, Key: x.Key}
	return f.message, nil
}
