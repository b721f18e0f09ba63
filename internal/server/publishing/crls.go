package publishing

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/server/siblings"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/publish/kube"
)

const (
	maxCRLText = 1000 << 10 // a ConfigMap holds 1 MiB
	crlRecheck = 10 * time.Second
)

// crlSource computes the contents of istio-ca-crl.
//
// pilot-agent hands that file to Envoy without only_verify_leaf_cert_crl. Envoy then rejects every peer unless each CA
// in its chain, the root included, has a current CRL, so sidecars get a complete set or an empty one. ztunnel accepts
// a certificate whose issuer has no CRL.
type crlSource struct {
	read     func() (*trust.Bundle, siblings.Lists)
	sidecars bool
	margin   time.Duration // sidecars lose a CRL this long before its next update

	lists   siblings.Lists
	checked time.Time
	result  *kube.IstioCRLs
	size    atomic.Int64 // of the last CRLs, as PEM
}

func (s *crlSource) current() *kube.IstioCRLs {
	b, lists := s.read()
	if b == nil {
		return nil
	}
	if time.Since(s.checked) >= crlRecheck || b.Generation() != s.result.Generation || !lists.Equal(&s.lists) {
		s.lists, s.checked = lists, time.Now()
		if next := s.compute(b, lists, s.checked); s.result == nil || *next != *s.result {
			s.result = next
		}
	}
	return s.result
}

func (s *crlSource) compute(b *trust.Bundle, lists siblings.Lists, now time.Time) *kube.IstioCRLs {
	out := &kube.IstioCRLs{Generation: b.Generation()}
	var text []byte
	for _, der := range slices.SortedFunc(slices.Values(lists.CRLs), bytes.Compare) {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})...)
	}
	s.size.Store(int64(len(text)))
	if len(text) == 0 {
		return out
	}
	if len(text) > maxCRLText {
		out.Problem = fmt.Sprintf("Istio's proxies do not enforce revocation: CRLs of %d bytes do not fit "+
			"in a ConfigMap",
			len(text))
		return out
	}
	all := string(text)
	if err := lists.CheckRustls(); err != nil {
		out.Problem = fmt.Sprintf("ztunnel does not enforce revocation: %v. ", err)
	} else {
		out.Ztunnel = all
	}
	if err := s.checkSidecars(b, lists, now); err != nil {
		out.Problem += "Istio's sidecars do not enforce revocation: " + err.Error()
	} else if s.sidecars {
		out.Sidecars = all
	}
	return out
}

// checkSidecars returns why sidecars that should get the CRLs must not.
func (s *crlSource) checkSidecars(b *trust.Bundle, lists siblings.Lists, now time.Time) error {
	if !s.sidecars {
		return nil
	}
	// Roots count as issuers: a root without a CRL may have signed the CA of another cluster.
	lists.Issuers = slices.Clone(lists.Issuers)
	for _, root := range b.All() {
		if now.Before(root.NotAfter) {
			lists.Issuers = append(lists.Issuers, root.Raw)
		}
	}
	if err := lists.CheckFullChain(); err != nil {
		return fmt.Errorf("%w; supply it under siblings (docs/istio.md)", err)
	}
	for _, der := range lists.CRLs {
		l, err := x509.ParseRevocationList(der)
		if err != nil {
			return err
		}
		expiresWithIssuer := func(der []byte) bool {
			c, err := x509.ParseCertificate(der)
			return err == nil && !l.NextUpdate.Before(c.NotAfter) && l.CheckSignatureFrom(c) == nil
		}
		if !now.Add(s.margin).Before(l.NextUpdate) && !slices.ContainsFunc(lists.Issuers, expiresWithIssuer) {
			return fmt.Errorf("the CRL of %q expires at %s", l.Issuer, text.Time(l.NextUpdate))
		}
	}
	return nil
}
