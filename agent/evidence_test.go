package agent

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"math/big"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var (
	domain = must(trust.ParseDomain("td"))
	web    = must(trust.ParseID("spiffe://td/ns/foo/sa/web"))
)

// authority is a root CA that signs SVIDs directly.
type authority struct {
	root *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(name string) authority {
	key := pkitest.NewKey()
	x := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(1000 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	return authority{pkitest.Sign(x, x, key.Public(), key), key}
}

func bundleOf(generation uint64, all ...authority) *trust.Bundle {
	var roots []*x509.Certificate
	for _, a := range all {
		roots = append(roots, a.root)
	}
	return must(trust.NewBundle(domain, generation, roots))
}

// managedSVID is an IdentityManager with a fake CA, for use in a synctest bubble.
type managedSVID struct {
	*IdentityManager
	pinned bool

	mu     sync.Mutex // guards all below
	by     authority
	bundle *trust.Bundle
	fail   error
	n      int64 // number of SVIDs issued
}

func (w *managedSVID) set(by authority, b *trust.Bundle, fail error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.by = by
	w.bundle = b
	w.fail = fail
}

func (w *managedSVID) issued() int64 {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.n
}

func (w *managedSVID) issue(_ context.Context, key crypto.Signer) (rotate.Issued, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fail != nil {
		return rotate.Issued{}, w.fail
	}
	w.n++
	x := &x509.Certificate{
		SerialNumber: big.NewInt(1 + w.n), NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(10 * time.Hour),
		URIs: []*url.URL{web.URL()}, KeyUsage: x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, x, w.by.root, key.Public(), w.by.key)
	if err != nil {
		return rotate.Issued{}, err
	}
	return rotate.Issued{Chain: []*x509.Certificate{must(x509.ParseCertificate(der))}, Bundle: w.bundle}, nil
}

func (w *managedSVID) Pinned() bool { return w.pinned }

// startManaged runs an IdentityManager that has an SVID signed by the given authority, and generation 1 of its bundle.
func startManaged(t *testing.T, by authority) *managedSVID {
	t.Helper()
	w := &managedSVID{by: by, bundle: bundleOf(1, by)}
	w.IdentityManager = &IdentityManager{logger: slog.New(slog.DiscardHandler), Rotator: rotate.NewRotator(rotate.RotatorConfig{ID: web, Logger: slog.New(slog.DiscardHandler), Issue: w.issue})}
	w.IdentityManager.pinned = w
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- w.Rotator.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	synctest.Wait()
	if err := w.Apply(bundleOf(1, by)); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *managedSVID) shows(t *testing.T, generation uint64, leaf, root authority) {
	t.Helper()
	synctest.Wait()
	id, _ := w.Current()
	if id.Bundle.Generation() != generation || !bytes.Equal(id.Leaf().AuthorityKeyId, leaf.root.SubjectKeyId) || !id.Bundle.Roots()[0].Equal(root.root) {
		t.Errorf("shown are generation %d, an SVID of %q under %q", id.Bundle.Generation(), id.Leaf().Issuer, id.Bundle.Roots()[0].Subject)
	}
}

// TestD6AnAgentThatMissedTheReissue checks that a bundle without the current SVID's root triggers a renewal. The agent
// keeps its working SVID and bundle until it can install the new ones together.
func TestD6AnAgentThatMissedTheReissue(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority("old")
		next := newAuthority("next")
		w := startManaged(t, old)
		w.set(next, bundleOf(3, next), nil)
		_, changed := w.Current()
		if _, unfit := errors.AsType[*rotate.Unfit](w.Apply(bundleOf(3, next))); !unfit {
			t.Error("a bundle that does not vouch for the SVID in use was taken as it stands")
		}
		w.shows(t, 1, old, old)
		time.Sleep(unfitSpread)
		<-changed
		w.shows(t, 3, next, next) // the refused update is installed with the SVID
		if err := w.Apply(bundleOf(3, next)); err != nil {
			t.Errorf("the bundle with another SVID: %v", err)
		}
		w.shows(t, 3, next, next)
		if n := w.issued(); n != 2 {
			t.Errorf("%d SVIDs were issued", n)
		}
	})
}

// TestD6RootsDoNotWaitForEver checks that, if renewal keeps failing, a bundle without the current SVID's root takes
// effect after a minute when the agent has a pinned bundle key, and not when it has none.
func TestD6RootsDoNotWaitForEver(t *testing.T) {
	for _, pinned := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			old := newAuthority("old")
			next := newAuthority("next")
			w := startManaged(t, old)
			w.pinned = pinned
			w.set(next, nil, errors.New("this issuer is tainted: come with a token"))
			for range 6 { // retry, as Sync does
				if err := w.Apply(bundleOf(3, next)); err == nil {
					t.Error("it was taken at once")
				}
				time.Sleep(10 * time.Second)
			}
			w.shows(t, 1, old, old)
			err := w.Apply(bundleOf(3, next))
			if pinned != (err == nil) {
				t.Errorf("after a minute, signed %v: %v", pinned, err)
			}
			if !pinned {
				w.shows(t, 1, old, old)
				return
			}
			w.shows(t, 3, old, next)
			if err := w.Apply(bundleOf(4, next)); err != nil {
				t.Errorf("the next roots wait for the same SVID again: %v", err)
			}
			w.set(next, bundleOf(4, next), nil)
			time.Sleep(2 * time.Minute)
			w.shows(t, 4, next, next)
		})
	}
}

// A revoked workload gets no new SVID, so waiting for one would only keep a stolen root trusted.
func TestRootsDoNotWaitForARevokedIdentity(t *testing.T) {
	for _, pinned := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			old := newAuthority("old")
			next := newAuthority("next")
			w := startManaged(t, old)
			w.pinned = pinned
			refusal := &client.Refused{Reason: refusalRevoked}
			w.set(next, nil, refusal)
			w.observeRevocation(refusal)
			if err := w.Apply(bundleOf(3, next)); pinned != (err == nil) {
				t.Errorf("signed %v: %v", pinned, err)
			}
			if pinned {
				w.shows(t, 3, old, next)
			} else {
				w.shows(t, 1, old, old)
			}
		})
	}
}

// TestD6ReissueOnceForEachSVID checks that a reissue request replaces an SVID of a listed issuer once, within the
// deadline, and leaves SVIDs of other issuers alone.
func TestD6ReissueOnceForEachSVID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority("old")
		next := newAuthority("next")
		w := startManaged(t, old)
		w.Reissue([][]byte{next.root.SubjectKeyId}, time.Second, nil)
		time.Sleep(time.Minute)
		if n := w.issued(); n != 1 {
			t.Errorf("%d SVIDs: one of another issuer was replaced", n)
		}
		w.Reissue([][]byte{next.root.SubjectKeyId, old.root.SubjectKeyId}, 2*time.Second, nil)
		for range 5 { // repeating the request has no further effect
			w.Reissue([][]byte{old.root.SubjectKeyId}, 2*time.Second, nil)
		}
		time.Sleep(2 * time.Second)
		if n := w.issued(); n != 2 {
			t.Errorf("%d SVIDs within the time", n)
		}
		// The new SVID is from the old issuer again, as from a lagging server, so it must be replaced too.
		w.set(next, bundleOf(2, old, next), nil)
		w.Reissue([][]byte{old.root.SubjectKeyId}, 2*time.Second, nil)
		time.Sleep(2 * time.Second)
		w.Reissue([][]byte{old.root.SubjectKeyId}, 2*time.Second, nil)
		time.Sleep(time.Minute)
		if n := w.issued(); n != 3 {
			t.Errorf("%d SVIDs at the end", n)
		}
		if id, _ := w.Current(); !bytes.Equal(id.Leaf().AuthorityKeyId, next.root.SubjectKeyId) {
			t.Error("it has one of the old issuer still")
		}
	})
}

// TestD6ReissueDoesNotGoRound checks that the agent backs off when it is asked to replace an SVID but keeps getting one
// from the same issuer. A request that names a different issuer is not delayed.
func TestD6ReissueDoesNotGoRound(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority("old")
		next := newAuthority("next")
		w := startManaged(t, old)
		issuers := [][]byte{old.root.SubjectKeyId}
		for range 600 { // Sync repeats the request whenever the SVID changes
			w.Reissue(issuers, 2*time.Second, nil)
			time.Sleep(time.Second)
		}
		if n := w.issued(); n < 3 || n > 20 {
			t.Errorf("%d SVIDs in ten minutes", n)
		}
		w.set(next, bundleOf(2, old, next), nil)
		w.Renew(0)
		time.Sleep(time.Second)
		n := w.issued()
		w.Reissue([][]byte{next.root.SubjectKeyId}, 2*time.Second, nil)
		time.Sleep(2 * time.Second)
		if w.issued() != n+1 {
			t.Errorf("%d SVIDs within the time of an issuer that is named for the first time", w.issued()-n)
		}
	})
}

// TestD1WhatIsReported checks that the agent reports the lowest bundle generation among itself and its consumers, and
// every issuer whose SVIDs they may still present.
func TestD1WhatIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := must(consumers.Open(consumers.Config{File: filepath.Join(t.TempDir(), "consumers")}))
		defer table.Close()
		own := newAuthority("own")
		other := newAuthority("other")
		w := startManaged(t, own)
		w.config.Table = table
		s, changed := w.Consumers()
		id, _ := w.Current()
		if !bytes.Equal(s.GetAgent(), table.ID()) || s.GetGeneration() != 1 || s.GetConsumers() != 0 || len(s.GetHeld()) != 1 || !s.GetUntil().AsTime().Equal(id.NotAfter()) {
			t.Errorf("an agent without consumers says %v", s)
		}
		end := id.NotAfter().Add(time.Hour)
		stream := table.Join(consumers.Process{UID: 1, PID: 2, Start: 3}, "", "sds_delta")
		if err := stream.Hand(t.Context(), []consumers.SVID{{Name: "default", Version: "v", Issuer: other.root.SubjectKeyId, Serial: "1", NotAfter: end}}); err != nil {
			t.Fatal(err)
		}
		<-changed
		s, changed = w.Consumers()
		if s.GetGeneration() != 0 || s.GetConsumers() != 1 || len(s.GetHeld()) != 2 || !s.GetUntil().AsTime().Equal(end) || len(s.GetDetails()) != 1 ||
			!strings.Contains(s.GetDetails()[0].GetWhy(), "no validation context") {
			t.Errorf("with one that trusts nobody knows what it says %v", s)
		}
		stream.See(consumers.Observed{SVIDs: map[string]string{"default": "v"}, Contexts: map[string]uint64{"ROOTCA": 1}})
		<-changed
		if s, _ = w.Consumers(); s.GetGeneration() != 1 || s.GetDetails()[0].GetWhy() != "" {
			t.Errorf("with one that has acknowledged it says %v", s)
		}
		for _, c := range Evidence(func() []*IdentityManager { return []*IdentityManager{w.IdentityManager} }) {
			if c == nil {
				t.Error("no collector")
			}
		}
	})
}

func TestAnEarlyRenewalLogsTheIssuerAsStatusNamesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority("old")
		w := startManaged(t, old)
		var log bytes.Buffer
		synctest.Wait()
		w.logger = slog.New(slog.NewTextHandler(&log, nil))
		w.Reissue([][]byte{old.root.SubjectKeyId}, time.Second, nil)
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := "issuer=" + pki.ID(old.root) + " "; !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %q: %s", want, &log)
		}
	})
}
