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
//
// Unless the config asks for it, sidecars get CRLs only while something is revoked, and only from a CA that is alone
// under its roots. Another CA's new issuer would sign before its CRL has reached them.
type crlSource struct {
	read func() (*trust.Bundle, siblings.Lists)
	// readRoots is Env.RootCRLs, or nil if sidecars must not get them.
	readRoots func() (ders [][]byte, alone bool)
	sidecars  bool
	margin    time.Duration // sidecars lose a CRL this long before its next update

	lists   siblings.Lists
	roots   [][]byte
	alone   bool
	checked time.Time
	result  *kube.IstioCRLs
	size    atomic.Int64 // of the last CRLs, as PEM
}

func (s *crlSource) current() *kube.IstioCRLs {
	b, lists := s.read()
	if b == nil {
		return nil
	}
	var roots [][]byte
	alone := false
	if s.readRoots != nil {
		roots, alone = s.readRoots()
	}
	if time.Since(s.checked) >= crlRecheck || b.Generation() != s.result.Generation || !lists.Equal(&s.lists) ||
		alone != s.alone || !slices.EqualFunc(roots, s.roots, bytes.Equal) {
		s.lists, s.roots, s.alone, s.checked = lists, roots, alone, time.Now()
		if next := s.compute(b, lists, s.checked); s.result == nil || *next != *s.result {
			s.result = next
		}
	}
	return s.result
}

func (s *crlSource) compute(b *trust.Bundle, lists siblings.Lists, now time.Time) *kube.IstioCRLs {
	out := &kube.IstioCRLs{Generation: b.Generation()}
	if len(lists.CRLs) == 0 {
		s.size.Store(0)
		return out
	}
	full, revoking := withRoots(lists, s.roots)
	all := encodeCRLs(full.CRLs)
	s.size.Store(int64(len(all)))
	if len(all) > maxCRLText {
		out.Problem = fmt.Sprintf("Istio's proxies do not enforce revocation: CRLs of %d bytes do not fit "+
			"in a ConfigMap",
			len(all))
		return out
	}
	if err := lists.CheckRustls(); err != nil {
		out.Problem = fmt.Sprintf("ztunnel does not enforce revocation: %v. ", err)
	} else {
		out.Ztunnel = encodeCRLs(lists.CRLs)
	}
	if !s.sidecars && !s.alone {
		return out
	}
	switch err := s.checkSidecars(b, full, now); {
	case err != nil && s.sidecars:
		out.Problem += "Istio's sidecars do not enforce revocation: " + err.Error()
	case err != nil:
	case s.sidecars || revoking:
		out.Sidecars = all
		if full.CheckRustls() == nil {
			out.Ztunnel = all // so that a sidecar may share its namespace
		}
	default:
		out.SidecarsOnRevocation = true
	}
	return out
}

// withRoots adds the CRLs of the roots for which no sibling supplies one, and reports whether any CRL has an entry.
func withRoots(lists siblings.Lists, roots [][]byte) (_ siblings.Lists, revoking bool) {
	all, have := slices.Concat(lists.CRLs, roots), map[[2]string]bool{}
	given := len(lists.CRLs)
	lists.CRLs = slices.Clone(lists.CRLs)
	for i, der := range all {
		l, err := x509.ParseRevocationList(der)
		if err != nil {
			continue // the checks report it
		}
		issuer := [2]string{string(l.RawIssuer), string(l.AuthorityKeyId)}
		if i >= given && !have[issuer] {
			lists.CRLs = append(lists.CRLs, der)
		}
		have[issuer], revoking = true, revoking || len(l.RevokedCertificateEntries) > 0
	}
	return lists, revoking
}

func encodeCRLs(ders [][]byte) string {
	var text []byte
	for _, der := range slices.SortedFunc(slices.Values(ders), bytes.Compare) {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})...)
	}
	return string(text)
}

// checkSidecars returns why sidecars must not get the CRLs.
func (s *crlSource) checkSidecars(b *trust.Bundle, lists siblings.Lists, now time.Time) error {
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
