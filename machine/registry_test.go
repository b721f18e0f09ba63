package machine

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fixture is a registry whose replica does not watch its store.
type fixture struct {
	*Registry
	env       Env
	store     store.Store
	sealer    *keys.Sealer
	auditFile string
}

// smallStore has no rows, and little room in the document.
type smallStore struct{ store.Store }

const smallRoom = 512 << 10

func (smallStore) DocumentLimit() int { return smallRoom }

func put[V any](m *map[string]V, key string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[key] = v
}

func newFixture(t *testing.T) fixture {
	dir := t.TempDir()
	td := pkitest.Must(trust.ParseDomain("example.org"))
	logger := slog.New(slog.DiscardHandler)
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(dir, "key")))
	st := pkitest.Must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	log := pkitest.Must(audit.Open(filepath.Join(dir, "audit.jsonl")))
	t.Cleanup(func() { st.Close(); log.Close() })
	doc := document.New()
	pkitest.Must(document.MakeBundleKey(doc, td, sealer))
	if err := errors.Join(
		doc.Register("server", doc.Logs[0]), st.Create(t.Context(), doc.Version, pkitest.Must(doc.Encode(sealer))),
	); err != nil {
		t.Fatal(err)
	}
	own := pkitest.Must(replica.Open(t.Context(), replica.Config{Name: "server", Domain: td, Store: st, Sealer: sealer}))
	env := Env{
		Replica: own, Rows: pkitest.Must(rows.Open(t.Context(), rows.Config{
			Replica: own, Store: smallStore{st},
		})),
		StatusRecords: statusrecord.Open(statusrecord.Config{Store: st, Sealer: sealer, Domain: td, Replica: "server", Logger: logger}),
		Profile:       pkitest.Must(ca.NewProfile("test", ca.ProfileConfig{})),
		RecordRead:    func(string, string) {}, Address: func() string { return "ca.example.org:8443" }, Log: log, Logger: logger,
		ActorOf: func(context.Context) (string, error) { return "admin", nil }, Metrics: prometheus.NewRegistry(),
	}
	return fixture{pkitest.Must(Open(nil, env)), env, st, sealer, filepath.Join(dir, "audit.jsonl")}
}

// elsewhere stores a change as another replica would.
func (f fixture) elsewhere(t *testing.T, change func(*document.Document)) (version uint64) {
	if err := replica.Change(t.Context(), f.store, f.sealer, func(next *document.Document) error {
		change(next)
		version = next.Version
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return version
}

func TestReplicaThatIsBehindNeverReportsAnEviction(t *testing.T) {
	f := newFixture(t)
	public, key, _ := ed25519.GenerateKey(nil)
	version := f.elsewhere(t, func(d *document.Document) {
		put(&d.Machines, "vm", &document.Machine{UID: "1", Key: public, Path: "/vm"})
	})
	authenticate := func(name string, version uint64, signed time.Duration) error {
		_, err := f.Authenticator.Authenticate(t.Context(), pkitest.Must(
			join.SignToken(key, join.Claims{Name: name, UID: "1", Version: version}, time.Now().Add(signed))))
		return err
	}
	tokentest.WantDenial(t, authenticate("vm", version, 0), codes.OK, "")
	tokentest.WantDenial(t, authenticate("vm", version, -time.Hour), codes.Unauthenticated, csr.ReasonTokenExpired)
	tokentest.WantDenial(t, authenticate("new", version+1, 0), codes.Unauthenticated, csr.ReasonMachineUnknown)

	f.store.Close()
	tokentest.WantDenial(t, authenticate("vm", version, time.Second), codes.OK, "")
	tokentest.WantDenial(t, authenticate("evicted", version, 0), codes.Unauthenticated, csr.ReasonMachineUnknown)
	tokentest.WantDenial(t, authenticate("new", version+1, 0), codes.Unavailable, csr.ReasonNotReady)
}

func TestAFullStoreRefusesTokensUntilAMachineIsEvicted(t *testing.T) {
	f := newFixture(t)
	f.elsewhere(t, func(d *document.Document) {
		for i := range smallRoom / 2000 {
			put(&d.Machines, fmt.Sprint("vm", i), &document.Machine{Path: "/" + strings.Repeat("x", 2000)})
		}
	})
	s := f.Admin
	create := func() error {
		_, err := s.CreateJoinToken(t.Context(), &adminv1.CreateJoinTokenRequest{Ttl: durationpb.New(time.Hour)})
		return err
	}
	if err := create(); err == nil || !strings.Contains(err.Error(), csr.ReasonMachineLimit) {
		t.Fatalf("got %v", err)
	}
	for i := range 30 {
		pkitest.Must(s.EvictMachine(t.Context(), &adminv1.EvictMachineRequest{Name: fmt.Sprint("vm", i)}))
	}
	if err := create(); err != nil {
		t.Error(err)
	}
}

func TestListsHavePages(t *testing.T) {
	f := newFixture(t)
	f.elsewhere(t, func(d *document.Document) {
		for _, name := range []string{"a", "b", "c"} {
			put(&d.Machines, name, &document.Machine{Path: "/" + name})
			put(&d.Evictions, "x"+name, new(document.Eviction))
		}
	})
	f.env.Replica.Refresh(t.Context())
	for size, want := range map[uint32]string{0: "a b c xa xb xc |", 2: "a b | c | xa xb | xc |", 3: "a b c | xa xb xc |"} {
		var got []string
		for q := (&adminv1.ListMachinesRequest{PageSize: size}); len(got) == 0 || q.PageToken != ""; {
			page := pkitest.Must(f.Admin.ListMachines(t.Context(), q))
			for _, m := range page.Machines {
				got = append(got, m.Name)
			}
			for _, e := range page.Evicted {
				got = append(got, e.Name)
			}
			got = append(got, "|")
			q.PageToken = page.NextPageToken
		}
		if strings.Join(got, " ") != want {
			t.Errorf("pages of %d: %q, want %q", size, got, want)
		}
	}
}

func TestJoinTokensFollowTheProfile(t *testing.T) {
	f := newFixture(t)
	f.Admin.profile = pkitest.Must(ca.NewProfile("test", ca.ProfileConfig{IDPaths: []string{"/vm/*"}}))
	for id, allowed := range map[string]bool{"": false, "/other/db": false, "/vm/db": true} {
		_, _, _, err := f.Admin.newToken(&adminv1.CreateJoinTokenRequest{Ttl: durationpb.New(time.Hour), Id: id})
		if allowed != (err == nil) || (!allowed && !strings.Contains(err.Error(), "profile.idPaths")) {
			t.Errorf("--id %q: %v", id, err)
		}
	}
}

func TestLeaderPrunesWhatHasExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		now := time.Now()
		f.elsewhere(t, func(d *document.Document) {
			d.Machines = map[string]*document.Machine{"vm": {}, "job": {Expires: now.Add(time.Second)}}
			d.JoinTokens = map[string]*document.JoinToken{"old": {Expires: now}, "new": {Expires: now.Add(time.Hour)}}
			d.UsedTokens = map[string]time.Time{"old": now.Add(-time.Hour), "recent": now}
		})
		ctx, cancel := context.WithTimeout(t.Context(), pruneEvery+time.Second)
		defer cancel()
		var wg sync.WaitGroup
		wg.Go(func() { f.env.Replica.Run(ctx) })
		f.Run(ctx)
		wg.Wait()
		d := f.state.document()
		if len(d.Machines)+len(d.JoinTokens)+len(d.UsedTokens) != 3 || d.Machines["vm"] == nil ||
			d.JoinTokens["new"] == nil || d.UsedTokens["recent"].IsZero() {
			t.Errorf("left %v, %v and %v", d.Machines, d.JoinTokens, d.UsedTokens)
		}
	})
}

func TestCallersShareLoadsOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var loads atomic.Int32
		r := reloader{load: func(context.Context) { loads.Add(1) }}
		var wg sync.WaitGroup
		end := time.Now().Add(time.Second)
		for range 100 {
			wg.Go(func() {
				for time.Now().Before(end) {
					before := loads.Load()
					if r.wait(t.Context()); loads.Load() == before {
						t.Error("returned without a new load")
					}
				}
			})
		}
		wg.Wait()
		if n := loads.Load(); n > int32(time.Second/reloadPause)+2 {
			t.Errorf("%d loads in a second", n)
		}
	})
}

func TestInvalidConfig(t *testing.T) {
	const x509 = "x509: {roots: r.pem}"
	own := newFixture(t).env.Replica
	for text, want := range map[string]string{
		"servers: [ca.example.org]": "machines.servers: invalid server address",
		"methods: [{name: a}]":      "methods[0]: set exactly one of oidc",
		"purgeAfter: 10s":           "machines.purgeAfter: 10s is less than a minute",
		"methods: [{name: a, tpm: {keysFile: k}, " + x509 + "}]":      "set exactly one of oidc",
		"methods: [{name: a, tpm: {keysFile: missing}}]":              "tpm: open missing",
		"methods: [{name: a, tpm: {roots: r.pem}}]":                   "tpm: claims is missing",
		"methods: [{name: a, tpm: {keysFile: k, name: '{serial}'}}]":  "has no attribute",
		"methods: [{name: a, aws: {certificates: c}}]":                "aws: accounts is missing",
		"methods: [{name: a, aws: {certificates: c, accounts: '*'}}]": "12 digits in quotes",

		"methods: [{name: a, aws: {certificates: c, accounts: 111122223333}}]": "aws: certificates",

		"methods: [{" + x509 + "}]":                                         "invalid name",
		"methods: [{name: join-token, " + x509 + "}]":                       "already in use",
		"methods: [{name: a, " + x509 + "}, {name: a, " + x509 + "}]":       "methods[1]: the name a is already in use",
		"methods: [{name: a, group: a/b, " + x509 + "}]":                    "invalid group",
		"methods: [{name: a, lifetime: soon, " + x509 + "}]":                "lifetime",
		"methods: [{name: a, oidc: {issuer: 'https://a', audiences: [a]}}]": "oidc: claims is missing",
		"methods: [{name: a, " + x509 + "}]":                                "x509: roots",
	} {
		var c Config
		err := config.Decode([]byte(text), &c)
		if err == nil {
			err = c.Check()
		}
		if err == nil { // an invalid file stops only its method
			env := Env{Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(), Replica: own}
			err = pkitest.Must(Open(&c, env)).Methods.Broken()["a"]
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v; want %s", text, err, want)
		}
	}
}

func TestMaxAgeThatOutlastsMachines(t *testing.T) {
	const aws = "aws: {certificates: c, accounts: '111122223333'}"
	for text, want := range map[string]bool{
		"methods: [{name: a, " + aws + "}]":                               false,
		"purgeAfter: 7d\nmethods: [{name: a, lifetime: 1h, " + aws + "}]": false,
		"purgeAfter: 30m\nmethods: [{name: a, " + aws + "}]":              true,
		"methods: [{name: a, lifetime: 30m, " + aws + "}]":                true,
		"methods: [{name: a, lifetime: 30m, tpm: {keysFile: k}}]":         false,
	} {
		var c Config
		if err := config.Decode([]byte(text), &c); err != nil {
			t.Fatal(err)
		}
		if got := pkitest.Must(c.methods(nil))["a"].outlastsMachines(pkitest.Must(c.purgeAfter())); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}
