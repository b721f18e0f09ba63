// Package catest runs a CA in process, for the tests of components. A CA is a real store with its sealing key, and each
// Replica on it has a server's logs, status record and authority.Manager. A Signer is a root and an issuer without a
// store, for components that only sign.
//
// Nothing here uses the network or starts background work unasked, so it also works under testing/synctest: pass the t
// of the bubble. Everything is closed when the test ends, and an error fails the test.
package catest

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

// Domain is the default trust domain.
var Domain, _ = trust.ParseDomain("cluster.local")

// CA is what the replicas of one CA share. Its store is empty until the first replica is opened.
type CA struct {
	// Config is the start of each replica's config. A test may change it between replicas, for example to wrap Store.
	authority.Config
	SQLite *store.SQLite // the store, without a test's wrapper
	Dir    string        // has the files of the CA and its replicas
	// IssuanceLogs gives each replica an issuance log, as a server has. LogIDs overrides their IDs, by replica name.
	IssuanceLogs bool
	LogIDs       map[string]uint32

	t testing.TB
}

// New returns a CA for Domain whose keys are sealed into the document, and whose replicas log to the test's output. Its
// profiles are the default one for workloads, then the one for servers. changes edit CA.Config.
func New(t testing.TB, changes ...func(*authority.Config)) *CA {
	t.Helper()
	c := &CA{t: t, Dir: t.TempDir(), LogIDs: map[string]uint32{}}
	var err error
	c.SQLite, err = store.CreateSQLite(t.Context(), filepath.Join(c.Dir, "state.db"))
	check(t, err)
	t.Cleanup(func() { c.SQLite.Close() })
	sealer, err := keys.CreateSealer(filepath.Join(c.Dir, "state.key"))
	check(t, err)
	c.Config = authority.Config{
		Domain: Domain, Store: c.SQLite, Sealer: sealer, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Profiles: []*ca.Profile{workloadProfile(t), ca.ServerProfile()},
	}
	for _, change := range changes {
		change(&c.Config)
	}
	return c
}

// Stored returns the document in the store.
func (c *CA) Stored() *document.Document {
	c.t.Helper()
	data, version, err := c.SQLite.Load(c.t.Context())
	check(c.t, err)
	doc, err := document.Decode(data, version, c.Sealer)
	check(c.t, err)
	return doc
}

// StatusRecords opens the status records for a replica. It needs no document, and does not run them.
func (c *CA) StatusRecords(name string) *statusrecord.Store {
	return statusRecordsOf(c.configOf(name))
}

func statusRecordsOf(c authority.Config) *statusrecord.Store {
	return statusrecord.Open(statusrecord.Config{
		Store: c.Store, Sealer: c.Sealer, Domain: c.Domain, Replica: c.Replica, Logger: c.Logger,
	})
}

func (c *CA) configOf(name string) authority.Config {
	config := c.Config
	config.Replica = name
	config.Logger = config.Logger.With("replica", name)
	return config
}

// Open starts a replica as a server does, and creates the document first if the store has none. A name that was used
// before finds its files again, so Replica.Close and Open make a restart. changes edit only this replica's config. The
// replica is not the leader, and does no background work; see Replica.Lead and Replica.Run.
func (c *CA) Open(name string, changes ...func(*authority.Config)) *Replica {
	c.t.Helper()
	r, err := c.TryOpen(name, changes...)
	if err != nil {
		c.t.Fatalf("starting %s: %v", name, err)
	}
	return r
}

// TryOpen is like Open, but returns the error of authority.Init or authority.Open.
func (c *CA) TryOpen(name string, changes ...func(*authority.Config)) (*Replica, error) {
	c.t.Helper()
	ctx := c.t.Context()
	dir := filepath.Join(c.Dir, "replicas", name)
	check(c.t, os.MkdirAll(dir, 0o700))
	r := &Replica{t: c.t, Config: c.configOf(name), AuditFile: filepath.Join(dir, "audit.jsonl")}
	r.Log = openAuditLog(c.t, r.AuditFile)
	r.Config.Log = r.Log
	c.t.Cleanup(r.Close)
	if c.IssuanceLogs {
		r.openIssuanceLog(filepath.Join(dir, "log"), c.logID(name))
	}
	for _, change := range changes {
		change(&r.Config)
	}
	_, _, err := c.SQLite.Load(ctx)
	if errors.Is(err, store.ErrMissing) {
		_, err = authority.Init(ctx, r.Config, "test")
	}
	if err == nil {
		r.Authority, err = authority.Open(ctx, r.Config)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	r.StatusRecords = statusRecordsOf(r.Config)
	return r, nil
}

// logID returns the ID of a replica's issuance log. By default it is a hash of the name.
func (c *CA) logID(name string) uint32 {
	if id := c.LogIDs[name]; id != 0 {
		return id
	}
	id := uint32(20_000_000)
	for _, letter := range name {
		id = id*31%50_000_000 + 20_000_000 + uint32(letter)
	}
	return id
}

func workloadProfile(t testing.TB) *ca.Profile {
	t.Helper()
	p, err := ca.NewProfile("workload", ca.ProfileConfig{})
	check(t, err)
	return p
}

func openAuditLog(t testing.TB, file string) *audit.Log {
	t.Helper()
	log, err := audit.Open(file)
	check(t, err)
	t.Cleanup(func() { log.Close() })
	return log
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
