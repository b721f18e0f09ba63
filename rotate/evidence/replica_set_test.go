package evidence_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = catest.Domain

// The IDs of the old and the new issuer.
const (
	oldIssuer = "1111111111111111111111111111111111111111"
	newIssuer = "2222222222222222222222222222222222222222"
)

var (
	trustNewBundle = document.Goal{Generation: 2}
	leaveOldIssuer = document.Goal{Leave: []string{oldIssuer}}
)

// countingStore is a real store that counts its calls, and can be made unreachable.
type countingStore struct {
	*store.SQLite
	down        atomic.Bool
	puts, reads atomic.Int64
	maxRecord   int // in bytes; 0 for the default
}

func (s *countingStore) StatusRecordLimit() int { return cmp.Or(s.maxRecord, store.MaxStatusRecord) }

func (s *countingStore) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	s.puts.Add(1)
	if s.down.Load() {
		return errors.New("the store is unreachable")
	}
	return s.SQLite.PutStatusRecord(ctx, replica, data)
}

func (s *countingStore) StatusRecords(ctx context.Context) (map[string][]byte, error) {
	s.reads.Add(1)
	if s.down.Load() {
		return nil, errors.New("the store is unreachable")
	}
	return s.SQLite.StatusRecords(ctx)
}

// logRecorder keeps a ledger's log messages.
type logRecorder struct {
	slog.Handler
	mu  sync.Mutex
	all []string
}

func (w *logRecorder) Enabled(context.Context, slog.Level) bool { return true }

func (w *logRecorder) Handle(_ context.Context, r slog.Record) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	line := r.Message
	r.Attrs(func(a slog.Attr) bool { line += fmt.Sprintf(" %s=%v", a.Key, a.Value); return true })
	w.all = append(w.all, line)
	return nil
}

func (w *logRecorder) count(part string) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range w.all {
		if strings.Contains(l, part) {
			n++
		}
	}
	return n
}

// replicaSet is a store with its replicas.
type replicaSet struct {
	t      *testing.T
	ca     *catest.CA
	store  *countingStore
	sealer *keys.Sealer
	wg     sync.WaitGroup
	stops  []func()
}

// withReplicas runs a test with a new store and a fake clock.
func withReplicas(t *testing.T, f func(w *replicaSet)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &replicaSet{t: t, ca: catest.New(t)}
		w.sealer = w.ca.Sealer
		w.store = &countingStore{SQLite: w.ca.SQLite}
		w.ca.Store = w.store
		defer func() {
			for _, stop := range w.stops {
				stop()
			}
			w.wg.Wait()
		}()
		f(w)
	})
}

// replica is a ledger with its status record.
type replica struct {
	*evidence.Ledger
	t             *testing.T
	statusRecords *statusrecord.Store
	logs          *logRecorder
	stop          func() // stops cleanly
	kill          func() // stops without a final status record
	asked         atomic.Int64
}

func (w *replicaSet) start(name string, change ...func(*evidence.Config)) *replica {
	w.t.Helper()
	r := &replica{t: w.t, logs: &logRecorder{Handler: slog.DiscardHandler}}
	r.statusRecords = w.ca.StatusRecords(name)
	c := evidence.Config{StatusRecords: r.statusRecords, Lifetime: time.Hour, MaxLifetime: 24 * time.Hour, Logger: slog.New(r.logs)}
	for _, f := range change {
		f(&c)
	}
	r.Ledger = evidence.New(c)
	r.SetReportRequester(func() { r.asked.Add(1) })
	ctx, cancel := context.WithCancel(context.Background())
	var one sync.WaitGroup
	run := func(f func(context.Context) error) {
		one.Add(1)
		w.wg.Go(func() {
			defer one.Done()
			if err := f(ctx); err != nil {
				w.t.Errorf("%s: %v", name, err)
			}
		})
	}
	run(r.statusRecords.Run)
	run(r.Run)
	run(func(ctx context.Context) error { return w.store.Watch(ctx, r.statusRecords.Wake) })
	r.stop = sync.OnceFunc(func() { cancel(); one.Wait() })
	r.kill = func() { r.statusRecords.Last(func() {}); r.cutOffStore(w); r.stop(); w.store.down.Store(false) }
	w.stops = append(w.stops, r.stop)
	r.statusRecords.Own(func(n *statusrecord.Record) { n.LogID = 1 << 24 })
	sleep(2 * time.Second)
	return r
}

// cutOffStore prevents the final status record from being written.
func (r *replica) cutOffStore(w *replicaSet) { w.store.down.Store(true) }

// sleep advances the fake clock, and waits for the background work.
func sleep(d time.Duration) { time.Sleep(d); synctest.Wait() }

// acknowledge applies a document version that starts a phase with the given goal.
func (r *replica) acknowledge(version uint64, goal document.Goal) {
	r.t.Helper()
	if err := r.Acknowledge(r.t.Context(), version, version, goal); err != nil {
		r.t.Fatal(err)
	}
}

// stored returns the replica's evidence as it is in the store.
func (r *replica) stored() statusrecord.Evidence {
	r.t.Helper()
	for _, n := range r.statusRecords.All() {
		if n.Replica == r.statusRecords.Replica() {
			return n.Evidence
		}
	}
	r.t.Fatalf("%s has written nothing", r.statusRecords.Replica())
	return statusrecord.Evidence{}
}

// consumerCounts is how many consumers a status record lists as behind and as settled.
type consumerCounts struct{ behind, settled int }

// expect checks the sizes of the stored sets.
func (r *replica) expect(when string, want consumerCounts) statusrecord.Evidence {
	r.t.Helper()
	e := r.stored()
	if len(e.Behind) != want.behind || len(e.Settled) != want.settled {
		r.t.Errorf("%s: %d behind and %d settled; want %+v: %+v", when, len(e.Behind), len(e.Settled), want, e)
	}
	return e
}

func agentID(n int) []byte { return fmt.Appendf(nil, "agent %010d", n) }

func identityOf(n int) string { return fmt.Sprintf("spiffe://cluster.local/ns/foo/sa/a%d", n) }

// testAgent is an agent, and the bundle generation that its consumers have.
type testAgent struct {
	number     int
	generation uint64
}

// reportOf returns an agent's report. It has a certificate from each issuer, which expires in an hour.
func reportOf(a testAgent, issuers ...string) *chanceryv1.ConsumersState {
	end := timestamppb.New(time.Now().Add(time.Hour).Truncate(time.Second))
	m := &chanceryv1.ConsumersState{Agent: agentID(a.number), Generation: a.generation, Until: end, Consumers: 1}
	for _, i := range issuers {
		m.Held = append(m.Held, &chanceryv1.HeldIssuer{Issuer: unhex(i), Until: end, Consumers: 1})
	}
	return m
}

func unhex(s string) []byte {
	var b []byte
	if _, err := fmt.Sscanf(s, "%x", &b); err != nil {
		panic(err)
	}
	return b
}

// openAgent opens the stream of agent n.
func (r *replica) openAgent(n int) *evidence.Stream {
	return r.Recorder.Open(identityOf(n), fmt.Sprintf("192.0.2.1:%d", n))
}

func (r *replica) report(s *evidence.Stream, m *chanceryv1.ConsumersState) {
	r.t.Helper()
	if err := evidence.Check(m, time.Now()); err != nil {
		r.t.Fatal(err)
	}
	if err := s.Report(m); err != nil {
		r.t.Fatal(err)
	}
}

var serials atomic.Int64

// leaf returns a certificate that is issued now.
func leaf(issuer string, generation uint64, lifetime time.Duration) evidence.Leaf {
	return evidence.Leaf{Issuer: issuer, Generation: generation, Serial: fmt.Sprintf("%040x", serials.Add(1)), NotAfter: time.Now().Add(lifetime).Truncate(time.Second)}
}

func pod(n int) evidence.Client {
	return evidence.Client{Cluster: "east", Pod: fmt.Appendf(nil, "pod %d", n), Identity: identityOf(n), Caller: identityOf(n), Remote: fmt.Sprintf("192.0.2.2:%d", n)}
}

// named reports whether the sample has a consumer whose name and reason contain the given texts.
func named(e statusrecord.Evidence, who, why string) bool {
	return slices.ContainsFunc(e.Sample, func(l statusrecord.Laggard) bool {
		return strings.Contains(l.Name, who) && strings.Contains(l.Why, why)
	})
}
