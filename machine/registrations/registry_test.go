package registrations

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

type request = adminv1.CreateRegistrationRequest

// fixture is a registry on a real store, with the machines a and b in the group web, and c in none.
type fixture struct {
	*Registry
	t             *testing.T
	replicaConfig replica.Config
	logPath       string
	replica       *replica.Replica
}

func newFixture(t *testing.T) *fixture {
	dir := t.TempDir()
	st := must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	t.Cleanup(func() { st.Close() })
	f := &fixture{t: t, logPath: filepath.Join(dir, "audit.jsonl"), replicaConfig: replica.Config{
		Name: "one", Domain: must(trust.ParseDomain("td")), Store: st,
		Sealer: must(keys.CreateSealer(filepath.Join(dir, "key"))),
	}}
	doc := document.New()
	doc.State(f.replicaConfig.Domain)
	if err := st.Create(t.Context(), doc.Version, must(doc.Encode(f.replicaConfig.Sealer))); err != nil {
		t.Fatal(err)
	}
	log := must(audit.Open(f.logPath))
	t.Cleanup(func() { log.Close() })
	f.replica, f.Registry = f.open("one")
	f.config.Log = log
	f.change(func(tx *rows.Tx) {
		for name, m := range map[string]*document.Machine{
			"a": {UID: "1", Path: "/machine/a", Group: "web"}, "b": {UID: "1", Path: "/machine/b", Group: "web"},
			"c": {UID: "1", Path: "/machine/c"}, "expired": {Group: "web", Expires: time.Unix(1, 0)},
		} {
			rows.Machines.Put(tx, name, m)
		}
	})
	return f
}

func (f *fixture) open(name string) (*replica.Replica, *Registry) {
	c := f.replicaConfig
	c.Name = name
	own := must(replica.Open(f.t.Context(), c))
	return own, New(Config{
		Rows: must(rows.Open(f.t.Context(), rows.Config{
			Replica: own, Store: c.Store,
		})),
		Domain: c.Domain, RecordRead: func(string, string) {}, Profile: must(ca.NewProfile("workload", ca.ProfileConfig{})),
		ActorOf: func(context.Context) (string, error) { return "alice", nil },
		Names:   reservedCA{}, Authority: noIssuer{}, Revocations: new(csrtest.Distributor),
	})
}

func (f *fixture) change(do func(*rows.Tx)) {
	if err := f.config.Rows.Change(f.t.Context(), func(tx *rows.Tx) error { do(tx); return nil }); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) migrate(domain string) {
	if err := f.replica.Change(f.t.Context(), func(d *document.Document) error {
		d.State(f.replicaConfig.Domain).Domain = domain
		return nil
	}); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) create(path, machine, group string) *adminv1.RegistrationInfo {
	q := &request{SpiffeId: path, Machine: machine, Group: group, Selectors: []string{"uid:1"}}
	return must(f.CreateRegistration(f.t.Context(), q)).GetRegistration()
}

// expect checks a machine's list, and that exactly the listed registrations are granted.
func (f *fixture) expect(machine, uid, want string) {
	f.t.Helper()
	list, _ := f.Of(machine, uid)
	var got []string
	listed := map[string]string{}
	for _, r := range list.GetRegistrations() {
		got = append(got, strings.TrimPrefix(r.GetSpiffeId(), "spiffe://"))
		listed[r.GetId()] = r.GetSpiffeId()
	}
	if list.GetEvicted() {
		got = append(got, "evicted")
	}
	if strings.Join(got, " ") != want {
		f.t.Errorf("machine %s has %q, want %q", machine, got, want)
	}
	ids := []string{"machine", "", "unknown"}
	all, _, _ := rows.Registrations.Page(f.config.Rows, "", 0)
	for _, r := range all {
		ids = append(ids, r.Name)
	}
	for _, r := range ids {
		if id, ok := f.Identity(machine, uid, r); id.String() != listed[r] || ok != (listed[r] != "") {
			f.t.Errorf("registration %q grants %q to machine %s, want %q", r, id, machine, listed[r])
		}
	}
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAMachineGetsItsOwnRegistrationsAndItsGroups(t *testing.T) {
	f := newFixture(t)
	group := f.create("/z", "", "web")
	f.create("spiffe://td/y", "a", "")
	f.create("/x", "web", "")
	f.create("/w", "", "c")
	f.expect("a", "1", "td/z td/y td/machine/a")
	f.expect("b", "1", "td/z td/machine/b")
	f.expect("c", "1", "td/machine/c")
	for q, want := range map[*adminv1.ListRegistrationsRequest][]uint32{
		{}: {2, 1, 0, 0}, {Machine: "a"}: {2, 1}, {Machine: "web"}: {0}, {Group: "web"}: {2}, {Group: "a"}: nil,
	} {
		var got []uint32
		for _, r := range must(f.ListRegistrations(t.Context(), q)).GetRegistrations() {
			got = append(got, r.GetMachines())
		}
		if !slices.Equal(got, want) {
			t.Errorf("list %v: machine counts %v, want %v", q, got, want)
		}
	}

	must(f.DeleteRegistration(t.Context(), &adminv1.DeleteRegistrationRequest{Id: group.GetId()}))
	f.expect("a", "1", "td/y td/machine/a")
	_, err := f.DeleteRegistration(t.Context(), &adminv1.DeleteRegistrationRequest{Id: group.GetId()})
	wantError(t, err, "no registration has the ID")
	log := string(must(os.ReadFile(f.logPath)))
	if !strings.Contains(log, ReasonUnknown) || strings.Contains(log, "not confirmed") {
		t.Errorf("the log does not record the unknown ID as a refusal:\n%s", log)
	}
	for _, want := range []string{"create " + group.GetId() + ": /z on group web", `delete \"` + group.GetId()} {
		if !strings.Contains(log, `"actor":"alice","detail":"registration `+want) {
			t.Errorf("the audit log lacks %q:\n%s", want, log)
		}
	}
}

func TestRegistrationsFollowTheNameAndTheTrustDomain(t *testing.T) {
	f := newFixture(t)
	f.create("/db", "c", "")
	f.change(func(tx *rows.Tx) { rows.Machines.Delete(tx, "c") })
	f.expect("c", "1", "evicted")
	f.change(func(tx *rows.Tx) { rows.Machines.Put(tx, "c", &document.Machine{UID: "2", Path: "/new"}) })
	f.expect("c", "1", "evicted")
	f.expect("c", "2", "td/db td/new")
	f.migrate("next")
	f.create("spiffe://next/cache", "c", "")
	f.expect("c", "2", "next/db next/cache next/new")
}

func TestAnotherReplicaSeesARegistration(t *testing.T) {
	f := newFixture(t)
	own, registry := f.open("two")
	other := &fixture{t: t, Registry: registry}
	_, changed := other.Of("c", "1")
	f.create("/db", "c", "")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- own.Run(ctx) }()
	own.Wake()
	<-changed
	other.expect("c", "1", "td/db td/machine/c")
	cancel()
	<-done
}

func TestCreatingTwiceChangesNothing(t *testing.T) {
	f := newFixture(t)
	first := must(f.CreateRegistration(t.Context(),
		&request{SpiffeId: "/a", Machine: "a", Selectors: []string{"uid:1", "gid:2"}}))
	version := f.replica.Document().Version
	again := &request{SpiffeId: "spiffe://td/a", Machine: "a", Selectors: []string{"gid:02", "uid:1"}}
	second := must(f.CreateRegistration(t.Context(), again))
	if first.GetExisted() || !second.GetExisted() || first.Registration.String() != second.Registration.String() ||
		f.replica.Document().Version != version {
		t.Errorf("got %v, then %v", first, second)
	}
	again.Hint = "other"
	_, err := f.CreateRegistration(t.Context(), again)
	wantError(t, err, first.GetRegistration().GetId()+" has the same SPIFFE ID, target and selectors")
	log := string(must(os.ReadFile(f.logPath)))
	ids := regexp.MustCompile(`registration create (\w+): `).FindAllStringSubmatch(log, -1)
	if len(ids) != 4 || ids[2][1] != ids[3][1] || ids[3][1] == ids[0][1] {
		t.Errorf("want three attempts, and a refusal that names the last: %s", log)
	}
}

func TestRefusalsStoreNothing(t *testing.T) {
	for want, spoil := range map[string]func(*fixture, *request){
		"reserved":               func(_ *fixture, q *request) { q.SpiffeId = "/chancery/server" },
		"outside /chancery":      func(_ *fixture, q *request) { q.SpiffeId = "spiffe://td/chancery" },
		"not in trust domain td": func(_ *fixture, q *request) { q.SpiffeId = "spiffe://other/a" },
		"a path such as":         func(_ *fixture, q *request) { q.SpiffeId = "web" },
		"segment":                func(_ *fixture, q *request) { q.SpiffeId = "/a/../chancery" },
		"either --machine":       func(_ *fixture, q *request) { q.Group = "web" },
		"or --group":             func(_ *fixture, q *request) { q.Machine = "" },
		"not a valid name":       func(_ *fixture, q *request) { q.Machine = "a b" },
		"at least one":           func(_ *fixture, q *request) { q.Selectors = nil },
		"TYPE:VALUE":             func(_ *fixture, q *request) { q.Selectors = []string{"1000"} },
		"1024 bytes":             func(_ *fixture, q *request) { q.Hint = strings.Repeat("a", 1025) },
		"control characters":     func(_ *fixture, q *request) { q.Hint = "a\nuid:2" },
		"X.509-SVID lifetime 1s": func(_ *fixture, q *request) { q.TtlSeconds = 1 },
		"JWT-SVID lifetime -1h":  func(_ *fixture, q *request) { q.JwtTtlSeconds = -3600 },
		"maximum 9125d":          func(_ *fixture, q *request) { q.TtlSeconds = 1 << 62 },
		"closed":                 func(f *fixture, _ *request) { f.config.Log.Close() },
		"profile.idPaths": func(f *fixture, _ *request) {
			f.config.Profile = must(ca.NewProfile("workload", ca.ProfileConfig{IDPaths: []string{"/vm/*"}}))
		},
		"not an admin": func(f *fixture, _ *request) {
			f.config.ActorOf = func(context.Context) (string, error) { return "", errors.New("not an admin") }
		},
		"more than 400": func(f *fixture, _ *request) { f.fill(maxPerTarget, "a") },
	} {
		f := newFixture(t)
		q := &request{SpiffeId: "/a", Machine: "a", Selectors: []string{"uid:1"}}
		spoil(f, q)
		version := f.replica.Document().Version
		_, err := f.CreateRegistration(t.Context(), q)
		if wantError(t, err, want); f.replica.Document().Version != version {
			t.Errorf("%s: the document changed", want)
		}
	}
}

func (f *fixture) fill(n int, machine string) {
	f.change(func(tx *rows.Tx) {
		for i := range n {
			rows.Registrations.Put(tx, fmt.Sprint(i), &document.Registration{Path: fmt.Sprint("/", i), Machine: machine})
		}
	})
}

func TestUsageIsThatOfTheFullestMachineOrGroup(t *testing.T) {
	f := newFixture(t)
	expect := func(want int64) {
		t.Helper()
		if used, limit := f.Usage(); used != want || limit != 400 {
			t.Errorf("%d of %d are used, want %d of 400", used, limit, want)
		}
	}
	expect(0) // the machines of a group do not count
	f.create("/x", "", "web")
	f.create("/y", "", "web")
	f.create("/z", "a", "")
	expect(2)
	f.fill(280, "c")
	expect(280)
	must(f.DeleteRegistration(t.Context(), &adminv1.DeleteRegistrationRequest{Id: "0"}))
	expect(279)
}

func TestAChangeWakesOnlyTheMachinesThatItConcerns(t *testing.T) {
	f := newFixture(t)
	f.fill(100, "elsewhere")
	var id string
	for _, step := range []struct {
		want string
		do   func()
	}{
		{"", func() { f.change(func(tx *rows.Tx) { rows.Machines.Put(tx, "d", &document.Machine{Group: "web"}) }) }},
		{"", func() { f.create("/x", "d", "") }},
		{"a", func() { f.create("/x", "a", "") }},
		{"ab", func() { id = f.create("/y", "", "web").GetId() }},
		{"", func() { must(0, f.config.Rows.Flush(t.Context())) }},
		{"ab", func() { must(f.DeleteRegistration(t.Context(), &adminv1.DeleteRegistrationRequest{Id: id})) }},
		{"abc", func() { f.migrate("next") }},
		{"b", func() { f.change(func(tx *rows.Tx) { rows.Machines.Delete(tx, "b") }) }},
	} {
		var changed []<-chan struct{}
		for _, name := range "abc" {
			_, c := f.Of(string(name), "1")
			changed = append(changed, c)
		}
		step.do()
		woken := ""
		for i, name := range "abc" {
			select {
			case <-changed[i]:
				woken += string(name)
			default:
			}
		}
		if woken != step.want {
			t.Errorf("woke %q, want %q", woken, step.want)
		}
	}
	f.expect("a", "1", "next/x next/machine/a")
}

func TestRevokedIdentityIsMarked(t *testing.T) {
	f := newFixture(t)
	set := revocation.NewSet([]string{"spiffe://td/gone"}, nil, true)
	f.config.Revocations = &csrtest.Distributor{OnRevoked: func() *revocation.Set { return set }}
	gone := f.create("/gone", "", "all")
	kept := f.create("/kept", "", "all")
	if !gone.GetRevoked() || kept.GetRevoked() {
		t.Errorf("%v, %v", gone, kept)
	}
}

// noIssuer is an Authority that is not ready.
type noIssuer struct{}

func (noIssuer) Issuer() (*ca.Issuer, error) { return nil, ca.ErrNotReady }
