package controller

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/memkeys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = catest.Domain

const leafTTL = time.Hour

// trackingKeyStore records which keys exist.
type trackingKeyStore struct {
	keys.Store
	mu     sync.Mutex
	refs   map[string]bool
	broken error
}

func (c *trackingKeyStore) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.broken != nil {
		return "", c.broken
	}
	ref, err := c.Store.Generate(ctx, kt)
	if err == nil {
		c.refs[ref] = true
	}
	return ref, err
}

// fail makes Generate return err, or work again if that is nil.
func (c *trackingKeyStore) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.broken = err
}

func (c *trackingKeyStore) Delete(ctx context.Context, ref string) error {
	err := c.Store.Delete(ctx, ref)
	if err == nil {
		c.mu.Lock()
		delete(c.refs, ref)
		c.mu.Unlock()
	}
	return err
}

// failingStore fails one write, and every call after it. If applied is set, that write is stored although it returns an
// error.
type failingStore struct {
	store.Store
	left    int // writes until the failure; negative for never
	applied bool
	dead    bool // the failure has happened
}

var errGone = errors.New("the store is gone")

func (f *failingStore) Load(ctx context.Context) ([]byte, uint64, error) {
	if f.dead {
		return nil, 0, errGone
	}
	return f.Store.Load(ctx)
}

func (f *failingStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if f.dead {
		return errGone
	}
	if f.left == 0 {
		f.dead = true
		if f.applied {
			if err := f.Store.Replace(ctx, old, next, data); err != nil {
				return err
			}
		}
		return errGone
	}
	f.left--
	return f.Store.Replace(ctx, old, next, data)
}

// replicaSet is a set of servers that share a store and their status records.
type replicaSet struct {
	programs []statusrecord.VerifierCount // that every replica reports

	t       *testing.T
	store   store.Store
	ca      *catest.CA
	keys    *trackingKeyStore
	records map[string]statusrecord.Record
	behind  []statusrecord.Behind // reported by every server that acknowledges
	all     map[string]*server
	age     time.Duration // RootMaxAge
	leaf    time.Duration // LeafTTL of new servers

	// held reports whether running servers are denied the status records that end a phase. It may be nil.
	held func(document.Phase) bool
}

// server is one replica with its rotation manager.
type server struct {
	name    string
	k       *authority.Manager
	m       *Manager
	log     *bytes.Buffer
	replica *catest.Replica
	stalled bool // it does not acknowledge new documents
	reg     *prometheus.Registry
}

// newReplicaSet creates the CA and starts the named servers. If change is not nil, it edits the config first.
func newReplicaSet(t *testing.T, names string, change func(*authority.Config)) *replicaSet {
	t.Helper()
	w := &replicaSet{t: t, leaf: leafTTL, records: map[string]statusrecord.Record{}, all: map[string]*server{}}
	w.keys = &trackingKeyStore{Store: memkeys.New(), refs: map[string]bool{}}
	w.ca = catest.New(t, func(c *authority.Config) {
		c.Keys = w.keys
		c.KeyType = ca.P256
		c.Profiles = []*ca.Profile{must(ca.NewProfile("workload", ca.ProfileConfig{KeyTypes: []string{"p256"}, MaxTTL: leafTTL.String()}))}
		c.RootTTL = 1000 * time.Hour
		c.IssuerTTL = 100 * time.Hour
		if change != nil {
			change(c)
		}
	})
	w.store = w.ca.Store
	for _, name := range strings.Fields(names) {
		w.start(name, w.store)
	}
	return w
}

// start starts a server, replacing any of the same name.
func (w *replicaSet) start(name string, st store.Store) *server {
	w.t.Helper()
	s := &server{name: name, log: &bytes.Buffer{}, reg: prometheus.NewRegistry()}
	if previous := w.all[name]; previous != nil {
		previous.replica.Close()
	}
	s.replica = w.ca.Open(name, func(c *authority.Config) {
		c.Store = st
		c.Logger = slog.New(slog.NewTextHandler(s.log, nil))
	})
	s.k = s.replica.Authority
	s.m = New(Config{
		Config: planner.Config{
			Domain: td, Authority: s.k, LeafTTL: w.leaf, RootMaxAge: w.age,
			StatusRecords: statusRecords{all: func() []statusrecord.Record { return slices.Collect(maps.Values(w.records)) }},
		},
		Log: s.replica.Log, Logger: s.replica.Config.Logger, Metrics: s.reg,
	})
	w.all[name] = s
	return s
}

// makeLeader gives a server the lease.
func (w *replicaSet) makeLeader(name string) *server {
	w.t.Helper()
	s := w.all[name]
	for other := range w.all {
		if other != name {
			if err := w.store.GiveUp(w.t.Context(), other); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	if !s.k.Election.TakeLease(w.t.Context()) {
		w.t.Fatalf("%s does not drive:\n%s", name, s.log)
	}
	return s
}

// acknowledge writes the servers' status records for the newest document, in place of packages revocation and evidence.
func (w *replicaSet) acknowledge(names ...string) {
	w.t.Helper()
	for _, name := range names {
		s := w.all[name]
		s.k.Refresh(w.t.Context())
		if s.stalled || s.k.HoldsPrepared(w.t.Context()) != nil {
			continue
		}
		doc := s.k.Document()
		n := statusrecord.Record{Replica: name, Seen: time.Now(), LogID: s.k.LogID(), Acknowledged: doc.Version}
		n.Evidence = statusrecord.Evidence{Goal: doc.Domains[td.String()].Succession().Goal(), Behind: w.behind, Verifiers: w.programs}
		n.Evidence.Files = wait.FilesNone
		w.records[name] = n
	}
}

func (w *replicaSet) names() []string { return slices.Sorted(maps.Keys(w.all)) }

// state returns the trust domain's state in the stored document.
func (w *replicaSet) state() *document.DomainState {
	w.t.Helper()
	return w.ca.Stored().Domains[td.String()]
}

// phase returns the current phase, or "" without a rotation.
func (w *replicaSet) phase() document.Phase {
	if r := w.state().Rotation; r != nil {
		return r.Phase
	}
	return ""
}

// runUntil runs the leader, and has all servers acknowledge, until a phase begins. An empty phase means the end of the
// rotation.
func (w *replicaSet) runUntil(leader string, want document.Phase) {
	w.t.Helper()
	for range 200 {
		if w.phase() == want {
			return
		}
		w.makeLeader(leader).m.reconcile(w.t.Context(), time.Now())
		if w.phase() == want {
			return
		}
		w.acknowledge(w.names()...)
		time.Sleep(time.Minute)
	}
	w.t.Fatalf("phase %q was not reached; %q with %+v\n%s", want, w.phase(), w.all[leader].m.Status().Gates, w.all[leader].log)
}

// issues issues a leaf, checks that it verifies against the server's bundle, and returns its issuer's ID.
func (w *replicaSet) issues(s *server) string {
	w.t.Helper()
	issuer, err := s.k.Signing.Issuer()
	if err != nil {
		w.t.Fatalf("%s: %v", s.name, err)
	}
	key := must(ca.GenerateKey(ca.P256))
	token, err := issuer.Prepare(w.ca.Profiles[0], ca.Request{ID: must(trust.ParseID("spiffe://cluster.local/ns/a/sa/b")), PublicKey: key.Public()})
	if err != nil {
		w.t.Fatal(err)
	}
	made, err := issuer.Issue(w.t.Context(), token)
	if err != nil {
		w.t.Fatal(err)
	}
	leaf := must(x509.ParseCertificate(made.DER))
	bundle := must(s.k.Document().Bundle(td))
	if _, _, err := trust.Verify(append([]*x509.Certificate{leaf}, issuer.Chain()...), trust.Only(bundle), time.Now()); err != nil {
		w.t.Errorf("%s issues what its bundle does not verify: %v", s.name, err)
	}
	return issuer.SKI()
}

// audited fails the test unless a server's audit log has a line with all words.
func (s *server) audited(t *testing.T, words ...string) {
	t.Helper()
	data, err := os.ReadFile(s.replica.AuditFile)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			return
		}
	}
	t.Errorf("the audit log of %s has no line with %q", s.name, words)
}

// checkKeyStore fails the test unless the key store has exactly the keys that the document names.
func (w *replicaSet) checkKeyStore() {
	w.t.Helper()
	want := map[string]bool{}
	for _, a := range w.state().Authorities {
		if a.KeyRef != "" {
			want[a.KeyRef] = true
		}
	}
	if !maps.Equal(want, w.keys.refs) {
		w.t.Errorf("the key store has %d keys, and the document names %d", len(w.keys.refs), len(want))
	}
}

func newLog(t *testing.T) (*audit.Log, error) {
	l, err := audit.Open(filepath.Join(t.TempDir(), "audit.jsonl"))
	if err == nil {
		t.Cleanup(func() { l.Close() })
	}
	return l, err
}

// statusRecords are those that a test supplies. Without a store, they signal no change.
type statusRecords struct {
	all   func() []statusrecord.Record
	store *statusrecord.Store
}

func (r statusRecords) All() []statusrecord.Record { return r.all() }

func (r statusRecords) Changed() <-chan struct{} {
	if r.store == nil {
		return nil
	}
	return r.store.Changed()
}

// components stands in for the optional parts of a server.
type components struct {
	verifiers        func(time.Time) []statusrecord.VerifierCount
	unconfirmedFiles bool
	ignoringCRLs     []string
	breaks           []string
	hasAliases       bool
}

func (c components) Verifiers(now time.Time) []statusrecord.VerifierCount {
	if c.verifiers == nil {
		return nil
	}
	return c.verifiers(now)
}

func (c components) CheckMigration(to trust.Domain) error {
	if c.hasAliases {
		return fmt.Errorf("%s is an alias", to)
	}
	return nil
}

func (c components) HasFiles(time.Time) bool               { return c.unconfirmedFiles }
func (c components) HasUnconfirmedFiles(time.Time) bool    { return c.unconfirmedFiles }
func (c components) IgnoringCRLs() []string                { return c.ignoringCRLs }
func (c components) MigrationBreaks(trust.Domain) []string { return c.breaks }
func (components) FormerUses(trust.Domain) []planner.Use   { return nil }
func (components) SidecarsLoading() bool                   { return false }
func (components) ReissueTime() time.Duration              { return 0 }

// replacerOf returns a replacer for a manager whose config has no replacement.
func replacerOf(m *Manager) *replacer {
	return newReplacer(m.config, m.Planner, m.Starter, m.Commands, m.Rollbacks)
}
