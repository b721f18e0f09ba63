package evidence_test

import (
	"crypto/x509"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// An agent that was issued a certificate lags until it reports or the certificate expires. So do disconnected ones.
// One that expires while lagging is logged.
func TestD1SilenceIsNoAcknowledgement(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		given := r.openAgent(1)
		old := r.openAgent(2)
		gone := r.openAgent(3)
		for i := 1; i <= 3; i++ {
			r.Recorder.ToAgent(identityOf(i), agentID(i), leaf(oldIssuer, 1, time.Hour))
		}
		r.report(old, reportOf(testAgent{number: 2, generation: 1}, oldIssuer))
		r.report(gone, reportOf(testAgent{number: 3, generation: 1}, oldIssuer))
		r.report(r.openAgent(4), nil) // records nothing
		gone.Close()
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		e := r.expect("at first", consumerCounts{behind: 3, settled: 0})
		for who, why := range map[string]string{
			identityOf(1): "it was issued a certificate", identityOf(2): "has not acknowledged bundle generation 2",
			identityOf(3): "disconnected since",
		} {
			if !named(e, who, why) {
				t.Errorf("nobody says of %s that %s: %+v", who, why, e.Sample)
			}
		}
		here := 0
		for _, b := range e.Behind {
			if b.Here {
				here++
			}
		}
		if here != 1 || e.Total != 3 {
			t.Errorf("%d of %d are here and say so", here, e.Total)
		}
		m := reportOf(testAgent{number: 2, generation: 1}, oldIssuer)
		m.Lagging = []*chanceryv1.LaggingConsumer{{Name: "envoy 17", Generation: 1, Why: "Failed to load trusted CA certificates"}}
		r.report(old, m)
		if sleep(12 * time.Second); !named(r.stored(), identityOf(2), "envoy 17: Failed to load trusted CA certificates") {
			t.Errorf("a proxy's own words are lost: %+v", r.stored().Sample)
		}
		r.report(given, reportOf(testAgent{number: 1, generation: 2}, oldIssuer))
		r.report(old, reportOf(testAgent{number: 2, generation: 3}, oldIssuer))
		sleep(12 * time.Second)
		r.expect("two have it", consumerCounts{behind: 1, settled: 0})
		sleep(time.Hour)
		e = r.expect("the one that is gone has no certificate any more", consumerCounts{behind: 0, settled: 0})
		if r.logs.count("no longer waiting for an agent") != 1 || r.logs.count(identityOf(3)) != 1 {
			t.Errorf("left is %+v; logged was %q", e.Sample, r.logs.all)
		}
	})
}

// A response counts once the client calls again, or its certificate expires. A call that comes too soon may be a retry
// after a lost response. Each identity that a node agent requests counts separately.
func TestD3ClientsCountByTheirNextCall(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		for i := 1; i <= 3; i++ {
			r.Recorder.ToClient(pod(i), leaf(oldIssuer, 1, time.Hour))
		}
		node := evidence.Client{Cluster: "east", Pod: []byte("ztunnel"), Identity: identityOf(7), Caller: identityOf(0), Location: "east/n1"}
		r.Recorder.ToClient(node, leaf(oldIssuer, 1, time.Hour))
		node.Identity = identityOf(8)
		r.Recorder.ToClient(node, leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		e := r.expect("at first", consumerCounts{behind: 5, settled: 0})
		if !named(e, identityOf(8)+" for "+identityOf(0)+" on east/n1", "has not called again since 2000-01-01T00:00:02Z; its certificate expires at 2000-01-01T01:00:02Z") {
			t.Errorf("it says %+v", e.Sample)
		}
		r.Recorder.ToClient(pod(9), leaf(oldIssuer, 2, time.Hour)) // a new client has this response or no certificate at all
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 2, time.Hour))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour))
		sleep(time.Minute)
		r.expect("two have called once", consumerCounts{behind: 5, settled: 0})
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 2, time.Hour)) // too soon: the response may have been lost
		sleep(30 * time.Minute)
		r.expect("one has called again at once", consumerCounts{behind: 5, settled: 0})
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 2, time.Hour))
		r.Recorder.ToClient(pod(2), leaf(oldIssuer, 2, time.Hour))
		sleep(12 * time.Second)
		r.expect("two have called again", consumerCounts{behind: 3, settled: 0})
		sleep(30 * time.Minute)
		// The new client's certificate has expired too.
		if e := r.expect("the others' certificates have expired", consumerCounts{behind: 0, settled: 0}); e.Total != 2 {
			t.Errorf("%d are known", e.Total)
		}
	})
}

// A client holds an old leaf until the call after its replacement, or until it presents the replacement, however soon.
// Callers without a pod are distinguished by the certificate that they present.
func TestD3LeavesAreReplacedByTheirSuccessor(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		vm := func(shown string) evidence.Client {
			return evidence.Client{Cluster: "vms", Identity: identityOf(5), Caller: identityOf(5), Shown: shown}
		}
		mtls := pod(2)
		first := leaf(oldIssuer, 1, time.Hour)
		second := leaf(oldIssuer, 1, time.Hour)
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 1, time.Hour))
		r.Recorder.ToClient(mtls, leaf(oldIssuer, 1, time.Hour))
		r.Recorder.ToClient(vm(""), first)
		r.Recorder.ToClient(vm(""), second) // another machine with the same name
		r.acknowledge(5, leaveOldIssuer)
		sleep(2 * time.Second)
		r.expect("at first", consumerCounts{behind: 4, settled: 0})
		next := leaf(newIssuer, 1, time.Hour)
		own := leaf(newIssuer, 1, time.Hour)
		r.Recorder.ToClient(pod(1), leaf(newIssuer, 1, time.Hour))
		r.Recorder.ToClient(mtls, next)
		r.Recorder.ToClient(vm(first.Serial), own)
		sleep(12 * time.Second)
		r.expect("three have been answered", consumerCounts{behind: 4, settled: 0})
		mtls.Shown = next.Serial
		r.Recorder.ToClient(mtls, leaf(newIssuer, 1, time.Hour))
		r.Recorder.ToClient(vm(own.Serial), leaf(newIssuer, 1, time.Hour))
		sleep(12 * time.Second)
		r.expect("two have shown it", consumerCounts{behind: 2, settled: 0})
		sleep(20 * time.Minute)
		r.Recorder.ToClient(pod(1), leaf(newIssuer, 1, time.Hour))
		sleep(12 * time.Second)
		e := r.expect("and one has come again", consumerCounts{behind: 1, settled: 0})
		if !e.Behind[0].Until.Equal(second.NotAfter.UTC()) {
			t.Errorf("the other machine counts until %s, and its certificate expires at %s", e.Behind[0].Until, second.NotAfter)
		}
	})
}

// A certificate issued to an agent counts until a report covers it, and the ledger requests that report. Calls in
// progress and the server's own certificate count too.
func TestLeaveGoalOfAgents(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		var own atomic.Value
		own.Store(oldIssuer)
		r := w.start("a", func(c *evidence.Config) {
			c.Own = ownCertificate{&own}
		})
		s := r.openAgent(1)
		r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		r.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
		r.report(s, reportOf(testAgent{number: 1, generation: 1}, newIssuer)) // may have been sent before the response arrived
		call := r.InFlight.Calls(oldIssuer, 2)
		evidence.Enter(r.InFlight, func() (int, *evidence.Calls) { return 0, call })
		r.acknowledge(5, leaveOldIssuer)
		sleep(2 * time.Second)
		e := r.expect("at first", consumerCounts{behind: 3, settled: 0})
		if !named(e, "replica a, certificates that are being signed", oldIssuer) || !named(e, "replica a, its own certificate", oldIssuer) {
			t.Errorf("it says %+v", e.Sample)
		}
		call.Leave()
		own.Store(newIssuer)
		sleep(24 * time.Second) // the call is listed for two more seconds; a scan and a write can each take ten
		r.expect("nothing is under way", consumerCounts{behind: 1, settled: 0})
		if r.asked.Load() == 0 || r.asked.Load() > 3 {
			t.Errorf("it was asked %d times", r.asked.Load())
		}
		r.report(s, reportOf(testAgent{number: 1, generation: 1}, newIssuer))
		sleep(12 * time.Second)
		r.expect("it has said so again", consumerCounts{behind: 0, settled: 0})
		r.report(s, reportOf(testAgent{number: 1, generation: 1}, oldIssuer, newIssuer))
		sleep(12 * time.Second)
		if e := r.expect("it still has one", consumerCounts{behind: 1, settled: 0}); !named(e, identityOf(1), "has not replaced its certificates") {
			t.Errorf("the sample is %+v", e.Sample)
		}
	})
}

// A superseded stream stops counting when it closes. Two agents with a copied table both count, each by its own report.
func TestTwoWithOneTable(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		before := r.openAgent(1)
		r.report(before, reportOf(testAgent{number: 1, generation: 1}))
		r.acknowledge(5, trustNewBundle)
		sleep(time.Millisecond)
		after := r.openAgent(1)
		r.report(after, reportOf(testAgent{number: 1, generation: 2}))
		sleep(2 * time.Second)
		r.expect("the connection may live", consumerCounts{behind: 1, settled: 0})
		before.Close()
		sleep(12 * time.Second)
		r.expect("it was the old connection", consumerCounts{behind: 0, settled: 0})
		sleep(time.Millisecond)
		copied := r.openAgent(1)
		r.report(copied, reportOf(testAgent{number: 1, generation: 1}))
		r.report(after, reportOf(testAgent{number: 1, generation: 2}))
		copied.Close()
		r.report(after, reportOf(testAgent{number: 1, generation: 2}))
		sleep(12 * time.Second)
		r.expect("the copy is gone, and what it served is not", consumerCounts{behind: 1, settled: 0})
		if r.logs.count("two agents share one consumer table") != 1 {
			t.Errorf("logged was %q", r.logs.all)
		}
		sleep(time.Hour)
		r.expect("it has ended", consumerCounts{behind: 0, settled: 0})
		var many []*evidence.Stream
		var err error
		for range 20 {
			s := r.openAgent(1)
			if err = s.Report(reportOf(testAgent{number: 1, generation: 2})); err != nil {
				break
			}
			many = append(many, s)
		}
		if err == nil || len(many) > 10 || !strings.Contains(err.Error(), "its own consumer table") {
			t.Errorf("%d streams are one agent: %v", len(many), err)
		}
		stranger := r.Recorder.Open(identityOf(2), "") // the same agent ID under another identity
		r.report(stranger, reportOf(testAgent{number: 1, generation: 0}))
		sleep(12 * time.Second)
		e := r.expect("another identity is a separate consumer", consumerCounts{behind: 1, settled: 0})
		if !named(e, identityOf(2), "has not acknowledged bundle generation 2") {
			t.Errorf("it says %+v", e.Sample)
		}
	})
}

// Consumers beyond the limit are waited for anonymously, until their certificates expire.
func TestD2ConsumersBeyondTheBound(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		r.SetLimit(40_000)
		last := time.Time{}
		for i := range 40_100 {
			x := leaf(oldIssuer, 1, time.Minute+time.Duration(i)*time.Millisecond)
			r.Recorder.ToClient(pod(i), x)
			last = x.NotAfter
		}
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		e := r.expect("at first", consumerCounts{behind: statusrecord.MaxBehind, settled: 0})
		if !e.Lost.Equal(last.UTC()) || e.Total != 40_000 || len(e.Sample) != statusrecord.MaxSample {
			t.Errorf("lost until %s, want %s; %d known, %d named", e.Lost, last, e.Total, len(e.Sample))
		}
		sleep(2 * time.Minute)
		if e = r.expect("all have ended", consumerCounts{behind: 0, settled: 0}); !e.Lost.IsZero() || e.Total != 0 {
			t.Errorf("lost until %s, %d known", e.Lost, e.Total)
		}
	})
}

// The error for an invalid report names the field.
func TestInvalidAgentReportsAreRejected(t *testing.T) {
	now := time.Now()
	many := func(n int) []*chanceryv1.HeldIssuer {
		out := make([]*chanceryv1.HeldIssuer, n)
		for i := range out {
			out[i] = &chanceryv1.HeldIssuer{Issuer: []byte{1}, Until: timestamppb.New(now)}
		}
		return out
	}
	for name, c := range map[string]struct {
		change func(*chanceryv1.ConsumersState)
		want   string
	}{
		"no ID":        {func(m *chanceryv1.ConsumersState) { m.Agent = nil }, "ID is 0 bytes"},
		"long ID":      {func(m *chanceryv1.ConsumersState) { m.Agent = make([]byte, 17) }, "ID is 17 bytes"},
		"for ever":     {func(m *chanceryv1.ConsumersState) { m.Until = timestamppb.New(now.AddDate(1, 0, 0)) }, "no SVID from this server expires"},
		"no time":      {func(m *chanceryv1.ConsumersState) { m.Until = &timestamppb.Timestamp{Nanos: -1} }, "no SVID from this server expires"},
		"many issuers": {func(m *chanceryv1.ConsumersState) { m.Held = many(33) }, "33 issuers"},
		"no issuer":    {func(m *chanceryv1.ConsumersState) { m.Held = many(1); m.Held[0].Issuer = nil }, "0 bytes"},
		"long issuer":  {func(m *chanceryv1.ConsumersState) { m.Held = many(1); m.Held[0].Issuer = make([]byte, 65) }, "65 bytes"},
		"issuer's end": {func(m *chanceryv1.ConsumersState) { m.Held = many(1); m.Held[0].Until = nil }, "issuer 01"},
		"issuer for ever": {func(m *chanceryv1.ConsumersState) {
			m.Held = many(1)
			m.Held[0].Until = timestamppb.New(now.AddDate(1, 0, 0))
		}, "issuer 01"},
		"many lag": {func(m *chanceryv1.ConsumersState) { m.Lagging = make([]*chanceryv1.LaggingConsumer, 6) }, "6 lagging consumers"},
		"long name": {func(m *chanceryv1.ConsumersState) {
			m.Lagging = []*chanceryv1.LaggingConsumer{{Name: strings.Repeat("x", 201)}}
		}, "201 bytes and a reason of 0"},
		"long words": {func(m *chanceryv1.ConsumersState) {
			m.Lagging = []*chanceryv1.LaggingConsumer{{Why: strings.Repeat("x", 301)}}
		}, "0 bytes and a reason of 301"},
	} {
		m := reportOf(testAgent{number: 1, generation: 1}, oldIssuer)
		if err := evidence.Check(m, now); err != nil {
			t.Fatal(err)
		}
		c.change(m)
		if err := evidence.Check(m, now); err == nil || !strings.Contains(err.Error(), c.want) || !strings.HasPrefix(err.Error(), "consumers: ") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if evidence.Check(nil, now) != nil {
		t.Error("an agent without a table is refused")
	}
}

// TestTwentyThousandConsumers bounds the memory per agent, and logs the duration of a scan.
func TestTwentyThousandConsumers(t *testing.T) {
	inUse := func() int64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const n = 20_000
	before := inUse()
	b := catest.New(t, func(c *authority.Config) { c.Logger = slog.New(slog.DiscardHandler) }).StatusRecords("a")
	l := evidence.New(evidence.Config{StatusRecords: b})
	streams := make([]*evidence.Stream, 0, n)
	for i := range n {
		s := l.Recorder.Open(identityOf(i), "192.0.2.1:1")
		if err := s.Report(reportOf(testAgent{number: i, generation: 1}, oldIssuer)); err != nil {
			t.Fatal(err)
		}
		l.Recorder.ToAgent(identityOf(i), agentID(i), leaf(oldIssuer, 1, time.Hour))
		streams = append(streams, s)
	}
	each := (inUse() - before) / n
	t.Logf("%d bytes an agent", each)
	if each > 1000 {
		t.Errorf("an agent takes %d bytes", each)
	}
	for i, goal := range []document.Goal{trustNewBundle, leaveOldIssuer} {
		begun := time.Now()
		if err := l.Acknowledge(t.Context(), uint64(i+1), uint64(i+1), goal); err != nil {
			t.Fatal(err)
		}
		t.Logf("%d are behind %+v; found in %s", len(b.Mine().Evidence.Behind), goal, time.Since(begun))
		if len(b.Mine().Evidence.Behind) != n {
			t.Errorf("%d are behind", len(b.Mine().Evidence.Behind))
		}
	}
	runtime.KeepAlive(streams)
}

// A call that began with an older bundle may finish long after the replica has acknowledged the new one. Its client
// then has old roots, so the call itself must count. A call with the new bundle does not.
func TestCallsInProgressWithAnOlderBundleCount(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a")
		before := evidence.Enter(r.InFlight, func() (*evidence.Calls, *evidence.Calls) { c := r.InFlight.Calls(oldIssuer, 1); return c, c })
		now := evidence.Enter(r.InFlight, func() (*evidence.Calls, *evidence.Calls) { c := r.InFlight.Calls(oldIssuer, 2); return c, c })
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		if e := r.expect("an answer with the old roots is under way", consumerCounts{behind: 1, settled: 0}); !named(e, "being signed", "generation 1") {
			t.Errorf("it says %+v", e.Sample)
		}
		r.Recorder.ToClient(pod(1), leaf(oldIssuer, 1, time.Hour))
		before.Leave()
		sleep(12 * time.Second)
		if e := r.expect("it was issued", consumerCounts{behind: 1, settled: 0}); !named(e, identityOf(1), "has not called") {
			t.Errorf("it says %+v", e.Sample)
		}
		now.Leave()
	})
}

// A client that requests an identity by name in both domains of a migration may use both certificates, so the old one
// counts until it expires. A client whose domain the server chooses holds one at a time.
func TestD3TwoNamesOfOneIdentity(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		r := w.start("a", func(c *evidence.Config) { c.Lineage = td })
		for i, exact := range []bool{false, true} {
			c := pod(i + 1)
			c.Exact = exact
			moved := c
			moved.Identity = strings.Replace(c.Identity, "cluster.local", "new.example", 1)
			r.Recorder.ToClient(c, leaf(oldIssuer, 1, 4*time.Hour))
			for range 3 {
				r.Recorder.ToClient(moved, leaf(newIssuer, 1, time.Hour))
				sleep(20 * time.Minute)
			}
		}
		r.acknowledge(5, leaveOldIssuer)
		sleep(12 * time.Second)
		r.expect("the old name's certificate is valid still", consumerCounts{behind: 1, settled: 0})
		sleep(4 * time.Hour)
		r.expect("it has ended", consumerCounts{behind: 0, settled: 0})
	})
}

// ownCertificate is from the issuer whose ID it holds, and is valid for another hour.
type ownCertificate struct{ issuer *atomic.Value }

func (c ownCertificate) Leaf() *x509.Certificate {
	return &x509.Certificate{AuthorityKeyId: unhex(c.issuer.Load().(string)), NotAfter: time.Now().Add(time.Hour)}
}
