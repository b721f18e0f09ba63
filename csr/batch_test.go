package csr_test

import (
	"context"
	"crypto"
	"crypto/x509"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/sync/hub"
)

// externalKey is an issuer's key outside the process, which calls before for each signature.
type externalKey struct {
	key    crypto.Signer
	before func()
}

func (k externalKey) Public() crypto.PublicKey { return k.key.Public() }

func (k externalKey) Sign(r io.Reader, digest []byte, o crypto.SignerOpts) ([]byte, error) {
	k.before()
	return k.key.Sign(r, digest, o)
}

func (w *endpoint) useExternalKey(log *audit.Log, before func()) {
	w.issuer.Store(must(ca.NewIssuer(ca.IssuerConfig{
		Domain: td, Key: externalKey{w.made.IssuerKey, before}, Chain: []*x509.Certificate{w.made.Issuer},
		Bundle: w.issuer.Load().Bundle(), LogID: ca.MinLogID + 1, Log: log,
	})))
}

// renewals returns n requests that replace SVIDs with a day left.
func renewals(n int) []*chanceryv1.CertificateRequest {
	r := askNative("")
	r.ReplacesUntil = timestamppb.New(time.Now().Add(24 * time.Hour))
	return slices.Repeat([]*chanceryv1.CertificateRequest{r}, n)
}

// reasons returns the reason of each result, or "" for a certificate.
func reasons(resp *chanceryv1.IssueResponse) (all []string) {
	for _, r := range resp.GetResults() {
		all = append(all, r.GetRefusal().GetReason())
	}
	return all
}

func oneSlot(_ *endpoint, c *csr.Config) { c.Admission.MaxInFlight = 1 }

func TestInvariant10ABatchIsSyncedOnceBeforeItsFirstSignature(t *testing.T) {
	const n = 100
	w := newEndpoint(t, oneSlot)
	log := must(audit.Open(t.TempDir() + "/audit.jsonl"))
	defer log.Close()
	var commits, intents atomic.Int32
	log.Mirror(func(records []audit.Record) error {
		if records[0].Event == audit.Intent {
			commits.Add(1)
			intents.Add(int32(len(records)))
		}
		return nil
	})
	w.useExternalKey(log, func() {
		c := commits.Load()
		i := intents.Load()
		if c != 1 || i != n {
			t.Errorf("signing after %d commits of %d intents", c, i)
		}
	})
	if got := reasons(must(w.native(bearer(token(claims{})), renewals(n)...))); !slices.Equal(got, make([]string, n)) {
		t.Errorf("got %q", got)
	}
}

func TestAnExternalKeySignsABatchConcurrently(t *testing.T) {
	w := newEndpoint(t)
	var together sync.WaitGroup
	together.Add(8)
	w.useExternalKey(w.made.Log, func() { together.Done(); together.Wait() })
	if got := reasons(must(w.native(bearer(token(claims{})), renewals(8)...))); !slices.Equal(got, make([]string, 8)) {
		t.Errorf("got %q", got)
	}
}

func TestD16RevokedAfterTheIntentsOfItsBatch(t *testing.T) {
	var r revoking
	w := newEndpoint(t, oneSlot, r.in)
	w.useExternalKey(w.made.Log, func() { r.set.Store(revocation.NewSet([]string{webURI}, nil, true)) })
	got := reasons(must(w.native(bearer(token(claims{})), renewals(3)...)))
	if want := []string{"", csr.ReasonRevoked, csr.ReasonRevoked}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if failed := w.records(audit.Failed); len(failed) != 2 || failed[0].Reason != csr.ReasonRevoked {
		t.Errorf("the unsigned intents are closed by %+v", failed)
	}
}

func TestD19ANewPodOvertakesABatchThatHoldsTheOnlySlot(t *testing.T) {
	w := newEndpoint(t, oneSlot, func(_ *endpoint, c *csr.Config) { c.Admission.MaxWait = time.Minute })
	var started atomic.Bool
	var pod sync.WaitGroup
	w.useExternalKey(w.made.Log, func() {
		if started.Swap(true) {
			return
		}
		pod.Go(func() { w.expect(t, bearer(token(claims{account: "db"})), dbURI, "") })
		for w.service.Waiting() == 0 {
			time.Sleep(time.Millisecond)
		}
	})
	must(w.native(bearer(token(claims{})), renewals(3)...))
	pod.Wait()
	var order []string
	for _, r := range w.records(audit.Issued) {
		if r.SPIFFEID == webURI || r.SPIFFEID == dbURI {
			order = append(order, r.SPIFFEID)
		}
	}
	if len(order) < 4 || order[0] != webURI || order[1] != dbURI {
		t.Errorf("signed in the order %q", order)
	}
}

// With a retry hint, an agent pauses for a fiftieth of its SVID's remaining lifetime. Without one, it pauses
// for half a second.
func TestABusyAnswerToAReissueHasNoHintAndSparesNewPods(t *testing.T) {
	hub := hub.New(hub.Config{})
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) {
		c.Agents = hub
		c.Admission.Global = admission.Rate{PerSecond: 1e-3, Burst: 4}
	})
	agent := bearer(token(claims{}))
	ctx, cancel := context.WithCancel(w.context(agent))
	defer cancel()
	stream := must(chanceryv1.NewIssuanceClient(w.dial(nil)).Sync(ctx))
	if err := stream.Send(&chanceryv1.SyncRequest{Release: "devel"}); err != nil {
		t.Fatal(err)
	}
	if err := hub.Publish(&chanceryv1.SyncUpdate{Reissue: &chanceryv1.Reissue{Issuers: [][]byte{{1}}}}); err != nil {
		t.Fatal(err)
	}
	for must(stream.Recv()).GetReissue() == nil {
	}
	resp := must(w.native(agent, renewals(3)...))
	if got := reasons(resp); !slices.Equal(got, []string{"", "", csr.ReasonBusy}) ||
		resp.GetResults()[2].GetRefusal().GetRetryAfter() != nil {
		t.Errorf("the re-issue got %v", resp.GetResults())
	}
	resp = must(w.native(bearer(token(claims{account: "db"})), askNative(""), askNative(""), askNative("")))
	if got := reasons(resp); !slices.Equal(got, []string{"", "", csr.ReasonBusy}) ||
		resp.GetResults()[2].GetRefusal().GetRetryAfter() == nil {
		t.Errorf("the new pods got %v", resp.GetResults())
	}
}

func TestABatchBeginsNoFurtherRequestAfterItsCallerHasLeft(t *testing.T) {
	w := newIdleEndpoint(t, oneSlot)
	ctx, cancel := context.WithCancel(incoming(t, bearer(token(claims{}))))
	defer cancel()
	w.useExternalKey(w.made.Log, cancel)
	response := must(w.service.Issue(ctx, &chanceryv1.IssueRequest{Requests: renewals(2)}))
	if got, want := reasons(response.(*chanceryv1.IssueResponse)), []string{"", csr.ReasonBusy}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
