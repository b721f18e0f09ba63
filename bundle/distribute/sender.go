package distribute

import (
	"bytes"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sync/hub"
)

// reselectEvery bounds how late a sibling's CRL is found to be close to expiry.
const reselectEvery = 30 * time.Second

// sender builds the update with the roots, CRLs and federated bundles, and passes it to the hub whenever one of those
// changes. It is safe for concurrent use.
type sender struct {
	config   *Config
	hub      *hub.Hub
	bundles  *csr.Bundles
	siblings *siblings.Set
	service  *siblings.Service // serves this CA's CRLs to siblings
	reissue  reissuePace
	// onSelect is called with mu held, for each new selection. before is nil for the first.
	onSelect func(before, after *siblings.Selection, now time.Time)

	chosen atomic.Pointer[siblings.Selection] // the CRLs that proxies get; written with mu held, and read without

	mu         notify.Mutex // guards the rest; held while signing and sending
	lists      *revocation.Lists
	bundle     *chanceryv1.SignedBundle // nil if it was sent without a signature
	federation federationSigner
	federated  *chanceryv1.SignedFederation // the federated bundles that were sent; nil if none were
	newIssuer  time.Time                    // when the CRL of an issuer first appeared, other than at the start
	portion    *document.Portion            // the identities that were told to renew at once; nil if there are none
	selected   selected
	unused     unusedIssuers
}

// selected records what the current selection was made from.
type selected struct {
	revision, version uint64 // of the siblings and of the authority document
	at                time.Time
}

// publish sends a new state to the agents.
func (s *sender) publish(l *revocation.Lists) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.lists; last != nil && hasNewIssuer(last.Issuers, l.Issuers) {
		s.newIssuer = time.Now()
	}
	s.lists = l
	s.selected = selected{}
	s.service.Publish(siblings.Lists{CRLs: l.CRLs, Issuers: l.Issuers})
	s.reselect()
	signed, _ := s.bundles.Signed(l.Bundle) // the source logs any error
	s.send(signed)
}

// resend sends an update if the bundle's signature, the federated bundles or the siblings' CRLs have changed.
func (s *sender) resend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lists == nil {
		return
	}
	signed, err := s.bundles.Signed(s.lists.Bundle)
	bundlesChanged := func() bool {
		return err == nil && (!proto.Equal(signed, s.bundle) || s.federation.current() != s.federated)
	}
	if s.reselect() || !reflect.DeepEqual(hurriedPortion(s.config.state()), s.portion) || bundlesChanged() {
		s.send(signed)
	}
}

// send sends the lists to the agents. The caller holds mu.
func (s *sender) send(signed *chanceryv1.SignedBundle) {
	l := s.lists
	crls := s.selection()
	s.bundle = signed
	s.federated = s.federation.current()
	m := &chanceryv1.SyncUpdate{Bundle: csr.EncodeRoots(l.Bundle), SignedBundle: signed}
	m.Crls = inOrder(crls.CRLs)
	m.Issuers = inOrder(crls.Issuers)
	m.FullCrls = s.fullCRLs()
	// Proxies get no CRLs, but programs that read files can still use an incomplete set.
	if len(m.Crls) == 0 {
		files := crls.Files
		if len(files.CRLs) == 0 {
			files = siblings.Lists{CRLs: l.PartialCRLs, Issuers: l.Issuers}
		}
		m.FileCrls = inOrder(files.CRLs)
		m.Issuers = inOrder(files.Issuers)
	}
	if len(m.Crls)+len(m.FileCrls) > 0 {
		m.RootCrls = crls.RootCRLs
		m.ShorterCrls = shorterCRLs(l)
	}
	m.Federation = s.federated
	m.Closures = closuresOf(l, s.config.state(), s.config.Profile)
	s.portion = hurriedPortion(s.config.state())
	m.Reissue = s.reissue.request(l.Leave, s.portion)
	if m.Reissue != nil {
		s.hub.Reissuer.SetRate(s.reissue.limit())
	}
	if err := s.hub.Publish(m); err != nil { // a bug
		s.config.Logger.Error("cannot send roots and CRLs to agents", "reason", err.Error())
	}
}

// reselect updates the selection if it may be outdated, and reports whether the CRLs for agents changed. The caller
// holds mu.
func (s *sender) reselect() bool {
	now := time.Now()
	last := s.selected
	next := selected{s.siblings.Revision(), s.config.Authority.Document().Version, now}
	if next.revision == last.revision && next.version == last.version && now.Sub(last.at) < reselectEvery {
		return false
	}
	unused := s.unused.update(s.config.state(), s.config.Authority.Document().Imported, now)
	chosen := selectCRLs(s.config, s.siblings, s.lists, unused, now)
	s.siblings.AddSidecars(chosen, s.config.state(), s.lists.Bundle, s.lists.RootCRLs, now)
	chosen.Gaps = append(chosen.Gaps, hierarchyGaps(s.config.state(), now)...)
	s.selected = next
	before := s.chosen.Swap(chosen)
	s.onSelect(before, chosen, now)
	hadCRLs := before != nil && len(before.CRLs) > 0
	if chosen.Undeclared && len(chosen.CRLs) > 0 && !hadCRLs {
		s.config.Logger.Warn(undeclared)
	}
	return before == nil || !chosen.Equal(&before.Lists) || !chosen.Files.Equal(&before.Files) ||
		!slices.EqualFunc(chosen.RootCRLs, before.RootCRLs, bytes.Equal)
}

// fullCRLs returns the full CRLs for agents, which are none while proxies get no CRLs. The caller holds mu.
func (s *sender) fullCRLs() [][]byte {
	if len(s.selection().CRLs) == 0 {
		return nil
	}
	return inOrder(s.lists.FullCRLs)
}

// selection returns the CRLs that proxies get, and why. It is empty, not nil, before the first CRLs are signed.
func (s *sender) selection() *siblings.Selection {
	if chosen := s.chosen.Load(); chosen != nil {
		return chosen
	}
	return new(siblings.Selection)
}

// currentLists returns this CA's CRLs, or nil before the first.
func (s *sender) currentLists() *revocation.Lists {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lists
}

// federationError says why agents lack the current federated bundles, or "".
func (s *sender) federationError() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.federation.lastError
}

// shared returns this CA's CRLs together with the selection that was made from them.
func (s *sender) shared() Shared {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Shared{s.lists, s.chosen.Load()}
}

// newIssuerTime returns when the CRL of the newest issuer first appeared, or zero if that was at the start.
func (s *sender) newIssuerTime() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.newIssuer
}

// unsigned reports whether the roots were sent without a signature, although source has a bundle key.
func (s *sender) unsigned(source *BundleSource) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	public, _ := source.Key()
	return public != nil && s.bundle == nil
}

func hasNewIssuer(before, after [][]byte) bool {
	return slices.ContainsFunc(after, func(der []byte) bool { return !containsDER(before, der) })
}

func containsDER(all [][]byte, der []byte) bool {
	return slices.ContainsFunc(all, func(have []byte) bool { return bytes.Equal(have, der) })
}

// inOrder sorts, so that a change of the active issuer alone does not cause a resend.
func inOrder(all [][]byte) [][]byte { return slices.SortedFunc(slices.Values(all), bytes.Compare) }
