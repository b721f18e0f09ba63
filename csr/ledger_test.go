package csr_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/wait"
)

// knows returns a ledger, the replica status store that it writes to (backed by SQLite), and an option that makes a
// endpoint use the ledger.
func knows(t *testing.T) (*evidence.Ledger, *statusrecord.Store, func(*endpoint, *csr.Config)) {
	t.Helper()
	b := catest.New(t).StatusRecords("a")
	b.Own(func(n *statusrecord.Record) { n.LogID = ca.MinLogID + 1 })
	l := evidence.New(evidence.Config{StatusRecords: b, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = b.Run(ctx) })
	wg.Go(func() { _ = l.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return l, b, func(_ *endpoint, c *csr.Config) { c.Agents = hub.New(hub.Config{Ledger: l}) }
}

// TestD3EveryAnswerCounts checks that the ledger records each successful issuance on either API with its generation and
// issuer, and no refusal. Each pod is one consumer, and so is each identity that a node agent requests.
func TestD3EveryAnswerCounts(t *testing.T) {
	l, b, in := knows(t)
	w := newEndpoint(t, withPods, in)
	known := func(want int) {
		t.Helper()
		if _, n := l.Goal(); n != want {
			t.Errorf("%d consumers are known, want %d", n, want)
		}
	}
	web := bearer(token(claims{uid: "uid-web"}))
	for range 2 {
		must(w.istio(web, ask("")))
	}
	known(1)
	must(w.native(web, askNative(""))) // the same pod on the native API
	must(w.istio(shows(w.svid(webURI, freshPod("uid-web"))), ask("")))
	known(1)
	must(w.istio(bearer(ztunnel()), ask(webURI)))
	must(w.istio(bearer(ztunnel()), ask("")))
	known(3)
	if _, err := w.istio(web, ask(dbURI)); err == nil {
		t.Fatal("web got db's")
	}
	known(3)
	agent := []byte("sixteen bytes ID")
	two := &chanceryv1.IssueRequest{Agent: agent, Requests: []*chanceryv1.CertificateRequest{askNative(""), askNative(webURI)}}
	client := chanceryv1.NewIssuanceClient(w.dial(nil))
	must(client.Issue(w.context(bearer(ztunnel())), two))
	known(4)
	two.Agent = agent[1:]
	if _, err := client.Issue(w.context(bearer(ztunnel())), two); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "15 bytes") {
		t.Errorf("a short ID: %v", err)
	}
	expect := func(version uint64, goal document.Goal, behind int, words string) {
		t.Helper()
		if err := l.Acknowledge(t.Context(), version, version, goal); err != nil {
			t.Fatal(err)
		}
		n := b.Mine()
		if len(n.Evidence.Behind) != behind || n.Acknowledged != version {
			t.Errorf("version %d: %d are behind, want %d", n.Acknowledged, len(n.Evidence.Behind), behind)
		}
		for _, x := range n.Evidence.Sample {
			words = strings.ReplaceAll(words, x.Name, "")
		}
		if words != "" {
			t.Errorf("not named: %q of %+v", words, n.Evidence.Sample)
		}
	}
	expect(5, document.Goal{Generation: 1}, 0, "")
	expect(6, document.Goal{Generation: 2}, 4,
		"agent spiffe://cluster.local/ns/istio-system/sa/ztunnel in pod istio-system/ztunnel-0 on Kubernetes/node-1")
	expect(7, document.Goal{Leave: []string{w.issuer.Load().SKI()}}, 4, "")
	expect(8, document.Goal{Leave: []string{"00"}}, 0, "")

	// The ledger uses the state that the agent reports. A malformed report closes the stream.
	s := must(client.Sync(w.context(bearer(ztunnel()))))
	say := func(m *chanceryv1.ConsumersState) {
		t.Helper()
		if err := s.Send(&chanceryv1.SyncRequest{Release: "devel", Consumers: m}); err != nil {
			t.Fatal(err)
		}
	}
	say(&chanceryv1.ConsumersState{Agent: agent, Generation: 2, Until: timestamppb.New(time.Now().Add(time.Hour))})
	for deadline := time.Now().Add(wait.Limit); len(b.Mine().Evidence.Behind) != 3 || b.Mine().Acknowledged < 9; time.Sleep(5 * time.Millisecond) {
		if err := l.Acknowledge(t.Context(), 9, 9, document.Goal{Generation: 2}); err != nil || time.Now().After(deadline) {
			t.Fatalf("what the agent says is not taken: %v, %+v", err, b.Mine())
		}
	}
	say(&chanceryv1.ConsumersState{Agent: agent[1:]})
	if _, err := s.Recv(); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "consumers: agent ID is 15 bytes") {
		t.Errorf("a short ID in a stream: %v", err)
	}
}

// TestRevokedIdentityHoldsNoRotation checks that a revoked identity does not count as a lagging consumer, and counts
// again once it is restored.
func TestRevokedIdentityHoldsNoRotation(t *testing.T) {
	l, b, in := knows(t)
	var revoked atomic.Pointer[revocation.Set]
	w := newEndpoint(t, withPods, in, func(_ *endpoint, c *csr.Config) { distributor(c).OnRevoked = revoked.Load })
	must(w.istio(bearer(token(claims{uid: "uid-web"})), ask("")))
	for version, c := range []struct {
		ids    []string
		behind int
	}{{[]string{dbURI}, 1}, {[]string{webURI}, 0}, {nil, 1}} {
		revoked.Store(revocation.NewSet(c.ids, nil, true))
		err := l.Acknowledge(t.Context(), uint64(version+1), 1, document.Goal{Generation: 2})
		if got := b.Mine().Evidence.Behind; err != nil || len(got) != c.behind {
			t.Errorf("with %q revoked, %d are behind: %v", c.ids, len(got), err)
		}
	}
}

// TestD2NothingIsSignedAfterTheLastStatusRecord checks that a server refuses to sign after it has written its final
// status record, whose maximum NotAfter is at most one default TTL away.
func TestD2NothingIsSignedAfterTheLastStatusRecord(t *testing.T) {
	b := catest.New(t).StatusRecords("a")
	l := evidence.New(evidence.Config{StatusRecords: b, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL})
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Agents = hub.New(hub.Config{Ledger: l}) })
	ctx, cancel := context.WithCancel(t.Context())
	b.Own(func(n *statusrecord.Record) { n.LogID = ca.MinLogID + 1 })
	done := make(chan error)
	go func() { done <- b.Run(ctx) }()
	must(w.istio(bearer(token(claims{})), ask("")))
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	_, err := w.istio(bearer(token(claims{})), ask(""))
	if _, reason, _ := refusal(err); reason != csr.ReasonNotReady {
		t.Errorf("after the last note: %v", err)
	}
	if ahead := b.All()[0].Evidence.MaxNotAfter; ahead.After(time.Now().Add(ca.DefaultTTL + time.Second)) {
		t.Errorf("announced is %s", ahead)
	}
}

// TestD2NoLongLifetimeUntilItIsAnnounced checks that a server that cannot reach its store keeps signing, but caps
// lifetimes at the default TTL that it has announced. If it is declared dead, the other replicas wait only that long.
func TestD2NoLongLifetimeUntilItIsAnnounced(t *testing.T) {
	shared := catest.New(t)
	b := shared.StatusRecords("a")
	l := evidence.New(evidence.Config{StatusRecords: b, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL})
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Agents = hub.New(hub.Config{Ledger: l}) })
	b.Own(func(n *statusrecord.Record) { n.LogID = ca.MinLogID + 1 })
	if err := b.Write(t.Context()); err != nil {
		t.Fatal(err)
	}
	shared.SQLite.Close()
	for range 2 { // the second call does not wait for the store
		q := ask("")
		q.ValidityDuration = int64(ca.DefaultMaxTTL / time.Second)
		cert := leafOf(t, must(w.istio(bearer(token(claims{})), q)).GetCertChain(), webURI)
		if left := time.Until(cert.NotAfter); left > ca.DefaultTTL || left < ca.DefaultTTL-time.Minute {
			t.Errorf("it lives for %s", left)
		}
	}
}
