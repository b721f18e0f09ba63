package authority

import (
	"bytes"
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/memkeys"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// beside returns the config of another replica on the same store, with its own audit log and high-water mark.
func beside(t *testing.T, c Config, name string) Config {
	t.Helper()
	log, err := audit.Open(filepath.Join(t.TempDir(), "audit.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	c.Replica = name
	c.Log = log
	c.MarkFile = filepath.Join(t.TempDir(), "state.mark")
	return c
}

// recorded wraps a store. It keeps every document written, counts calls, and can inject failures.
type recorded struct {
	store.Store
	calls atomic.Int64
	down  atomic.Bool
	lose  atomic.Bool // the next change is stored, but its response is lost

	mu   sync.Mutex // guards data, and keeps it in the order of the store
	data [][]byte
}

var errDown = errors.New("the store is down")

func (r *recorded) Load(ctx context.Context) ([]byte, uint64, error) {
	r.calls.Add(1)
	if r.down.Load() {
		return nil, 0, errDown
	}
	return r.Store.Load(ctx)
}

func (r *recorded) Create(ctx context.Context, version uint64, data []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.Store.Create(ctx, version, data)
	if err == nil {
		r.data = append(r.data, bytes.Clone(data))
	}
	return err
}

func (r *recorded) Replace(ctx context.Context, old, next uint64, data []byte) error {
	r.calls.Add(1)
	if r.down.Load() {
		return errDown
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.Store.Replace(ctx, old, next, data)
	if err == nil {
		r.data = append(r.data, bytes.Clone(data))
		if r.lose.Swap(false) {
			err = errDown
		}
	}
	return err
}

func (r *recorded) Acquire(ctx context.Context, holder string, lifetime time.Duration) (bool, string, error) {
	r.calls.Add(1)
	if r.down.Load() {
		return false, "", errDown
	}
	return r.Store.Acquire(ctx, holder, lifetime)
}

// history decodes every stored version, and fails the test unless each has the hash of its predecessor.
func (r *recorded) history(t *testing.T, c Config) []*document.Document {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []*document.Document
	for i, data := range r.data {
		d, err := document.Decode(data, uint64(i+1), c.Sealer)
		if err != nil {
			t.Fatal(err)
		}
		if i > 0 {
			if sum := sha256.Sum256(r.data[i-1]); d.Previous != hex.EncodeToString(sum[:]) {
				t.Errorf("version %d does not follow the one before", d.Version)
			}
		}
		all = append(all, d)
	}
	return all
}

func record(c Config) (Config, *recorded) {
	r := &recorded{Store: c.Store}
	c.Store = r
	return c, r
}

// TestEveryChangeIsTriedAgain checks that each kind of change is retried after a conflict with another replica's write,
// and that both changes are kept.
func TestEveryChangeIsTriedAgain(t *testing.T) {
	root, rootCert := parentCA(t)
	who := "unix:test"
	id, err := trust.ParseID("spiffe://cluster.local/ns/a/sa/b")
	if err != nil {
		t.Fatal(err)
	}
	revoke := func(k *Manager) error {
		_, err := k.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: id.String()}, Time: time.Now(), Actor: who})
		return err
	}
	offline := func(c *Config) {
		c.Roots = []*x509.Certificate{rootCert}
		c.Parented = true
	}
	request := func(k *Manager) []*x509.Certificate {
		der, err := k.Requests.ForAdmin(t.Context(), who, "", false)
		if err != nil {
			t.Fatal(err)
		}
		return []*x509.Certificate{answer(t, root, der, time.Hour)}
	}
	var chain []*x509.Certificate
	for name, tc := range map[string]struct {
		config func(*Config)
		before func(k *Manager)
		do     func(k *Manager) error
		done   func(d *document.Document) bool
	}{
		"revoke":  {do: revoke, done: func(d *document.Document) bool { return d.Revocations(id.Domain())[1].SPIFFEID == id.String() }},
		"restore": {before: func(k *Manager) { _ = revoke(k) }, do: func(k *Manager) error { return k.Revoker.Restore(t.Context(), who, id, time.Now()) }, done: func(d *document.Document) bool { return d.Revocations(id.Domain())[0].Restored != nil }},
		"forget":  {do: func(k *Manager) error { return k.Forget(t.Context(), who, "c") }, done: func(d *document.Document) bool { return len(d.Live()) == 2 }},
		"prepare": {do: func(k *Manager) error { return k.Renewer.prepare(t.Context()) }, done: func(d *document.Document) bool { return d.Prepared(id.Domain()) != nil }},
		"activate": {before: func(k *Manager) { _ = k.Renewer.prepare(t.Context()) }, do: func(k *Manager) error {
			return k.Activator.activate(t.Context(), k.ChangeAsLeader, k.Document().Prepared(id.Domain()).ID)
		}, done: func(d *document.Document) bool {
			return len(d.State(id.Domain()).Authorities) == 3 && d.Prepared(id.Domain()) == nil
		}},
		"renew":   {do: func(k *Manager) error { return k.Renewer.renew(t.Context()) }, done: func(d *document.Document) bool { return len(d.State(id.Domain()).Authorities) == 3 }},
		"request": {config: offline, do: func(k *Manager) error { request(k); return nil }, done: func(d *document.Document) bool { return d.State(id.Domain()).Requested != nil }},
		"import":  {config: offline, before: func(k *Manager) { chain = request(k) }, do: func(k *Manager) error { return k.Importer.Import(t.Context(), who, chain) }, done: func(d *document.Document) bool { return d.State(id.Domain()).Requested == nil }},
		"request by driver": {config: offline, do: func(k *Manager) error {
			_, err := k.Requests.ForParent(t.Context(), who, ExternalRoot{Domain: k.CurrentDomain()})
			return err
		}, done: func(d *document.Document) bool { return d.State(id.Domain()).Requested != nil }},
		"import by driver": {config: offline, before: func(k *Manager) { chain = request(k) }, do: func(k *Manager) error { return k.Importer.ImportAsLeader(t.Context(), who, chain) }, done: func(d *document.Document) bool { return d.State(id.Domain()).Requested == nil }},
	} {
		t.Run(name, func(t *testing.T) {
			c, r := record(quick(t, t.TempDir()))
			if tc.config != nil {
				tc.config(&c)
			}
			c.Replica = "a"
			if _, err := Init(t.Context(), c, who); err != nil {
				t.Fatal(err)
			}
			a := open(t, c)
			b := open(t, beside(t, c, "b"))
			open(t, beside(t, c, "c"))
			lead(t, a)
			if tc.before != nil {
				tc.before(a)
			}
			other := document.Revocation{Predicate: document.Predicate{Serial: "01"}, Time: time.Now(), Actor: who}
			if _, err := b.Revoker.Revoke(t.Context(), other); err != nil {
				t.Fatal(err)
			}
			if stale := a.Document().Version; stale >= b.Document().Version {
				t.Fatal("there will be no conflict")
			}
			if err := tc.do(a); err != nil {
				t.Fatal(err)
			}
			d := a.Document()
			kept := false
			for _, r := range d.Revocations(id.Domain()) {
				kept = kept || r.Serial == other.Serial
			}
			if !kept || !tc.done(d) {
				t.Errorf("something is lost: the other's is there %v, ours %v", kept, tc.done(d))
			}
			b.Refresh(t.Context())
			if b.Document().Version != d.Version || !strings.HasPrefix(d.By, "a ") {
				t.Errorf("versions %d and %d, by %q", d.Version, b.Document().Version, d.By)
			}
			r.history(t, c)
		})
	}
}

// TestActivatedTwice checks that activating a prepared issuer is idempotent, because an admin's import and the leader
// may both do it.
func TestActivatedTwice(t *testing.T) {
	c := quick(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	b := open(t, beside(t, c, "b"))
	if err := a.Renewer.prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	id := a.Document().Prepared(c.Domain).ID
	for _, err := range []error{a.Activator.activate(t.Context(), a.ChangeAsLeader, id), b.Activator.activate(t.Context(), b.Change, id)} {
		if err != nil {
			t.Error(err)
		}
	}
	if err := b.Activator.activate(t.Context(), b.Change, "ab"); err == nil || !strings.Contains(err.Error(), "is no longer prepared") {
		t.Errorf("one that nobody knows: %v", err)
	}
	if b.Signing.issuer.Load().SKI() != id || b.Document().Version != a.Document().Version {
		t.Error("they differ")
	}
}

// Of two concurrent requests one wins and the other gets an error. A caller never replaces a request that it has not
// seen.
func TestRequestsAtTheSameTime(t *testing.T) {
	root, rootCert := parentCA(t)
	c := quick(t, t.TempDir())
	c.Roots = []*x509.Certificate{rootCert}
	c.Parented = true
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := open(t, c)
	b := open(t, beside(t, c, "b"))
	der, err := b.Requests.ForAdmin(t.Context(), "test", "", false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Requests.ForAdmin(t.Context(), "test", "", false); err == nil || !strings.Contains(err.Error(), "concurrently; try again") {
		t.Errorf("got %v", err)
	}
	if again, err := a.Requests.ForAdmin(t.Context(), "test", "", false); err != nil || len(again) == 0 {
		t.Errorf("asked again: %v", err)
	}
	chain := []*x509.Certificate{answer(t, root, der, time.Hour)}
	if err := a.Importer.Import(t.Context(), "test", chain); err != nil {
		t.Fatal(err)
	}
	if err := b.Importer.Import(t.Context(), "test", chain); err == nil || !strings.Contains(err.Error(), "concurrently") {
		t.Errorf("imported twice: %v", err)
	}
	issue(t, b) // the conflict made b load the new issuer
}

// TestFollowerSwapsIssuersWithoutAGap checks that a follower issues without interruption while the leader activates
// several issuers in turn, and that it switches to each.
func TestFollowerSwapsIssuersWithoutAGap(t *testing.T) {
	c := quick(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	b := open(t, beside(t, c, "b"))
	go c.Store.Watch(t.Context(), b.Wake)
	done := make(chan struct{})
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() { b.Replica.Run(ctx) })
	var issuing atomic.Value // the issuer with which b last began a certificate
	running.Go(func() {
		for {
			select {
			case <-done:
				return
			default:
				i, err := b.Signing.Issuer()
				if err != nil {
					t.Errorf("a gap: %v", err)
					return
				}
				issuing.Store(i.SKI())
				issue(t, b)
			}
		}
	})
	for range 4 {
		if err := a.Renewer.prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := a.Activator.activate(t.Context(), a.ChangeAsLeader, a.Document().Prepared(c.Domain).ID); err != nil {
			t.Fatal(err)
		}
		for want := a.Signing.issuer.Load().SKI(); issuing.Load() != want && !t.Failed(); {
			time.Sleep(time.Millisecond)
		}
	}
	close(done)
	cancel()
	running.Wait()
}

// TestActiveIssuerThatCannotBeOpened checks that a replica that cannot open the active issuer's key stops issuing,
// reports why, and resumes once it can. Other replicas are unaffected.
func TestActiveIssuerThatCannotBeOpened(t *testing.T) {
	c := quick(t, t.TempDir())
	shared := memkeys.New()
	c.Keys = shared
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	other := beside(t, c, "b")
	locked := &lockable{Store: shared}
	other.Keys = locked
	b := open(t, other)
	issue(t, b)
	locked.shut.Store(true)
	if err := a.Renewer.renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.Refresh(t.Context())
	if _, err := b.Signing.Issuer(); err == nil || !strings.Contains(err.Error(), "the token is locked") || b.Signing.InUse() != nil {
		t.Errorf("it may sign with something: %v", err)
	}
	if b.Document().Version != a.Document().Version {
		t.Error("it does not take the document over")
	}
	issue(t, a)
	locked.shut.Store(false)
	b.Refresh(t.Context())
	issue(t, b)
	if b.Signing.issuer.Load().SKI() != a.Signing.issuer.Load().SKI() {
		t.Error("another issuer is in use")
	}
}

// TestLeaderThatLostItsKeysLeavesThemToOthers checks that a leader that cannot open the root key releases the lease, so
// that another replica can prepare the next issuer.
func TestLeaderThatLostItsKeysLeavesThemToOthers(t *testing.T) {
	c := quick(t, t.TempDir())
	shared := memkeys.New()
	locked := &lockable{Store: shared}
	c.Keys = locked
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	other := beside(t, c, "b")
	other.Keys = shared
	b := open(t, other)
	a.Refresh(t.Context())
	if a.Renewer.reconcile(t.Context(), time.Now()); !a.Election.TakeLease(t.Context()) {
		t.Fatal("one that is well gives the lease up")
	}
	locked.shut.Store(true)
	later := a.Signing.InUse().Certificate().NotAfter.Add(-time.Second)
	a.Renewer.reconcile(t.Context(), later)
	if a.Document().Prepared(c.Domain) != nil {
		t.Fatal("there is an issuer without the root's key")
	}
	if a.Election.TakeLease(t.Context()) {
		t.Error("it keeps the lease")
	}
	lead(t, b)
	if b.Renewer.reconcile(t.Context(), later); b.Document().Prepared(c.Domain) == nil {
		t.Error("the other one prepares nothing")
	}
}

// TestIssuersThatAreGoneAreNotHeld checks that issuers removed from the document are dropped from memory, since each
// holds a private key.
func TestIssuersThatAreGoneAreNotHeld(t *testing.T) {
	c := quick(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	for range 3 {
		if err := a.Renewer.renew(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if n := a.cache.Len(); n != 4 {
		t.Errorf("%d issuers are held, of 4 that have live leaves", n)
	}
	err := a.Change(t.Context(), func(next *document.Document) error {
		state := next.State(c.Domain)
		state.Authorities = slices.DeleteFunc(state.Authorities, func(x document.Authority) bool { return x.State == document.StateRetiring })
		return nil
	})
	if n := a.cache.Len(); err != nil || n != 1 {
		t.Errorf("%d issuers are held, of 1 in the document; %v", n, err)
	}
	issue(t, a)
}

// lockable is a key store whose Open fails while shut is set.
type lockable struct {
	*memkeys.Store
	shut atomic.Bool
}

var errLocked = errors.New("the token is locked")

func (l *lockable) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if l.shut.Load() {
		return nil, errLocked
	}
	return l.Store.Open(ctx, ref)
}

// TestStoreDownAndBack checks that replicas keep issuing during a store outage but change nothing, and that an overdue
// issuer renewal begins once the store is back.
func TestStoreDownAndBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, r := record(quick(t, t.TempDir()))
		c.Replica = "a"
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		a := open(t, c)
		b := open(t, beside(t, c, "b"))
		var running sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for _, k := range []*Manager{a, b} {
			running.Go(func() {
				if err := k.Run(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Minute)
		r.down.Store(true)
		began := time.Now()
		stored := len(r.history(t, c))
		first := a.Signing.issuer.Load()
		// Simulating days of polling would be slow, so pass Renewer.reconcile a time past half of the issuer's one-week
		// lifetime.
		time.Sleep(20 * time.Minute)
		for _, k := range []*Manager{a, b} {
			k.Renewer.reconcile(t.Context(), time.Now().Add(4*24*time.Hour))
			issue(t, k)
			at, why := k.Fresh()
			if !errors.Is(why, errDown) || at.After(began) || k.Err() != nil || k.IsLeader() {
				t.Errorf("confirmed at %s, %v; %v; drives %v", at, why, k.Err(), k.IsLeader())
			}
			if _, err := k.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{Serial: "01"}, Time: time.Now(), Actor: "test"}); !errors.Is(err, errDown) {
				t.Errorf("a revocation that nobody stored: %v", err)
			}
			if k.Signing.issuer.Load().SKI() != first.SKI() {
				t.Error("another issuer is in use")
			}
		}
		if n := len(r.history(t, c)); n != stored {
			t.Errorf("%d documents were stored meanwhile", n-stored)
		}
		r.down.Store(false)
		time.Sleep(30 * time.Second)
		for _, k := range []*Manager{a, b} {
			if _, why := k.Fresh(); why != nil {
				t.Error(why)
			}
			k.Renewer.reconcile(t.Context(), time.Now().Add(4*24*time.Hour))
		}
		time.Sleep(30 * time.Second)
		if a.Document().Prepared(c.Domain) == nil || b.Document().Version != a.Document().Version {
			t.Error("nothing is prepared after the store is back")
		}
		cancel()
		running.Wait()
		r.history(t, c)
	})
}

func TestNoStoreCallOnTheIssuingPath(t *testing.T) {
	c, r := record(quick(t, t.TempDir()))
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	issue(t, k)
	before := r.calls.Load()
	for range 200 {
		issue(t, k)
		_, _ = k.Fresh()
		_, _, _ = k.AgentMarks.Current()
		if k.Err() != nil || k.Document() == nil || !k.IsLeader() {
			t.Fatal("not well")
		}
	}
	if n := r.calls.Load() - before; n != 0 || before == 0 {
		t.Errorf("%d calls of the store for 200 certificates; %d before", n, before)
	}
}

// The replicas' files change at different times. The leader prepares the issuer in its files, no replica signs with it
// until all hold it, and a replica without the active issuer's key is not ready.
func TestD7PluggedInFilesOfSeveralReplicas(t *testing.T) {
	c := quick(t, t.TempDir())
	made := newCA(t, c)
	var next ca.Created
	var ks []*Manager
	var cs []Config
	for i, name := range []string{"a", "b"} {
		own := c
		if i > 0 {
			own = beside(t, c, name)
		}
		own.Replica = name
		own.Plugged = &Plugged{Dir: t.TempDir(), Layout: plugged.CACerts}
		writePlugged(t, own.Plugged.Dir, made, made.Root)
		if i == 0 {
			if _, err := Init(t.Context(), own, "test"); err != nil {
				t.Fatal(err)
			}
		}
		ks = append(ks, open(t, own))
		cs = append(cs, own)
	}
	a := ks[0]
	b := ks[1]
	issue(t, b)
	lead(t, a)
	a.Activator.Announce(func(ctx context.Context) error { b.Refresh(ctx); return b.HoldsPrepared(ctx) })
	root, err := ca.NewIssuer(ca.IssuerConfig{Domain: c.Domain, Key: made.RootKey, Chain: []*x509.Certificate{made.Root}, Bundle: a.Signing.issuer.Load().Bundle(), LogID: ca.MinLogID, Log: c.Log})
	if err != nil {
		t.Fatal(err)
	}
	next = *made
	next.Issuer, next.IssuerKey, err = root.NewIssuer(t.Context(), 24*time.Hour, audit.Requester{})
	if err != nil {
		t.Fatal(err)
	}
	change := func(k *Manager, made *ca.Created) {
		t.Helper()
		p := k.config.Plugged
		writePlugged(t, p.Dir, made, made.Root)
		set, err := plugged.Read(p.Dir, p.Layout)
		if err != nil {
			t.Fatal(err)
		}
		if err := k.Files.Take(t.Context(), set); err != nil {
			t.Fatal(err)
		}
	}
	first := hex.EncodeToString(made.Issuer.SubjectKeyId)
	second := hex.EncodeToString(next.Issuer.SubjectKeyId)
	expect := func(when, active string, prepared bool) {
		t.Helper()
		for _, k := range ks {
			k.Refresh(t.Context())
			if i, err := k.Signing.Issuer(); err != nil || i.SKI() != active || (k.Document().Prepared(c.Domain) != nil) != prepared {
				t.Errorf("%s, %s: %v, %v", when, k.ReplicaName(), err, k.Document().Prepared(c.Domain))
			} else {
				issue(t, k)
			}
		}
	}

	// The follower's files change first: it loads the new issuer, but the document does not change.
	version := a.Document().Version
	change(b, &next)
	b.Reconcile(t.Context())
	expect("changed at who does not drive", first, false)
	if a.Document().Version != version {
		t.Error("who does not drive changed the document")
	}
	change(b, made)
	// The leader's files change first: the issuer is prepared, but not activated until the follower has it.
	b.cache.evict(func(id string) bool { return id != second })
	change(a, &next)
	a.Reconcile(t.Context())
	expect("prepared", first, true)
	if err := b.HoldsPrepared(t.Context()); err == nil || !strings.Contains(err.Error(), "lack its key") {
		t.Errorf("it holds what its files do not have: %v", err)
	}
	if all, err := b.CRLs.Signers(t.Context()); err != nil || len(all) != 2 || all[1].Issuer != nil || !all[1].Retry {
		t.Errorf("for a CRL it can be tried again: %+v, %v", all, err)
	}
	change(b, &next)
	a.Reconcile(t.Context())
	expect("when both hold it", second, false)

	// A replica that starts with the old files is not ready, and does not reactivate the old issuer.
	writePlugged(t, cs[1].Plugged.Dir, made, made.Root)
	old := open(t, cs[1])
	if _, err := old.Signing.Issuer(); err == nil || !strings.Contains(err.Error(), "names issuer "+second) || !strings.Contains(err.Error(), "they contain issuer "+first) {
		t.Errorf("with the former files: %v", err)
	}
	if err := c.Store.GiveUp(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	lead(t, old)
	version = old.Document().Version
	old.Reconcile(t.Context())
	if old.Document().Version != version {
		t.Error("former files brought the former issuer back")
	}
	writePlugged(t, cs[1].Plugged.Dir, &next, made.Root)
	set, err := plugged.Read(cs[1].Plugged.Dir, plugged.CACerts)
	if err != nil {
		t.Fatal(err)
	}
	if err := old.Files.Take(t.Context(), set); err != nil {
		t.Fatal(err)
	}
	issue(t, old)
}

// TestD4ImportWaitsForReplicas checks that an issuer imported by an admin or from a parent CA stays prepared until all
// replicas have it, or until the active issuer is about to expire. A single server does not wait.
func TestD4ImportWaitsForReplicas(t *testing.T) {
	for _, alone := range []bool{false, true} {
		t.Run(fmt.Sprint("alone ", alone), func(t *testing.T) {
			root, rootCert := parentCA(t)
			c := quick(t, t.TempDir())
			c.Roots = []*x509.Certificate{rootCert}
			c.Parented = true
			if _, err := Init(t.Context(), c, "test"); err != nil {
				t.Fatal(err)
			}
			a := openAsLeader(t, c)
			if !alone {
				open(t, beside(t, c, "b"))
				a.Refresh(t.Context())
			}
			ask := func() []*x509.Certificate {
				der, err := a.Requests.ForAdmin(t.Context(), "test", "", false)
				if err != nil {
					t.Fatal(err)
				}
				return []*x509.Certificate{answer(t, root, der, 30*24*time.Hour)}
			}
			if err := a.Importer.Import(t.Context(), "test", ask()); err != nil { // the first issuer does not wait
				t.Fatal(err)
			}
			first := a.Signing.issuer.Load().SKI()
			lacks := errors.New("replica b lacks it")
			var why error = lacks
			a.Activator.Announce(func(context.Context) error { return why })
			err := a.Importer.Import(t.Context(), "test", ask())
			if alone {
				if err != nil || a.Signing.issuer.Load().SKI() == first {
					t.Errorf("alone, it waits: %v", err)
				}
				return
			}
			if !errors.Is(err, lacks) || !strings.Contains(err.Error(), "is prepared; it starts signing once") || a.Signing.issuer.Load().SKI() != first {
				t.Errorf("it is used, or nobody is told that it waits: %v", err)
			}
			if err := a.Importer.ImportAsLeader(t.Context(), "test", ask()); err != nil || a.Signing.issuer.Load().SKI() != first {
				t.Errorf("a parent's: %v", err)
			}
			next := a.Document().Prepared(c.Domain).ID
			now := time.Now()
			a.Renewer.reconcile(t.Context(), now.Add(25*time.Hour))
			if a.Signing.issuer.Load().SKI() != first {
				t.Error("it is used, though a replica lacks it")
			}
			why = nil
			a.Renewer.reconcile(t.Context(), now.Add(25*time.Hour))
			if a.Signing.issuer.Load().SKI() != next {
				t.Error("it is not used, though all have it")
			}
			if err := a.Importer.ImportAsLeader(t.Context(), "test", ask()); err != nil {
				t.Fatal(err)
			}
			why = lacks
			last := a.Document()
			if p := last.Prepared(c.Domain); p != nil { // why was nil, so the import was activated at once
				t.Errorf("prepared %s", p.ID)
			}
			if err := a.Importer.ImportAsLeader(t.Context(), "test", ask()); err != nil {
				t.Fatal(err)
			}
			next = a.Document().Prepared(c.Domain).ID
			a.Renewer.reconcile(t.Context(), a.Signing.issuer.Load().NotAfter().Add(-time.Hour))
			if a.Signing.issuer.Load().SKI() != next {
				t.Error("the one in use is about to end, and the next one waits")
			}
		})
	}
}

// TestForget checks that Forget refuses the calling replica and unknown names, and audits the actor. A forgotten
// replica stays in the document until its certificates have expired.
func TestForget(t *testing.T) {
	dir := t.TempDir()
	c := quick(t, dir)
	c.Replica = "a"
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	a := openAsLeader(t, c)
	lost := beside(t, c, "b")
	open(t, lost)
	if err := c.Store.PutStatusRecord(t.Context(), "b", []byte("note")); err != nil {
		t.Fatal(err)
	}
	if err := a.Forget(t.Context(), "unix:root", "a"); err == nil || !strings.Contains(err.Error(), "is this server") {
		t.Errorf("itself: %v", err)
	}
	if err := a.Forget(t.Context(), "unix:root", "c"); err == nil || !strings.Contains(err.Error(), "known replicas: a, b") {
		t.Errorf("nobody: %v", err)
	}
	for range 2 { // Forget is idempotent
		if err := a.Forget(t.Context(), "unix:root", "b"); err != nil {
			t.Fatal(err)
		}
	}
	version := a.Document().Version
	a.DropDead(t.Context(), time.Now().Add(89*24*time.Hour))
	if a.Document().Version != version || len(a.Document().Logs) != 2 {
		t.Error("it was dropped while certificates of it may live")
	}
	a.DropDead(t.Context(), time.Now().Add(91*24*time.Hour))
	notes, err := c.Store.StatusRecords(t.Context())
	if err != nil || len(notes) != 0 || len(a.Document().Logs) != 1 {
		t.Errorf("notes %v, replicas %+v, %v", notes, a.Document().Logs, err)
	}
	if log, err := os.ReadFile(filepath.Join(dir, "audit.jsonl")); err != nil || !strings.Contains(string(log), `replica forget \"b\"`) || !strings.Contains(string(log), "unix:root") {
		t.Errorf("the audit log does not tell of it: %v", err)
	}
	// With no server running, a replica that lost its high-water mark can be forgotten under its own name, and then
	// starts.
	if err := os.Remove(c.MarkFile); c.MarkFile != "" && err != nil {
		t.Fatal(err)
	}
	lone := beside(t, c, "b")
	open(t, lone)
	if err := os.Remove(lone.MarkFile); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), lone); err == nil {
		t.Error("a lost mark is not missed")
	}
	if err := replica.Forget(t.Context(), lone.Store, lone.Sealer, lone.Log, "unix:root", "b"); err != nil {
		t.Fatal(err)
	}
	issue(t, open(t, lone))
}

// TestD9MarkOfInit checks that Init resets a high-water mark left by an earlier authority, and that an Init that fails
// with a conflict leaves the mark unchanged.
func TestD9MarkOfInit(t *testing.T) {
	dir := t.TempDir()
	c := quick(t, dir)
	c.MarkFile = filepath.Join(dir, "state.mark")
	if err := replica.WriteHighWaterMark(c.MarkFile, c.Domain, c.Sealer, replica.Mark{Version: 77, Hash: "ab"}); err != nil {
		t.Fatal(err)
	}
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	if m, err := replica.ReadHighWaterMark(c.MarkFile, c.Domain, c.Sealer); err != nil || m.Version != 0 {
		t.Errorf("%+v, %v", m, err)
	}
	open(t, c)
	if m, err := replica.ReadHighWaterMark(c.MarkFile, c.Domain, c.Sealer); err != nil || m.Version != 1 {
		t.Errorf("%+v, %v", m, err)
	}
	if _, err := Init(t.Context(), c, "test"); !errors.Is(err, store.ErrConflict) {
		t.Error(err)
	}
	if m, err := replica.ReadHighWaterMark(c.MarkFile, c.Domain, c.Sealer); err != nil || m.Version != 1 {
		t.Errorf("an init that made nothing changed the mark: %+v, %v", m, err)
	}
}

// TestAnyInterleaving checks that random restarts, pauses, late updates and leader changes leave a linear version
// history, and that each replica always uses the issuer that is active in its copy of the document.
func TestAnyInterleaving(t *testing.T) {
	rounds := 12
	if !process.Full() {
		rounds = 4
	}
	for round := range rounds {
		t.Run(fmt.Sprint(round), func(t *testing.T) { interleave(t, testenv.Rand(t)) })
	}
}

func interleave(t *testing.T, rng *rand.Rand) {
	synctest.Test(t, func(t *testing.T) {
		c, r := record(quick(t, t.TempDir()))
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		names := []string{"a", "b", "c"}
		configs := map[string]Config{}
		ks := map[string]*Manager{}
		for _, name := range names {
			configs[name] = beside(t, c, name)
			ks[name] = open(t, configs[name])
		}
		type signature struct {
			version uint64 // of the signer's document
			ski     string
		}
		var signed []signature
		clock := time.Now()
		step := func(k *Manager) {
			switch rng.IntN(10) {
			case 9: // the answer to the next change is lost
				r.lose.Store(true)
			case 0, 1:
				k.Refresh(t.Context())
			case 2, 3:
				k.Election.TakeLease(t.Context())
			case 4: // a pause, during which the document and the lease may become stale
				time.Sleep(time.Duration(rng.IntN(20)) * time.Second)
			case 5: // killed, and started again
				name := k.ReplicaName()
				ks[name] = open(t, configs[name])
			case 6: // reconcile at a random point in the issuer's lifetime
				clock = time.Now().Add(time.Duration(rng.IntN(7*24)) * time.Hour)
				k.Renewer.reconcile(t.Context(), clock)
			case 7:
				if next := k.Document().Prepared(c.Domain); next != nil {
					err := k.Activator.activate(t.Context(), k.ChangeAsLeader, next.ID)
					if err != nil && !errors.Is(err, replica.ErrNotLeader) && !strings.Contains(err.Error(), "is no longer prepared") {
						t.Error(err)
					}
				}
			case 8:
				if err := k.Renewer.prepare(t.Context()); err != nil && !errors.Is(err, replica.ErrNotLeader) {
					t.Error(err)
				}
			}
		}
		for range 150 {
			step(ks[names[rng.IntN(len(names))]])
			for _, k := range ks {
				i, err := k.Signing.Issuer()
				if err != nil {
					t.Fatal(err)
				}
				signed = append(signed, signature{k.Document().Version, i.SKI()})
			}
		}
		history := r.history(t, c)
		active := func(d *document.Document) (ids []string) {
			for _, x := range d.State(c.Domain).Authorities {
				if x.Kind == document.KindIssuer && x.State == document.StateActive {
					ids = append(ids, x.ID)
				}
			}
			return ids
		}
		for _, d := range history {
			if ids := active(d); len(ids) != 1 {
				t.Errorf("version %d has %d active issuers", d.Version, len(ids))
			}
		}
		issuers := map[string]bool{}
		for _, s := range signed {
			issuers[s.ski] = true
			if want := active(history[s.version-1])[0]; s.ski != want {
				t.Errorf("at version %d %s signed, and %s is active", s.version, s.ski, want)
			}
		}
		term := uint64(0)
		for _, d := range history {
			if d.Leader == nil {
				continue
			}
			if d.Leader.Term < term {
				t.Errorf("version %d goes back to term %d", d.Version, d.Leader.Term)
			}
			term = d.Leader.Term
		}
		if len(history) < 10 || term < 2 {
			t.Logf("little happened: %d versions, %d terms, %d issuers", len(history), term, len(issuers))
		}
	})
}
