package adminapi

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/trust"
)

// TestList checks that ListReplicas returns the replicas in the authority document, each matched to its status record
// by log ID rather than by name.
func TestList(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "log")
	if _, err := issuelog.Create(dir, "cluster.local/chancery/log/16777217"); err != nil {
		t.Fatal(err)
	}
	l, err := issuelog.Open(issuelog.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	now := time.Now().UTC()
	dead := now.Add(-time.Hour)
	doc := document.New()
	doc.Leader = &document.Leader{Replica: "ca-2", Term: 3}
	doc.Logs = []document.LogState{
		{ID: 1<<24 + 2, Replica: "ca-2"}, {ID: 1<<24 + 1, Replica: "ca-1", Key: l.PublicKey()}, {ID: 1<<24 + 3, Replica: "ca-2", DeclaredDead: &dead},
	}
	all := ListReplicas(doc, "ca-1", []statusrecord.Record{
		{Replica: "ca-1", LogID: 1<<24 + 1, Seen: now, Acknowledged: 9, Format: 2, Checkpoint: l.Checkpoint()},
		{Replica: "ca-2.16777219", LogID: 1<<24 + 3, Seen: dead, Acknowledged: 4, Checkpoint: "nonsense"},
		{Replica: "stranger", LogID: 1<<24 + 9, Seen: now},
	}, map[string]string{"ca-2": "it was changed"})
	if len(all) != 3 || all[0].GetName() != "ca-1" || all[1].GetLogId() != 1<<24+2 || all[2].GetLogId() != 1<<24+3 {
		t.Fatalf("%v", all)
	}
	if r := all[0]; !r.GetOwn() || r.GetDrives() || r.GetAcknowledged() != 9 || r.GetFormat() != 2 || r.GetLogSize() != 0 || r.GetLogKey() != l.PublicKey() || !r.GetSeen().AsTime().Equal(now) || r.GetTrouble() != "" {
		t.Errorf("own: %v", r)
	}
	if r := all[1]; r.GetOwn() || !r.GetDrives() || r.GetSeen() != nil || r.GetAcknowledged() != 0 || r.GetLogSize() != -1 || r.GetTrouble() != "it was changed" || r.GetDeclaredDead() != nil {
		t.Errorf("one that told nothing: %v", r)
	}
	if r := all[2]; r.GetDrives() || r.GetOwn() || r.GetAcknowledged() != 4 || r.GetLogSize() != -1 || !r.GetDeclaredDead().AsTime().Equal(dead) || r.GetTrouble() != "" {
		t.Errorf("a dead one: %v", r)
	}
}

// Concurrent status calls share one slice of the other replicas' records, so none may append to it.
func TestStatusFromSeveralAtOnce(t *testing.T) {
	dir := t.TempDir()
	st, err := store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()
	sealer, err := keys.CreateSealer(filepath.Join(dir, "state.key"))
	if err != nil {
		t.Fatal(err)
	}
	td, err := trust.ParseDomain("cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	var own *statusrecord.Store
	for i := range 6 { // five other replicas, so that their slice has spare capacity
		own = statusrecord.Open(statusrecord.Config{Store: st, Sealer: sealer, Domain: td, Replica: fmt.Sprintf("ca-%d", i), Logger: slog.New(slog.DiscardHandler)})
		own.Own(func(n *statusrecord.Record) { n.LogID = 1<<24 + uint32(i) })
		if err := own.Write(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := own.Read(t.Context()); err != nil {
		t.Fatal(err)
	}
	d := OpenReplicas(ReplicasConfig{StatusRecords: own})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 100 {
				if all := d.records(); len(all) != 6 || all[5].LogID != 1<<24+5 {
					t.Errorf("%d notes", len(all))
				}
			}
		})
	}
	wg.Wait()
}

func TestMissingLeaderNamesTheHolderOfTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, st := partsWithStore(t)
		d := OpenReplicas(ReplicasConfig{Settings: new(backends.Settings), Authority: c.Authority, StatusRecords: statusrecord.Open(statusrecord.Config{Store: st})})
		after := func(wait time.Duration) []health.Finding {
			time.Sleep(wait)
			c.Authority.Election.TakeLease(t.Context())
			return d.Problems()
		}
		if got := d.Problems(); len(got) != 1 || !strings.Contains(got[0].Problem, `"releasing the lease"`) {
			t.Errorf("while nobody has the lease: %v", got)
		}
		if held, _, err := st.Acquire(t.Context(), "stale", time.Minute); !held {
			t.Fatal(err)
		}
		if got := after(time.Second); len(got) != 1 || got[0].Severity != health.Unknown {
			t.Errorf("at first: %v", got)
		}
		if got := after(health.Grace("leader.missing")); len(got) != 1 || got[0].ID != "leader.missing" || got[0].Subject != "replica stale" {
			t.Errorf("later: %v", got)
		}
		if got := after(time.Minute); len(got) > 0 {
			t.Errorf("after the lease has expired: %v", got)
		}
	})
}

// TestMetrics checks the metrics with which monitoring detects a failing store or a missing replica.
func TestMetrics(t *testing.T) {
	at := new(time.Unix(1_800_000_000, 0))
	doc := document.New()
	doc.Version = 7
	m := metrics{func() *health.Store {
		return &health.Store{Confirmed: at, Error: "connection refused", Replica: "ca-1", Leader: "ca-1", Replicas: []health.Replica{
			{Name: "ca-1", Own: true, Seen: at}, {Name: "ca-2", Seen: at}, {Name: "ca-2", Seen: at}, {Name: "ca-3"}, {Name: "ca-4", DeclaredDead: at},
		}}
	}, func() *document.Document { return doc }}
	if err := testutil.CollectAndCompare(m, strings.NewReader(`
# HELP chancery_ca_document_version Version of the authority document that this server uses.
# TYPE chancery_ca_document_version gauge
chancery_ca_document_version 7
# HELP chancery_ca_drives 1 if the authority document names this server as the leader, else 0.
# TYPE chancery_ca_drives gauge
chancery_ca_drives 1
# HELP chancery_ca_replica_seen_timestamp_seconds Last heartbeat of another replica, by that replica's clock; 0 if there was none.
# TYPE chancery_ca_replica_seen_timestamp_seconds gauge
chancery_ca_replica_seen_timestamp_seconds{replica="ca-2"} 1.8e+09
chancery_ca_replica_seen_timestamp_seconds{replica="ca-3"} 0
# HELP chancery_ca_store_confirmed_timestamp_seconds When the store last confirmed the authority document.
# TYPE chancery_ca_store_confirmed_timestamp_seconds gauge
chancery_ca_store_confirmed_timestamp_seconds 1.8e+09
# HELP chancery_ca_store_failing 1 if the last read of the store failed or returned a document that was rejected, else 0.
# TYPE chancery_ca_store_failing gauge
chancery_ca_store_failing 1
`)); err != nil {
		t.Error(err)
	}
}
