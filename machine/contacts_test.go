package machine

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/kubestore"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// idleFleet is three replicas on one store, whose machines are all connected and do nothing else. Its clock starts a
// week ago, and advances only in run.
type idleFleet struct {
	tb       testing.TB
	replicas []*Registry
	machines []enrollment
	now      time.Time
	rounds   int // so far; the machines' moves follow it, so that no result depends on the time of day
}

func newIdleFleet(tb testing.TB, st store.Store, size int) *idleFleet {
	ctx := tb.Context()
	td := pkitest.Must(trust.ParseDomain("example.org"))
	f := &idleFleet{tb: tb, now: time.Now().UTC().Truncate(time.Second).AddDate(0, 0, -7)}
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(tb.TempDir(), "key")))
	doc := document.New()
	pkitest.Must(document.MakeBundleKey(doc, td, sealer))
	names := []string{"a", "b", "c"}
	for _, name := range names {
		f.check(doc.Register(name, doc.Logs[0]))
	}
	f.check(st.Create(ctx, doc.Version, pkitest.Must(doc.Encode(sealer))))
	for _, name := range names {
		own := pkitest.Must(replica.Open(ctx, replica.Config{Name: name, Domain: td, Store: st, Sealer: sealer}))
		f.replicas = append(f.replicas, pkitest.Must(Open(nil, Env{
			Replica: own, Rows: pkitest.Must(rows.Open(ctx, rows.Config{Replica: own, Store: st})),
			Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
		})))
	}
	for len(f.machines) < size {
		f.enroll(min(500, size-len(f.machines)))
	}
	return f
}

func (f *idleFleet) check(err error) {
	if f.tb.Helper(); err != nil {
		f.tb.Fatal(err)
	}
}

// enroll adds machines with one registration each. They enrolled at different times in the last hour.
func (f *idleFleet) enroll(n int) {
	f.check(f.replicas[0].state.rows.Change(f.tb.Context(), func(tx *rows.Tx) error {
		for range n {
			i := len(f.machines)
			key := make([]byte, ed25519.PublicKeySize)
			e := enrollment{fmt.Sprintf("vm-%06d", i), rand.Text()[:16]}
			rand.Read(key)
			f.machines = append(f.machines, e)
			rows.Machines.Put(tx, e.name, &document.Machine{
				UID: e.uid, Key: key, Path: defaultPath(e.name), Method: rows.MethodJoinToken,
				Subject: rand.Text()[:12], Enrolled: f.now.Add(-time.Duration(i*7%3600) * time.Second),
			})
			rows.Registrations.Put(tx, rand.Text()[:20], &document.Registration{
				Path: "/service/" + e.name, Machine: e.name, Selectors: []string{"unit:web.service"}, Created: f.now,
			})
		}
		return nil
	}))
	f.flush()
}

// flush does what the leader does after each change.
func (f *idleFleet) flush() {
	leader := f.replicas[0].state
	f.check(leader.replica.Confirm(f.tb.Context()))
	if d := leader.rows.Document(); d.Rows != nil && len(d.Rows.Pending) > 32 {
		f.check(leader.rows.Flush(f.tb.Context()))
	}
}

// run lets time pass in rounds, and returns the largest lag of a stored contact after a round. Each machine moves to
// the next replica every six hours.
func (f *idleFleet) run(d time.Duration, storeContacts func(*Registry, context.Context) error) (worst time.Duration) {
	for end := f.now.Add(d); f.now.Before(end); f.now = f.now.Add(pruneEvery) {
		f.rounds++
		for i, e := range f.machines {
			moves := (f.rounds + i) / 360
			f.replicas[(i+moves)%len(f.replicas)].contacts.last[e] = f.now
		}
		for _, r := range f.replicas {
			f.follow(r)
			before := r.state.document().Version
			f.check(storeContacts(r, f.tb.Context()))
			if r.state.document().Version != before {
				f.flush()
			}
		}
		for _, e := range f.machines {
			worst = max(worst, lagOf(f.replicas[0].state.rows, e, f.now, time.Time{}))
		}
	}
	return worst
}

func (f *idleFleet) follow(r *Registry) {
	if r.state.document().Version != f.replicas[0].state.document().Version {
		f.check(r.state.replica.Confirm(f.tb.Context()))
	}
}

func storeByShard(r *Registry, ctx context.Context) error { return r.contacts.store(ctx) }

// storeEachWhenDue is the baseline. It stores a contact when that contact is due, whatever its shard.
func storeEachWhenDue(r *Registry, ctx context.Context) error {
	var due []enrollment
	resolution := time.Duration(rows.Machines.Len(r.state.rows)) * time.Second
	for e, at := range r.contacts.last {
		if lagOf(r.state.rows, e, at, time.Time{}) >= resolution {
			due = append(due, e)
		}
	}
	if len(due) == 0 {
		return nil
	}
	return r.state.rows.Change(ctx, func(tx *rows.Tx) error {
		for _, e := range due {
			m := rows.Machines.Get(tx, e.name)
			m.LastSeen = r.contacts.last[e]
			rows.Machines.Put(tx, e.name, m)
		}
		return nil
	})
}

type countedShards struct {
	*store.SQLite
	writes int
}

func (s *countedShards) WriteShard(ctx context.Context, w store.ShardWrite) (string, error) {
	s.writes++
	return s.SQLite.WriteShard(ctx, w)
}

func TestContactsAreStoredShardByShard(t *testing.T) {
	st := &countedShards{SQLite: pkitest.Must(store.CreateSQLite(t.Context(), filepath.Join(t.TempDir(), "state.db")))}
	defer st.Close()
	f := newIdleFleet(t, st, 2400)
	resolution := f.replicas[0].contacts.resolution()
	shards := len(f.replicas[0].state.document().Rows.Shards)
	if shards < 2 {
		t.Fatalf("the fleet fits in %d shard", shards)
	}
	lag := f.run(2*resolution, storeByShard)
	st.writes = 0
	const periods = 2
	if lag = max(lag, f.run(periods*resolution, storeByShard)); lag >= resolution {
		t.Errorf("a stored contact lagged by %s; the resolution is %s", lag, resolution)
	}
	if most := (periods + 1) * shards * len(f.replicas); st.writes == 0 || st.writes > most {
		t.Errorf("%d writes of %d shards; want at most %d", st.writes, shards, most)
	}
}

// BenchmarkIdleMachines measures what three servers with 10,000 idle machines write to a real etcd, by etcd's own
// count. The servers' rounds run without the pauses between them. Use -benchtime=1x.
func BenchmarkIdleMachines(b *testing.B) {
	api := apiserver.Start(b, "")
	for _, c := range []struct {
		name          string
		store         func(*Registry, context.Context) error
		warm, measure time.Duration
	}{
		{"baseline", storeEachWhenDue, 0, time.Hour},
		{"chancery", storeByShard, 6 * time.Hour, 24 * time.Hour},
	} {
		b.Run(c.name, func(b *testing.B) {
			st := pkitest.Must(kubestore.Create(b.Context(),
				kubestore.Config{Namespace: "kube-system", Name: c.name, Kubeconfig: api.AdminKubeconfig}, nil))
			defer st.Close()
			f := newIdleFleet(b, st, 10000)
			f.spread()
			f.run(c.warm, c.store)
			before := pkitest.Must(bytesPut(api.EtcdURL))
			for b.Loop() {
				f.run(c.measure, c.store)
			}
			days := float64(b.N) * c.measure.Hours() / 24
			b.ReportMetric((pkitest.Must(bytesPut(api.EtcdURL))-before)/1e6/days, "MB/day")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// spread stores contacts that fall due evenly, a second apart, as in a fleet that has grown over time.
func (f *idleFleet) spread() {
	for first := 0; first < len(f.machines); first += 1000 {
		f.check(f.replicas[0].state.rows.Change(f.tb.Context(), func(tx *rows.Tx) error {
			for i, e := range f.machines[first:min(first+1000, len(f.machines))] {
				m := rows.Machines.Get(tx, e.name)
				m.LastSeen = f.now.Add(-time.Duration((first+i)*7919%len(f.machines)) * time.Second)
				rows.Machines.Put(tx, e.name, m)
			}
			return nil
		}))
		f.flush()
	}
}

// bytesPut returns the size of all keys and values that etcd has stored.
func bytesPut(etcdURL string) (float64, error) {
	resp, err := http.Get(etcdURL + "/metrics")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	found := regexp.MustCompile(`(?m)^etcd_\w+_total_put_size_in_bytes (.*)$`).FindSubmatch(metrics)
	if found == nil {
		return 0, cmp.Or(err, errors.New("etcd does not report the size of its writes"))
	}
	return strconv.ParseFloat(string(found[1]), 64)
}
