package revocation

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// shop is the real store that replicas share. It counts document writes, and can be made unreachable.
type shop struct {
	*store.SQLite
	down   atomic.Bool
	writes atomic.Int64
}

var errDown = errors.New("the store is out of reach")

func (s *shop) Load(ctx context.Context) ([]byte, uint64, error) {
	if s.down.Load() {
		return nil, 0, errDown
	}
	return s.SQLite.Load(ctx)
}

func (s *shop) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if s.down.Load() {
		return errDown
	}
	err := s.SQLite.Replace(ctx, old, next, data)
	if err == nil {
		s.writes.Add(1)
	}
	return err
}

func (s *shop) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	if s.down.Load() {
		return errDown
	}
	return s.SQLite.PutStatusRecord(ctx, replica, data)
}

func (s *shop) StatusRecords(ctx context.Context) (map[string][]byte, error) {
	if s.down.Load() {
		return nil, errDown
	}
	return s.SQLite.StatusRecords(ctx)
}

func (s *shop) Acquire(ctx context.Context, holder string, lifetime time.Duration) (bool, string, error) {
	if s.down.Load() {
		return false, "", errDown
	}
	return s.SQLite.Acquire(ctx, holder, lifetime)
}

// fleet is a set of replicas that share one store.
type fleet struct {
	t        *testing.T
	ca       *catest.CA
	shop     *shop
	profile  *ca.Profile
	replicas map[string]*replica
	gather   time.Duration
	config   func(name string, c *authority.Config) // adjusts a replica's config; may be nil

	mu      sync.Mutex
	bodies  map[string][]byte // the signed content of each CRL, by issuer and number
	highest map[string]uint64 // the highest CRL number published, across restarts, by replica and issuer
}

// replica holds the real components of one server.
type replica struct {
	*fleet
	name          string
	log           *audit.Log
	issuance      *issuelog.Log
	authority     *authority.Manager
	statusRecords *statusrecord.Store
	manager       *Manager
	last          atomic.Pointer[Lists]
	parts         *catest.Replica
}

func newFleet(t *testing.T, names ...string) *fleet {
	t.Helper()
	c := catest.New(t)
	c.IssuanceLogs = true
	c.Profiles = c.Profiles[:1]
	f := &fleet{
		t: t, ca: c, shop: &shop{SQLite: c.SQLite}, profile: c.Profiles[0], replicas: map[string]*replica{}, gather: gather,
		bodies: map[string][]byte{}, highest: map[string]uint64{},
	}
	c.Store = f.shop
	for _, name := range names {
		f.open(name)
	}
	return f
}

// open makes a replica ready, as the start of a server does, and does not run it.
func (f *fleet) open(name string) *replica {
	f.t.Helper()
	parts := f.ca.Open(name, func(c *authority.Config) {
		if f.config != nil {
			f.config(name, c)
		}
	})
	r := &replica{
		fleet: f, name: name, parts: parts, log: parts.Log, issuance: parts.Issuance, authority: parts.Authority,
		statusRecords: parts.StatusRecords,
	}
	logger := parts.Config.Logger
	r.manager = New(Config{Domain: td, Authority: r.authority, Issuance: r.issuance, StatusRecords: r.statusRecords, Logger: logger, Publish: r.publish})
	r.manager.numbers.gather = f.gather
	r.authority.Activator.Announce(func(ctx context.Context) error { // as a server does
		if err := r.manager.Refresh(ctx); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return r.manager.Acknowledged(ctx, r.authority.Document().Version)
	})
	f.replicas[name] = r
	return r
}

// publish records a replica's CRLs and checks two invariants: CRLs with the same issuer and number have the same
// content, and a replica's CRL numbers never decrease.
func (r *replica) publish(l *Lists) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last.Store(l)
	for _, der := range l.CRLs {
		crl := must(x509.ParseRevocationList(der))
		key := fmt.Sprintf("%x %v", crl.AuthorityKeyId, crl.Number)
		if have := r.bodies[key]; have != nil && !bytes.Equal(have, crl.RawTBSRevocationList) {
			r.t.Errorf("%s: CRL %s says something else than elsewhere", r.name, key)
		}
		r.bodies[key] = crl.RawTBSRevocationList
		of := fmt.Sprintf("%s %x", r.name, crl.AuthorityKeyId)
		if n := crl.Number.Uint64(); n < r.highest[of] {
			r.t.Errorf("%s: CRL %s follows number %d", r.name, key, r.highest[of])
		} else {
			r.highest[of] = n
		}
	}
}

// run starts the replica's background loops, as a server does.
func (r *replica) run() { r.parts.Run(r.manager.Run) }

// end stops a replica. Its files and its status record remain.
func (r *replica) end() {
	r.parts.Close()
	delete(r.replicas, r.name)
}

func (f *fleet) run() {
	for _, r := range f.replicas {
		r.run()
	}
}

// issue gives a certificate to a workload on a node.
func (r *replica) issue(id, node string) *x509.Certificate {
	r.t.Helper()
	i := must(r.authority.Signing.Issuer())
	token := must(i.Prepare(r.profile, ca.Request{
		ID: must(trust.ParseID(id)), PublicKey: newKey().Public(), Requester: audit.Requester{Method: "token", Cluster: "east", Node: node},
	}))
	cert := must(x509.ParseCertificate(must(i.Issue(r.t.Context(), token)).DER))
	if err := r.issuance.Sequence(); err != nil {
		r.t.Fatal(err)
	}
	return cert
}

func (r *replica) revoke(p document.Predicate) (*Result, error) {
	return r.manager.Revoke(r.t.Context(), document.Revocation{Predicate: p, Time: time.Now(), Actor: "unix:test", Reason: 1}, false)
}

// listed returns the serials on the CRLs that a replica published last, and their number.
func (r *replica) listed() (serials []string, number uint64) {
	l := r.last.Load()
	if l == nil {
		return nil, 0
	}
	all := map[string]bool{}
	for _, der := range l.CRLs {
		crl := must(x509.ParseRevocationList(der))
		number = crl.Number.Uint64()
		for _, e := range crl.RevokedCertificateEntries {
			all[fmt.Sprintf("%x", e.SerialNumber.Bytes())] = true
		}
	}
	return slices.Sorted(maps.Keys(all)), number
}

func serials(certs ...*x509.Certificate) []string {
	var out []string
	for _, c := range certs {
		out = append(out, serial(c))
	}
	slices.Sort(out)
	return out
}

// waitUntil waits for a condition.
func waitUntil(t *testing.T, what string, is func() bool) {
	t.Helper()
	for deadline := time.Now().Add(60 * time.Second); !is(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: that has not come about", what)
		}
	}
}

// settled waits until all replicas publish CRLs with the same number that list exactly the given certificates.
func (f *fleet) settled(what string, revoked ...*x509.Certificate) {
	f.t.Helper()
	want := serials(revoked...)
	waitUntil(f.t, what, func() bool {
		numbers := map[uint64]bool{}
		for _, r := range f.replicas {
			have, number := r.listed()
			numbers[number] = true
			if number == 0 || !slices.Equal(have, want) {
				return false
			}
		}
		return len(numbers) == 1
	})
	for _, r := range f.replicas {
		for _, c := range revoked {
			if in, sure := r.manager.Set().Serial(c.SerialNumber); !in || !sure {
				f.t.Errorf("%s: %s does not know that %s is revoked (sure %v)", what, r.name, serial(c), sure)
			}
		}
	}
}

// TestD13RevokedOnAllReplicas checks that a certificate issued by one replica and revoked through another appears on
// the CRLs of all, under the same number and with few document writes.
func TestD13RevokedOnAllReplicas(t *testing.T) {
	synctest.Test(t, testD13RevokedOnAllReplicas)
}

func testD13RevokedOnAllReplicas(t *testing.T) {
	f := newFleet(t, "a", "b", "c")
	a := f.replicas["a"]
	b := f.replicas["b"]
	c := f.replicas["c"]
	a1 := a.issue(web, "n1")
	b1 := b.issue(web, "n1")
	b2 := b.issue(db, "n2")
	c1 := c.issue(db, "n1")
	f.run()
	f.settled("start")
	version := f.shop.writes.Load()
	r, err := a.revoke(document.Predicate{SPIFFEID: web})
	if err != nil || r.Delayed != nil || r.Count != 2 || len(r.Certificates) != 2 {
		t.Fatalf("got %+v, %v", r, err)
	}
	if missing := a.manager.State().MissingLogs; len(missing) > 0 {
		t.Errorf("missing: %v", missing)
	}
	f.settled("by identity", a1, b1)
	for _, x := range f.replicas {
		if !x.manager.Set().Identity(web) {
			t.Errorf("%s: the identity gets certificates", x.name)
		}
	}
	if n := f.shop.writes.Load() - version; n > 4 {
		t.Errorf("one revocation made %d versions of the document", n)
	}
	if r, err := c.revoke(document.Predicate{Serial: serial(b2)}); err != nil || r.Count != 1 || r.Delayed != nil {
		t.Errorf("a serial of another replica: %+v, %v", r, err)
	}
	f.settled("by serial", a1, b1, b2)
	if _, err := b.revoke(document.Predicate{Cluster: "east", Node: "n1"}); err != nil {
		t.Fatal(err)
	}
	f.settled("by node", a1, b1, b2, c1)
	if n := f.shop.writes.Load() - version; n > 12 {
		t.Errorf("three revocations made %d versions of the document", n)
	}
	time.Sleep(1500 * time.Millisecond)
	quiet := f.shop.writes.Load()
	time.Sleep(1500 * time.Millisecond)
	synctest.Wait()
	if n := f.shop.writes.Load(); n != quiet {
		t.Errorf("with nothing to do there are %d more versions", n-quiet)
	}
}

// TestD13ReplicaThatIsDown checks that a stopped replica's revoked certificates stay on the CRLs, even after another
// replica restarts. Its log is reported as not searched for newer revocations until it returns.
func TestD13ReplicaThatIsDown(t *testing.T) {
	f := newFleet(t, "a", "b", "c")
	a := f.replicas["a"]
	c := f.replicas["c"]
	a1 := a.issue(web, "n1")
	c1 := c.issue(web, "n1")
	c2 := c.issue(db, "n1")
	c3 := c.issue("spiffe://cluster.local/ns/foo/sa/x", "n1")
	f.run()
	f.settled("start")
	must(a.revoke(document.Predicate{SPIFFEID: web}))
	f.settled("all are up", a1, c1)
	c.end() // kill -9 would leave the same
	a.end()
	a = f.open("a")
	a.run()
	f.settled("another start", a1, c1)
	began := time.Now()
	r, err := a.revoke(document.Predicate{SPIFFEID: db})
	if err != nil || r.Delayed != nil || r.Count != 0 {
		t.Errorf("got %+v, %v", r, err)
	}
	t.Logf("with a replica that is down it took %s", time.Since(began))
	for _, x := range f.replicas {
		waitUntil(t, "named by "+x.name, func() bool {
			missing := x.manager.State().MissingLogs
			return len(missing) == 1 && strings.Contains(missing[0], "of replica c, ") && strings.Contains(missing[0], "was not searched for the newest revocations")
		})
	}
	f.settled("one is down", a1, c1)
	for _, x := range f.replicas { // c2's serial is on no CRL, but it still cannot be used to renew
		if revoked, sure := x.manager.Set().Certificate(c2); !revoked || !sure {
			t.Errorf("%s: a certificate from the log of who is down: revoked %v, sure %v", x.name, revoked, sure)
		}
		if revoked, sure := x.manager.Set().Certificate(c3); revoked || !sure {
			t.Errorf("%s: a good certificate from the log of who is down: revoked %v, sure %v", x.name, revoked, sure)
		}
	}
	f.open("c").run()
	f.settled("it is back", a1, c1, c2)
	for _, x := range f.replicas {
		waitUntil(t, "nothing is missing at "+x.name, func() bool { return len(x.manager.State().MissingLogs) == 0 })
	}
	if err := a.authority.Change(t.Context(), func(d *document.Document) error { _, err := d.Forget("c", time.Now()); return err }); err != nil {
		t.Fatal(err)
	}
	f.replicas["c"].end()
	must(a.revoke(document.Predicate{Serial: "abcd"}))
	f.settled("forgotten, with certificates that live", a1, c1, c2, &x509.Certificate{SerialNumber: big.NewInt(0xabcd)})
}

// TestD13StoreThatIsDown checks that during a store outage revocations fail and the published CRLs keep their entries,
// and that the replicas catch up afterwards.
func TestD13StoreThatIsDown(t *testing.T) {
	f := newFleet(t, "a", "b")
	a := f.replicas["a"]
	b := f.replicas["b"]
	a1 := a.issue(web, "n1")
	b1 := b.issue(db, "n1")
	f.run()
	f.settled("start")
	must(b.revoke(document.Predicate{SPIFFEID: web}))
	f.settled("before", a1)
	f.shop.down.Store(true)
	if _, err := a.revoke(document.Predicate{SPIFFEID: db}); !errors.Is(err, errDown) && (err == nil || !strings.Contains(err.Error(), errDown.Error())) {
		t.Errorf("revoked without a store: %v", err)
	}
	late := b.issue(web, "n1") // simulates a request authorized before the revocation
	waitUntil(t, "b knows more than it can tell", func() bool { in, _ := b.manager.Set().Serial(late.SerialNumber); return in })
	waitUntil(t, "b says so", func() bool { return b.manager.State().Err != nil })
	for _, r := range f.replicas {
		if have, n := r.listed(); n == 0 || !slices.Equal(have, serials(a1)) {
			t.Errorf("%s has %v on CRL %d", r.name, have, n)
		}
	}
	f.shop.down.Store(false)
	f.settled("after", a1, late)
	must(a.revoke(document.Predicate{SPIFFEID: db}))
	f.settled("and on", a1, late, b1)
}

// TestD4AnIssuerWaitsForAllReplicas checks that a prepared issuer is acknowledged only once every replica that is not
// declared dead has published its CRL.
func TestD4AnIssuerWaitsForAllReplicas(t *testing.T) {
	synctest.Test(t, testD4AnIssuerWaitsForAllReplicas)
}

func testD4AnIssuerWaitsForAllReplicas(t *testing.T) {
	f := newFleet(t, "a", "b", "c")
	a := f.replicas["a"]
	f.run()
	f.settled("start")
	f.replicas["c"].end()
	prepare := func() uint64 {
		t.Helper()
		doc := a.authority.Document()
		root := must(doc.Active(td, document.KindRoot))
		signer := must(ca.NewIssuer(ca.IssuerConfig{
			Domain: td, Key: must(root.OpenKey(t.Context(), td, f.ca.Sealer, nil)), Chain: []*x509.Certificate{must(root.X509())}, Bundle: must(doc.Bundle(td)),
			LogID: a.authority.LogID(), Log: a.log,
		}))
		cert, key, err := signer.NewIssuer(t.Context(), ca.DefaultIssuerTTL, audit.Requester{})
		if err != nil {
			t.Fatal(err)
		}
		if err := a.authority.Change(t.Context(), func(d *document.Document) error { return d.Prepare(td, document.Key{Signer: key}, f.ca.Sealer, cert) }); err != nil {
			t.Fatal(err)
		}
		return a.authority.Document().Version
	}
	version := prepare()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	err := a.manager.Acknowledged(ctx, version)
	cancel()
	if err == nil || !strings.Contains(err.Error(), "replica c, which has version") || strings.Contains(err.Error(), "replica b") || strings.Contains(err.Error(), "this replica") ||
		!strings.Contains(err.Error(), "replica forget") {
		t.Errorf("with c down: %v", err)
	}
	if n := len(f.replicas["b"].last.Load().CRLs); n != 2 {
		t.Errorf("b has published %d CRLs", n)
	}
	f.open("c").run()
	if err := a.manager.Acknowledged(t.Context(), version); err != nil {
		t.Errorf("all are up: %v", err)
	}
	if n := len(f.replicas["c"].last.Load().CRLs); n != 2 {
		t.Errorf("c acknowledged with %d CRLs", n)
	}
	f.replicas["c"].end()
	if err := a.authority.Change(t.Context(), func(d *document.Document) error { _, err := d.Forget("c", time.Now()); return err }); err != nil {
		t.Fatal(err)
	}
	version = prepare()
	if err := a.manager.Acknowledged(t.Context(), version); err != nil {
		t.Errorf("c is declared dead: %v", err)
	}
}

// agent simulates an agent that may connect to any replica. It keeps the last CRLs that it accepted.
type agent struct{ last *trust.CRLs }

// visit fetches a replica's CRLs, and reports whether they are older than the agent's.
func (a *agent) visit(r *replica) (behind bool) {
	l := r.last.Load()
	if l == nil {
		return false
	}
	var issuers []*x509.Certificate
	for _, der := range l.Issuers {
		issuers = append(issuers, must(x509.ParseCertificate(der)))
	}
	next, err := trust.NewCRLs(l.Bundle, l.CRLs, issuers, time.Now())
	if err != nil {
		r.t.Fatalf("%s: agents would say: %v", r.name, err)
	}
	if err := next.Follows(a.last); err != nil {
		return true
	}
	a.last = next
	return false
}

// TestD13AnyOrderEndsAlike checks that replicas converge on the same complete CRLs after a random sequence of issuance,
// revocation, refreshes and restarts. CRL numbers are never reused and never decrease, and in the end no replica is
// behind a roaming agent.
func TestD13AnyOrderEndsAlike(t *testing.T) {
	rounds := 4
	if !process.Full() {
		rounds = 1
	}
	for round := range rounds {
		t.Run(fmt.Sprint(round), func(t *testing.T) { anyOrder(t, testenv.Rand(t)) })
	}
}

// awaited reports whether err means that a newly started replica is waiting for another's status record.
func awaited(err error) bool { return strings.Contains(err.Error(), "has no status record") }

// order is one run of TestD13AnyOrderEndsAlike.
type order struct {
	*fleet
	random  *rand.Rand
	names   []string
	issued  map[string][]*x509.Certificate // by identity
	revoked map[string]bool
	roaming agent
}

func (o *order) pick() *replica { return o.replicas[o.names[o.random.IntN(len(o.names))]] }

// step performs a random action on a random replica.
func (o *order) step() error {
	r := o.pick()
	ctx := o.t.Context()
	ids := []string{web, db, "spiffe://cluster.local/ns/foo/sa/x", "spiffe://cluster.local/ns/foo/sa/y"}
	id := ids[o.random.IntN(len(ids))]
	switch o.random.IntN(9) {
	case 0, 1:
		o.issued[id] = append(o.issued[id], r.issue(id, "n1"))
	case 2:
		if o.revoked[id] {
			return nil
		}
		o.revoked[id] = true
		_, err := r.revoke(document.Predicate{SPIFFEID: id})
		return err
	case 3:
		r.authority.Refresh(ctx)
	case 4:
		return r.statusRecords.Read(ctx)
	case 5:
		return r.statusRecords.Write(ctx)
	case 6:
		if o.random.IntN(3) == 0 {
			r.end()
			o.open(r.name)
		}
	case 7:
		o.roaming.visit(r)
	default:
		if err := r.manager.Refresh(ctx); err != nil && !awaited(err) {
			return err
		}
	}
	return nil
}

// all runs the given number of rounds of every replica's background work.
func (o *order) all(rounds int) {
	o.t.Helper()
	for range rounds {
		for _, n := range o.names {
			r := o.replicas[n]
			r.authority.Refresh(o.t.Context())
			r.manager.due = time.Time{}
			if err := errors.Join(r.statusRecords.Write(o.t.Context()), r.statusRecords.Read(o.t.Context()), r.manager.Refresh(o.t.Context())); err != nil && !awaited(err) {
				o.t.Fatal(err)
			}
		}
	}
}

func anyOrder(t *testing.T, random *rand.Rand) {
	o := &order{fleet: newFleet(t), random: random, names: []string{"a", "b", "c"}, issued: map[string][]*x509.Certificate{}, revoked: map[string]bool{}}
	o.gather = 0 // the worst case: nobody waits for others
	for _, n := range o.names {
		o.open(n)
	}
	for range 60 {
		if err := o.step(); err != nil {
			t.Fatal(err)
		}
	}
	o.all(4)
	var want []*x509.Certificate
	for id := range o.revoked {
		want = append(want, o.issued[id]...)
	}
	versions := o.shop.writes.Load()
	o.settled("in the end", want...)
	for range 10 {
		if r := o.pick(); o.roaming.visit(r) {
			t.Errorf("%s has older CRLs in the end", r.name)
		}
	}
	o.all(2) // further rounds must write nothing
	if n := o.shop.writes.Load(); n != versions {
		t.Errorf("with nothing to do there are %d more versions of the document", n-versions)
	}
	certs := 0
	for _, all := range o.issued {
		certs += len(all)
	}
	if limit := int64(10 + 4*len(o.revoked) + certs); versions > limit { // a certificate that is found late takes a number
		t.Errorf("%d revocations of %d certificates made %d versions of the document", len(o.revoked), certs, versions)
	}
}

// A refresh loads any version that appears while it runs, but publishes and acknowledges the one that it began with.
func TestVersionThatAppearsDuringARefreshIsNotSkipped(t *testing.T) {
	a := newFleet(t, "a").replicas["a"]
	before := a.authority.Document().Version
	for range 2 { // the first stores a CRL number
		if err := a.manager.Refresh(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	got := a.statusRecords.Mine().Acknowledged
	want := a.authority.Document().Version
	if got != want || want == before {
		t.Errorf("acknowledged version %d; the document went from %d to %d", got, before, want)
	}
}
