package publish

import (
	"bytes"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	maxCRLText = 1000 << 10 // a ConfigMap holds 1 MiB
	crlRecheck = 10 * time.Second
	// gapGrace is how long sidecars keep a set that has become incomplete. A new leader or a new root leaves a gap for a
	// moment, which must not lift the revocations.
	gapGrace = 10 * time.Second
	maxGaps  = 3 // that are named
)

// CRLSource computes the contents of istio-ca-crl, and tracks whether sidecars have them. It is safe for concurrent
// use.
//
// pilot-agent hands that file to Envoy without only_verify_leaf_cert_crl. Envoy then rejects every peer unless each CA
// in its chain, the root included, has a current CRL, so sidecars get a complete set or an empty one. ztunnel accepts
// a certificate whose issuer has no CRL.
//
// pilot-agent also applies the file to the roots of outside hosts, so sidecars get CRLs only if the admin chose that.
type CRLSource struct {
	config      IstioConfig
	read        func() distribute.IstioCRLs
	leads       func() bool
	propagation time.Duration
	size        atomic.Int64 // of the last CRLs, as PEM

	mu      sync.Mutex // guards the fields below
	input   distribute.IstioCRLs
	checked time.Time
	last    crlSet
	gap     time.Time // since when last is kept although the set is incomplete; zero if it is not
	changed time.Time // when last.Epoch was raised
	loaded  uint64    // the epoch that the leader has delivered
}

// crlSet is the result of one computation.
type crlSet struct {
	*IstioCRLs
	issuers    []string // of the CRLs for sidecars
	unenforced string   // why sidecars get no CRLs, even if something is revoked
	revoking   bool
}

// NewCRLSource returns a source. propagation is how long a changed ConfigMap may take to reach pods.
func NewCRLSource(
	c IstioConfig, read func() distribute.IstioCRLs, leads func() bool, propagation time.Duration,
) *CRLSource {
	return &CRLSource{config: c, read: read, leads: leads, propagation: propagation}
}

// Current returns what to publish. It is nil until that is known.
func (s *CRLSource) Current() *IstioCRLs {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.update()
	return s.last.IstioCRLs
}

// Loading reports whether sidecars may have CRLs that lack the one of a known issuer. Only the leader knows whether the
// ConfigMaps were written, so another replica goes by the time since the last change.
func (s *CRLSource) Loading() bool {
	leads := s.leads()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.update()
	switch {
	case s.last.IstioCRLs == nil || !s.gap.IsZero():
		return true
	case leads:
		return s.loaded < s.last.Epoch
	}
	return time.Since(s.changed) < s.propagation
}

// Unenforced returns why sidecars get no CRLs, or "".
func (s *CRLSource) Unenforced() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.update()
	return s.last.unenforced
}

// Delivered records that all pods have the CRLs of an epoch.
func (s *CRLSource) Delivered(epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loaded = max(s.loaded, epoch)
}

// update computes the set again if it may be outdated. It raises the epoch if sidecars may have CRLs that would reject
// a known issuer, so that new issuers wait until the new file is delivered. The caller holds mu.
func (s *CRLSource) update() {
	in := s.read()
	now := time.Now()
	previous := s.last
	if in.Bundle == nil || (now.Sub(s.checked) < crlRecheck && reflect.DeepEqual(in, s.input)) {
		return
	}
	s.input = in
	s.checked = now
	next := s.compute(in, now)
	first := previous.IstioCRLs == nil
	startsIncomplete := first && s.chosen(in) && next.revoking && len(in.Gaps) > 0 && next.Sidecars == ""
	hadCRLs := !first && previous.Sidecars != ""
	// Keep the previous set for gapGrace. checked is set so that the next computation is at the end of that time.
	if startsIncomplete || (hadCRLs && next.unenforced != "") {
		if s.gap.IsZero() {
			s.gap = now
		}
		if now.Sub(s.gap) < gapGrace {
			s.checked = s.gap.Add(gapGrace - crlRecheck)
			return
		}
	}
	s.gap = time.Time{}
	if !first {
		next.Epoch = previous.Epoch
	}
	// Sidecars with an empty file accept every issuer, and the next set that they get has all that are known now.
	lacked := func(issuer string) bool { return !slices.Contains(previous.issuers, issuer) }
	outdated := hadCRLs && (next.Sidecars == "" || slices.ContainsFunc(next.issuers, lacked))
	if outdated || (first && next.Sidecars != "") {
		next.Epoch++
		s.changed = now
	}
	s.last = next
}

// compute decides which CRLs ztunnel and the sidecars get. Sidecars also need the CRLs of the roots.
func (s *CRLSource) compute(in distribute.IstioCRLs, now time.Time) crlSet {
	out := crlSet{IstioCRLs: &IstioCRLs{Generation: in.Bundle.Generation()}}
	full, issuers, revoking := withRoots(in.Lists, in.Roots)
	all := encodeCRLs(full.CRLs)
	s.size.Store(int64(len(all)))
	if len(all) > maxCRLText {
		out.unenforced = fmt.Sprintf("CRLs of %d bytes do not fit in a ConfigMap", len(all))
		out.Problem = "Istio's proxies do not enforce revocation: " + out.unenforced
		return out
	}
	wanted := !in.Idle && len(in.Lists.CRLs) > 0
	if err := in.Lists.CheckRustls(); wanted && err != nil {
		out.Problem = fmt.Sprintf("ztunnel does not enforce revocation: %v. ", err)
	} else if wanted {
		out.Ztunnel = encodeCRLs(in.Lists.CRLs)
	}
	out.revoking = revoking
	switch err := s.checkSidecars(in, full, now); {
	case err != nil:
		out.unenforced = err.Error()
		if s.config.SidecarCRLs && wanted {
			out.Problem += "Istio's sidecars do not enforce revocation: " + out.unenforced
		}
	case wanted && (s.config.SidecarCRLs || revoking):
		out.Sidecars = all
		out.issuers = issuers
		if full.CheckRustls() == nil {
			out.Ztunnel = all // so that a sidecar may share its namespace
		}
	default:
		out.SidecarsOnRevocation = true
	}
	return out
}

// withRoots adds the CRLs of the roots for which the lists have none. It also returns a key for the issuer of each CRL,
// and whether any has an entry.
func withRoots(lists siblings.Lists, roots [][]byte) (_ siblings.Lists, issuers []string, revoking bool) {
	all := slices.Concat(lists.CRLs, roots)
	given := len(lists.CRLs)
	lists.CRLs = slices.Clone(lists.CRLs)
	for i, der := range all {
		l, err := x509.ParseRevocationList(der)
		if err != nil {
			continue // the checks report it
		}
		issuer := string(l.RawIssuer) + string(l.AuthorityKeyId)
		if i >= given && !slices.Contains(issuers, issuer) {
			lists.CRLs = append(lists.CRLs, der)
		}
		issuers = append(issuers, issuer)
		revoking = revoking || len(l.RevokedCertificateEntries) > 0
	}
	return lists, issuers, revoking
}

// encodeCRLs returns CRLs in a stable order, with the longest first. Tools such as `openssl crl` show only the first,
// and a root's CRL is usually empty.
func encodeCRLs(ders [][]byte) string {
	descending := func(a, b []byte) int { return bytes.Compare(b, a) }
	return string(pki.EncodeCRLs(slices.SortedFunc(slices.Values(ders), descending)))
}

// chosen reports whether the admin wants sidecars to get CRLs.
func (s *CRLSource) chosen(in distribute.IstioCRLs) bool {
	return s.config.SidecarCRLs || (in.Adopted && !s.config.NoSidecarCRLs)
}

// checkSidecars returns why sidecars must not get the CRLs.
func (s *CRLSource) checkSidecars(in distribute.IstioCRLs, full siblings.Lists, now time.Time) error {
	switch none := len(in.Lists.CRLs) == 0; {
	case s.config.NoSidecarCRLs:
		return errors.New("publishing.istio.noSidecarCRLs is set")
	case !s.chosen(in):
		return errors.New("publishing.istio.sidecarCRLs is not set (docs/move-in/istio.md#crls-for-sidecars)")
	case len(in.Gaps) > 0 && (none || !s.config.SidecarCRLs):
		return errors.New(strings.Join(in.Gaps[:min(len(in.Gaps), maxGaps)], "; "))
	case none:
		return errors.New("this CA signs none")
	}
	full.Issuers = slices.DeleteFunc(slices.Clone(full.Issuers), func(der []byte) bool {
		c, err := x509.ParseCertificate(der)
		return err == nil && slices.Contains(in.Abandoned, hex.EncodeToString(c.AuthorityKeyId))
	})
	return checkChains(in.Bundle, full, now, 2*s.propagation)
}

// checkChains returns an error if a CA in some chain has no CRL, or one that expires within margin.
func checkChains(b *trust.Bundle, lists siblings.Lists, now time.Time, margin time.Duration) error {
	// Roots count as issuers: a root without a CRL may have signed the CA of another cluster.
	lists.Issuers = slices.Clone(lists.Issuers)
	for _, root := range b.All() {
		if now.Before(root.NotAfter) {
			lists.Issuers = append(lists.Issuers, root.Raw)
		}
	}
	if err := lists.CheckFullChain(); err != nil {
		return fmt.Errorf("%w; supply it under siblings (docs/move-in/istio.md)", err)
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
		if !now.Add(margin).Before(l.NextUpdate) && !slices.ContainsFunc(lists.Issuers, expiresWithIssuer) {
			return fmt.Errorf("the CRL of %q expires at %s", l.Issuer, text.Time(l.NextUpdate))
		}
	}
	return nil
}
