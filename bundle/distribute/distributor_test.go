package distribute

import (
	"context"
	"crypto/x509"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = catest.Domain

// server is one replica's distributor and its dependencies.
type server struct {
	*Distributor
	authority *authority.Manager
	log       *issuelog.Log
	stop      func()
}

// newCA returns a CA whose replicas have issuance logs.
func newCA(t *testing.T) *catest.CA {
	c := catest.New(t)
	c.IssuanceLogs = true
	c.LogIDs = map[string]uint32{"a": 20_000_000, "b": 30_000_000}
	return c
}

// start opens a replica with a distributor, and runs both.
func start(c *catest.CA, name string, edits ...func(*Config)) *server {
	r := c.Open(name)
	config := Config{
		Domain: td, Authority: r.Authority, Sealer: c.Sealer, Issuance: r.Issuance, StatusRecords: r.StatusRecords,
		Log: r.Log, Logger: r.Config.Logger, Own: noCertificate{}, Clusters: []string{"east"},
		ActorOf: func(context.Context) (string, error) { return "unix:test", nil },
	}
	for _, edit := range edits {
		edit(&config)
	}
	s := &server{Distributor: Open(config), authority: r.Authority, log: r.Issuance, stop: r.Close}
	r.Run(s.Run)
	return s
}

// TestD4DistributorAnnouncesToAllReplicas checks that a distributor lets an issuer sign only once every live replica
// has acknowledged it, and otherwise names the missing replicas. It also checks that responses name the replicas whose
// certificates they do not cover, and that agents get the checkpoints of all logs.
func TestD4DistributorAnnouncesToAllReplicas(t *testing.T) {
	synctest.Test(t, testD4DistributorAnnouncesToAllReplicas)
}

func testD4DistributorAnnouncesToAllReplicas(t *testing.T) {
	c := newCA(t)
	a := start(c, "a")
	b := start(c, "b")
	for deadline := time.Now().Add(time.Minute); len(a.Checkpoints()) < 2; time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("known are %q", a.Checkpoints())
		}
	}
	if all := a.Checkpoints(); all[0] != a.log.Checkpoint() || !strings.HasPrefix(all[1], "cluster.local/chancery/log/30000000\n") {
		t.Errorf("got %q; the own one should be the first", all)
	}
	if err := a.announce(t.Context()); err != nil {
		t.Errorf("both are up: %v", err)
	}
	dry := must(a.Admin.Revoke(t.Context(), &chanceryv1.RevokeRequest{DryRun: true, Predicate: &chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/foo/sa/web"}}))
	if len(dry.GetMissingLogs()) != 1 || !strings.Contains(dry.GetMissingLogs()[0], "of replica b: a dry run searches only") {
		t.Errorf("a dry run says %v", dry.GetMissingLogs())
	}
	r := must(a.Admin.Revoke(t.Context(), &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{SpiffeId: "spiffe://cluster.local/ns/foo/sa/web"}}))
	if len(r.GetMissingLogs()) > 0 || r.GetDelayed() != "" || len(a.Monitor.Status().Stale) > 0 {
		t.Errorf("both are up: missing %v, delayed %q, stale %v", r.GetMissingLogs(), r.GetDelayed(), a.Monitor.Status().Stale)
	}
	if !r.GetConfirmed() || len(r.GetUnconfirmed()) > 0 || dry.GetConfirmed() {
		t.Errorf("both are up: %v", r)
	}
	b.stop()
	r = must(a.Admin.Revoke(t.Context(), &chanceryv1.RevokeRequest{Predicate: &chanceryv1.Predicate{Node: "n1"}}))
	if r.GetConfirmed() || strings.Join(r.GetUnconfirmed(), ",") != "b" {
		t.Errorf("b is down: %v", r)
	}
	if missing := strings.Join(r.GetMissingLogs(), "; "); !strings.Contains(missing, "of replica b, last seen at ") || !strings.Contains(missing, "was not searched") || r.GetDelayed() != "" {
		t.Errorf("b is down: missing %q, delayed %q", missing, r.GetDelayed())
	}
	if stale := strings.Join(a.Monitor.Status().Stale, "; "); !strings.Contains(stale, "replica b") {
		t.Errorf("the status says %q", stale)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := a.announce(ctx); err == nil || !strings.Contains(err.Error(), "replica b") || strings.Contains(err.Error(), "this replica") {
		t.Errorf("b is down: %v", err)
	}
	if err := a.authority.Forget(t.Context(), "unix:test", "b"); err != nil {
		t.Fatal(err)
	}
	if err := a.announce(t.Context()); err != nil {
		t.Errorf("b is declared dead: %v", err)
	}
	list := must(a.Admin.ListRevocations(t.Context(), &chanceryv1.ListRevocationsRequest{}))
	if missing := strings.Join(list.GetMissingLogs(), "; "); len(list.GetRevocations()) != 2 || !strings.Contains(missing, "replica b") {
		t.Errorf("what it issued lives: %v", list)
	}
	b = start(c, "b")
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		if list = must(b.Admin.ListRevocations(t.Context(), &chanceryv1.ListRevocationsRequest{})); len(list.GetMissingLogs()) == 0 && len(a.manager.State().MissingLogs) == 0 {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("b is back: %v, %v", list.GetMissingLogs(), a.manager.State().MissingLogs)
		}
	}
}

// counted counts lines of a log.
type counted struct {
	slog.Handler
	lines *atomic.Int64
}

func (c counted) Enabled(context.Context, slog.Level) bool { return true }

func (c counted) Handle(context.Context, slog.Record) error {
	c.lines.Add(1)
	return nil
}

// TestMarksThatAreNone checks that an agent cannot flood the log by sending forged high-water marks.
func TestMarksThatAreNone(t *testing.T) {
	a := start(newCA(t), "a")
	a.stop()
	var lines atomic.Int64
	a.config.Logger = slog.New(counted{slog.DiscardHandler, &lines})
	for i := range uint64(1000) {
		a.history.CheckHighWaterMark(t.Context(), &chanceryv1.DocumentMark{Version: 1<<60 + i, Mac: make([]byte, 32)})
	}
	if n := lines.Load(); n != 1 || a.authority.Err() != nil {
		t.Errorf("%d lines, and %v", n, a.authority.Err())
	}
}

func TestRevokingAServersNodeWarns(t *testing.T) {
	a := start(newCA(t), "a", func(c *Config) { c.Nodes = []string{"n1"} })
	for node, want := range map[string]bool{"n1": true, "east/n1": true, "n2": false} {
		r := must(a.Admin.Revoke(t.Context(), &chanceryv1.RevokeRequest{DryRun: true, Predicate: &chanceryv1.Predicate{Node: node}}))
		warns := strings.Contains(strings.Join(r.GetWarnings(), "\n"), "node n1 has run a server")
		if warns != want || (r.GetServerNode() == "n1") != want {
			t.Errorf("%s: %v", node, r)
		}
	}
}

func TestReissueUsesTheKeyStoresRate(t *testing.T) {
	a := start(newCA(t), "a", func(c *Config) {
		c.ReissueRate = 100
		c.KeyStores = signRate(0.25)
	})
	must(agent(t, a).Recv()) // counts as one SVID
	limit := a.reissue.limit()
	takes := a.ReissueTime()
	if limit != 0.25 || takes != 4*time.Second {
		t.Errorf("agents may replace %v SVIDs per second, and get %s", limit, takes)
	}
}

type noCertificate struct{}

func (noCertificate) Leaf() *x509.Certificate { return nil }

func (noCertificate) Serial() string { return "" }

type signRate float64

func (r signRate) SignRate() float64 { return float64(r) }
