package jwtkeys

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = must(trust.ParseDomain("cluster.local"))

// fleet is a real store with replicas, which a test runs one pass at a time in a synctest bubble.
type fleet struct {
	t       *testing.T
	store   store.Store
	sealer  *keys.Sealer
	log     *audit.Log
	members []*member
}

// member is a replica. It stands in for the lease, the agents and the status records.
type member struct {
	*replica.Replica
	c      *Controller
	leader bool
	down   bool // it runs no pass, and does not follow the store
	behind int  // agents that acknowledge nothing
	sent   hub.JWTUpdate
}

func (m *member) IsLeader() bool { return m.leader }

func (m *member) ChangeAsLeader(ctx context.Context, f func(*document.Document) error) error {
	return m.Change(ctx, f)
}

func (m *member) PublishJWT(u hub.JWTUpdate) error { m.sent = u; return nil }
func (m *member) JWTBehind(uint64) int             { return m.behind }
func (m *member) Others() []statusrecord.Record    { return nil }

func newFleet(t *testing.T) *fleet {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the bubble's remaining timers fire
	c := catest.New(t)
	return &fleet{t: t, store: c.Store, sealer: c.Sealer, log: c.Open("a").Log}
}

// add opens a replica. The one named a is the leader.
func (f *fleet) add(name string, config *Config) *member {
	m := &member{leader: name == "a", Replica: must(replica.Open(f.t.Context(), replica.Config{
		Name: name, Domain: td, Store: f.store, Sealer: f.sealer,
	}))}
	f.restart(m, config)
	f.members = append(f.members, m)
	return m
}

// restart gives a replica a new controller.
func (f *fleet) restart(m *member, config *Config) {
	signer := trust.NewBundleSigner(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	m.c = Open(must(Parse(config)), Env{
		Authority: m, Agents: m, Replicas: m, Sealer: f.sealer, Log: f.log, Logger: slog.New(slog.DiscardHandler),
		BundleKey: fixedKey{signer},
		ActorOf:   func(context.Context) (string, error) { return "admin", nil }, RecordRead: func(_, _ string) {},
	})
}

// after advances the clock, and runs passes until all that is due has happened.
func (f *fleet) after(d time.Duration) {
	time.Sleep(d)
	for range 6 {
		for _, m := range f.members {
			if !m.down {
				m.Refresh(f.t.Context())
				m.c.failure.Record(f.t.Context(), m.c.reconcile(f.t.Context()))
			}
		}
	}
}

// expect checks the states of the leader's keys, oldest first.
func (f *fleet) expect(when, want string) {
	f.t.Helper()
	var states []string
	for _, k := range currentState(f.members[0].c.env.Authority).JWTKeys {
		states = append(states, string(k.State))
	}
	if got := strings.Join(states, " "); got != want {
		f.t.Fatalf("%s: the keys are %q; want %q", when, got, want)
	}
}

func (m *member) rotate(t *testing.T) string {
	return must(m.c.Admin().RotateJWTKey(t.Context(), new(adminv1.RotateJWTKeyRequest))).GetNext()
}

// signsWith returns the ID of the replica's signing key, or the error.
func (m *member) signsWith() string {
	k, err := m.c.Signer.Active()
	if err != nil {
		return err.Error()
	}
	return k.ID
}

func (m *member) change(t *testing.T, f func(*document.Document)) {
	t.Helper()
	if err := m.Change(t.Context(), func(d *document.Document) error { f(d); return nil }); err != nil {
		t.Fatal(err)
	}
}

type fixedKey struct{ signer *trust.BundleSigner }

func (k fixedKey) BundleSigner() (*trust.BundleSigner, error) { return k.signer, nil }
