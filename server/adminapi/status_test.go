package adminapi

import (
	"context"
	"crypto"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
)

// parts creates the components of a server in a temporary directory.
func parts(t *testing.T) ReportConfig {
	t.Helper()
	c, _ := partsWithStore(t)
	return c
}

func partsWithStore(t *testing.T) (ReportConfig, store.Store) {
	t.Helper()
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	td, err := trust.ParseDomain("cluster.local")
	must(err)
	st, err := store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db"))
	must(err)
	t.Cleanup(func() { st.Close() })
	sealer, err := keys.CreateSealer(filepath.Join(dir, "state.key"))
	must(err)
	file := filepath.Join(dir, "audit.jsonl")
	logDir := filepath.Join(dir, "log")
	log, err := audit.Open(file)
	must(err)
	_, err = issuelog.Create(logDir, "cluster.local/chancery/log/16909060")
	must(err)
	issued, err := issuelog.Open(issuelog.Config{Dir: logDir, Logger: slog.New(slog.DiscardHandler)})
	must(err)
	log.Mirror(issued.Write)
	t.Cleanup(func() { log.Close(); issued.Close() })
	p, err := ca.NewProfile("workload", ca.ProfileConfig{})
	must(err)
	c := authority.Config{Domain: td, Store: st, Sealer: sealer, Log: log, Logger: slog.New(slog.DiscardHandler), Profiles: []*ca.Profile{p}}
	_, err = authority.Init(t.Context(), c, "test")
	must(err)
	manager, err := authority.Open(t.Context(), c)
	must(err)
	return ReportConfig{
		Domain: td, MaxTTL: p.MaxTTL(), Authority: manager,
		Health: keys.NewHealth(keys.HealthConfig{Keys: func() []keys.Watched { return append(manager.Signing.Keys(), gone) }, Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry()}),
		Server: components(func(s *health.State) {
			s.Add(slices.Concat(
				health.Warn("signing.failing", "signer", "fails", "no right"),
				health.Warn("publishing.failing", "roots", "fail", "another manager"),
				health.Warn("naming.failing", "naming", "fails", "pods cannot be read"),
				[]health.Finding{{ID: health.NamingUnread, Severity: health.Unknown}})...)
			s.Store = &health.Store{Replica: "a", Confirmed: &s.Time}
			s.Storage = new(usage.Status)
		}),
		Recent: csr.NewTally(), Log: log, Reads: access.NewReadLog(log), AuditLog: file, Issuance: issued, IssuanceLog: logDir,
	}, st
}

type components func(*health.State)

func (c components) AddHealth(s *health.State) { c(s) }

// with returns the components, and more.
func with(c Components, more components) components {
	return func(s *health.State) { c.AddHealth(s); more(s) }
}

// gone is a key that is missing from its key store.
var gone = keys.Watched{Name: "issuer gone", Open: func(context.Context) (crypto.Signer, error) { return nil, keys.ErrNotFound }}

func ask(t *testing.T, r *Reporter, actor string) *chanceryv1.GetStatusResponse {
	t.Helper()
	resp, err := r.Status(actor)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func TestStatusSaysWhatThePartsSay(t *testing.T) {
	c := parts(t)
	c.Server = with(c.Server, func(s *health.State) {
		s.NotReady = "the disk is full"
		s.WasReady = true
		s.Clusters = []health.Cluster{{Name: "east", WasReady: true}, {Name: "west", NotReady: "no keys"}}
	})
	c.Recent.Add("ok")
	c.Recent.Add("BUSY")
	c.Recent.Add("BUSY")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- c.Health.Run(ctx) }()
	for deadline := time.Now().Add(wait.Limit); ; time.Sleep(5 * time.Millisecond) {
		if v := c.Health.Verdicts(); len(v) == 3 && !v[0].Checked.IsZero() && !v[1].Checked.IsZero() && !v[2].Checked.IsZero() {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("keys are not checked: %+v", v)
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	resp := ask(t, NewReporter(c), "unix:root")
	if resp.GetNotReady() != "the disk is full" || !resp.GetWasReady() || resp.GetTrustDomain() != "cluster.local" || resp.GetMaxTtl().AsDuration() != 24*time.Hour ||
		resp.GetIssuerRenewedBy() != "server" || resp.GetDocument().GetVersion() != 1 || len(resp.GetDocument().GetLogs()) != 1 {
		t.Errorf("%v", resp)
	}
	if certs := resp.GetCertificates(); len(certs) != 2 || certs[0].GetKind() != "root" || certs[1].GetKind() != "issuer" || !certs[0].GetInUse() || !certs[1].GetInUse() {
		t.Errorf("certificates: %v", certs)
	}
	for _, k := range resp.GetKeys() {
		if k.GetName() == gone.Name {
			if k.GetError() != keys.ErrNotFound.Error() {
				t.Errorf("a key that is gone: %v", k)
			}
		} else if k.GetStore() != "sealed in the state" || k.GetError() != "" || k.GetTook() == nil || k.GetChecked() == nil {
			t.Errorf("key: %v", k)
		}
	}
	if o := resp.GetOutcomes(); len(o) != 2 || o[0].GetOutcome() != "BUSY" || o[0].GetMinute() != 2 || o[1].GetOutcome() != "ok" || o[1].GetTotal() != 1 {
		t.Errorf("outcomes: %v", o)
	}
	if l := resp.GetIssuanceLog(); l.GetDir() != c.IssuanceLog || l.GetSize() == 0 || l.GetError() != "" { // the log has the entries from Init
		t.Errorf("issuance log: %v", l)
	}
	if a := resp.GetAuditLog(); a.GetPath() != c.AuditLog || a.GetSize() == 0 || a.GetError() != "" || a.GetMoved() {
		t.Errorf("audit log: %v", a)
	}
	if resp.GetSigningError() != "no right" || resp.GetPublishingError() != "another manager" {
		t.Errorf("in Kubernetes: %q, %q", resp.GetSigningError(), resp.GetPublishingError())
	}
	if resp.GetNamingError() != "pods cannot be read" || !resp.GetNamingUnread() {
		t.Errorf("naming: %q, %t", resp.GetNamingError(), resp.GetNamingUnread())
	}
	if k := resp.GetClusters(); len(k) != 2 || k[0].GetNotReady() != "" || !k[0].GetWasReady() || k[1].GetNotReady() != "no keys" || k[1].GetWasReady() {
		t.Errorf("clusters: %v", k)
	}
}

// TestD14StatusIsAuditedOnceAnHour checks that status calls are audited at most once an hour per actor, and that status
// still works, and reports the problem, when the audit log has been moved or cannot be written.
func TestD14StatusIsAuditedOnceAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := parts(t)
		r := NewReporter(c)
		noted := func() int {
			t.Helper()
			time.Sleep(time.Second) // wait for the next audit log commit
			data, err := os.ReadFile(c.AuditLog)
			if err != nil {
				t.Fatal(err)
			}
			return strings.Count(string(data), `"event":"admin","actor":"unix:root","detail":"status`)
		}
		for range 50 {
			ask(t, r, "unix:root")
			time.Sleep(time.Minute)
		}
		ask(t, r, "unix:chancery")
		if n := noted(); n != 1 {
			t.Errorf("%d lines of 50 minutes, want 1", n)
		}
		time.Sleep(time.Hour)
		ask(t, r, "unix:root")
		if n := noted(); n != 2 {
			t.Errorf("%d lines after an hour, want 2", n)
		}

		if err := os.Rename(c.AuditLog, c.AuditLog+".1"); err != nil {
			t.Fatal(err)
		}
		if !ask(t, r, "unix:root").GetAuditLog().GetMoved() {
			t.Error("a log that was moved away is not told")
		}
		if err := os.Mkdir(c.AuditLog, 0o700); err != nil {
			t.Fatal(err)
		}
		c.Log.Reopen()
		time.Sleep(time.Hour)
		ask(t, r, "unix:root") // writing this call's audit record fails
		time.Sleep(time.Second)
		if got := ask(t, r, "unix:root").GetAuditLog().GetError(); !strings.Contains(got, "is a directory") {
			t.Errorf("a log that cannot be written is told as %q", got)
		}
	})
}

func TestAServerJudgesItselfAsCommandsDo(t *testing.T) {
	c := parts(t)
	c.Server = with(c.Server, func(s *health.State) {
		s.Add(slices.Concat(health.Retrying("a watch"), health.List("", health.Unknown, "", "whether it works", "not asked"),
			[]health.Finding{health.Found("crl.held", health.Critical, "part", "is 100%% stuck").WithRemedy("Mend it.")})...)
	})
	r := NewReporter(c)
	own, err := r.State()
	if err != nil {
		t.Fatal(err)
	}
	received, err := status.StateOf(ask(t, r, "unix:root"))
	if err != nil {
		t.Fatal(err)
	}
	if a, b := health.Judge(own), health.Judge(received); len(a) < 3 || !slices.Equal(a, b) {
		t.Errorf("the server finds %v, and a command %v", a, b)
	}
	if a, b := health.Pending(own), health.Pending(received); len(a) < 2 || !slices.Equal(a, b) {
		t.Errorf("the server does not know %q, and a command %q", a, b)
	}
}
