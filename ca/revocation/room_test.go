package revocation

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

const (
	flooder = "spiffe://cluster.local/ns/evil/sa/flood"
	day     = 24 * time.Hour
)

// smallFleet opens replicas whose CRLs have the given limits. They do not run; see converge.
func smallFleet(t *testing.T, short, full int, names ...string) *fleet {
	f := newFleet(t)
	f.gather = 0
	for _, name := range names {
		r := f.open(name)
		r.manager.limits.maxSmall = min(short*3/4, smallEntries)
		r.manager.limits.maxEntries = short
		r.manager.limits.maxFull = full
	}
	f.converge()
	return f
}

// converge has the replicas exchange their state until a round writes no document and changes no status record.
func (f *fleet) converge() {
	f.t.Helper()
	state := func() string {
		s := fmt.Sprint(f.shop.writes.Load())
		for _, name := range []string{"a", "b", "c"} {
			if r := f.replicas[name]; r != nil {
				n := r.statusRecords.Mine()
				s += fmt.Sprint(" ", n.Resolved, len(n.Revoked), n.Omitted)
			}
		}
		return s
	}
	for range 10 {
		before := state()
		ctx := f.t.Context()
		for _, r := range f.replicas {
			r.authority.Refresh(ctx)
			must(0, errors.Join(r.statusRecords.Read(ctx), r.manager.Refresh(ctx), r.statusRecords.Write(ctx)))
		}
		if state() == before {
			return
		}
	}
	f.t.Fatal("the replicas keep changing the CRLs")
}

// onCRLs returns the serials on a replica's short and full CRLs.
func (r *replica) onCRLs() (short, full map[string]bool) {
	l := r.last.Load()
	return serialsOn(l.CRLs), serialsOn(l.CRLs, l.FullCRLs)
}

func serialsOn(ders ...[][]byte) map[string]bool {
	out := map[string]bool{}
	for _, der := range slices.Concat(ders...) {
		for _, e := range must(x509.ParseRevocationList(der)).RevokedCertificateEntries {
			out[hex.EncodeToString(e.SerialNumber.Bytes())] = true
		}
	}
	return out
}

func lacking(crl map[string]bool, serials ...[]string) (n int) {
	for _, s := range slices.Concat(serials...) {
		if !crl[s] {
			n++
		}
	}
	return n
}

func (r *replica) missing() string { return strings.Join(r.manager.State().MissingLogs, "; ") }

// mustRevoke revokes at one replica, and lets the others follow.
func (r *replica) mustRevoke(p document.Predicate) *Result {
	result := must(r.revoke(p))
	r.converge()
	return result
}

// An identity with more certificates than the CRLs hold is revoked, and the revocations before and after it stay
// complete on every size of CRL.
func TestCRLEntriesAreBounded(t *testing.T) {
	t.Run("small limit", func(t *testing.T) { testFlood(t, 20, 100, 500) })
	t.Run("real limit", func(t *testing.T) {
		if !process.Full() {
			t.Skip("set CHANCERY_FULL=1")
		}
		testFlood(t, MaxEntries, MaxFullEntries, MaxFullEntries+100)
	})
	if maxListed != 1000 {
		t.Error("docs/reference/limits.md says that 1,000 are listed")
	}
}

func testFlood(t *testing.T, maxShort, maxFull, n int) {
	f := smallFleet(t, maxShort, maxFull, "a", "b")
	a := f.replicas["a"]
	b := f.replicas["b"]
	earlier := slices.Concat(a.seedFor(web, 2, time.Hour), b.seedFor(web, 2, time.Hour))
	a.seedFor(flooder, n, day)
	last := a.issue(flooder, "n1") // it expires first, so it gets no room
	later := slices.Concat(a.seedFor(db, 2, time.Hour), b.seedFor(db, 2, time.Hour))
	single := a.issue(web+"2", "n2")

	a.mustRevoke(document.Predicate{SPIFFEID: web})
	if r := a.mustRevoke(document.Predicate{SPIFFEID: flooder}); r.Delayed == nil && int(r.Count) != n+1 {
		t.Errorf("%d of %d certificates are counted", r.Count, n+1)
	}
	b.mustRevoke(document.Predicate{SPIFFEID: db})
	a.mustRevoke(document.Predicate{Serial: serial(single)})
	for _, r := range f.replicas {
		short, full := r.onCRLs()
		if k := lacking(short, earlier, later, serials(single)); k > 0 || len(short) != maxShort ||
			len(full) > maxFull || len(full) < maxFull-1 {
			t.Errorf("%s: the CRLs have %d and %d entries, and lack %d of other identities", r.name, len(short), len(full), k)
		}
		ders := r.last.Load().SmallCRLs
		if small := serialsOn(ders); lacking(small, earlier, later, serials(single)) > 0 ||
			len(small) != r.manager.limits.maxSmall || len(slices.Concat(ders...)) > 600<<10 {
			t.Errorf("%s: the small CRLs have %d entries in %d bytes, or lack others", r.name, len(small), len(slices.Concat(ders...)))
		}
		if revoked, sure := r.manager.Set().Certificate(last); !revoked || !sure || full[serial(last)] ||
			!r.manager.Set().Identity(flooder) {
			t.Errorf("%s: a certificate that is on no CRL can renew, or the identity is not blocked", r.name)
		}
		missing := r.manager.State().MissingLogs
		want := fmt.Sprintf("no room for %d ", n+1-(len(full)-9))
		if len(missing) != 1 || !strings.Contains(missing[0], want) || !strings.Contains(missing[0], flooder) ||
			!strings.Contains(missing[0], "rotate start --root") {
			t.Errorf("%s reports %q; want %q", r.name, missing, want)
		}
	}
	if !a.agentCRLs().Says(b.agentCRLs()) { // this also checks the sizes that agents accept
		t.Error("the replicas' CRLs differ")
	}
	if len(a.manager.matches.found) > 2*maxFull {
		t.Errorf("%d certificates are in memory", len(a.manager.matches.found))
	}
}

// A revocation by node or time that includes such an identity still lists everyone else, and names the identity.
func TestFloodInsideAWiderRevocation(t *testing.T) {
	for _, kind := range []string{"node", "time"} {
		t.Run(kind, func(t *testing.T) {
			f := smallFleet(t, 20, 100, "a", "b")
			var others []string
			for _, r := range f.replicas {
				r.seedFor(flooder, 300, day)
				others = append(others, r.seedFor(web, 5, time.Hour)...)
			}
			a := f.replicas["a"]
			p := document.Predicate{Cluster: "east", Node: "n1"}
			if kind == "time" {
				p = document.Predicate{IssuedBefore: new(time.Now())}
			}
			if dry := must(a.manager.Revoke(t.Context(), document.Revocation{Predicate: p, Time: time.Now()}, true)); dry.Count != 305 {
				t.Errorf("a dry run counts %d", dry.Count)
			}
			a.mustRevoke(p)
			if _, full := a.onCRLs(); lacking(full, others) > 0 || len(full) != 100 ||
				!strings.Contains(a.missing(), "`chancery revoke "+flooder+"`") {
				t.Errorf("%d entries lack %d of others; reported: %s", len(full), lacking(full, others), a.missing())
			}
			a.mustRevoke(document.Predicate{SPIFFEID: flooder})
			if short, _ := a.onCRLs(); lacking(short, others) > 0 || strings.Contains(a.missing(), p.String()) {
				t.Errorf("after revoking the identity, %d of others are missing: %s", lacking(short, others), a.missing())
			}
		})
	}
}

// A replica that is down cannot shrink its share of the entries, so the limit is applied when the CRLs are built.
func TestFloodOnAReplicaThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := smallFleet(t, 20, 100, "a", "b")
		a := f.replicas["a"]
		b := f.replicas["b"]
		b.seedFor(flooder, 150, time.Hour)
		a.mustRevoke(document.Predicate{SPIFFEID: flooder})
		b.end()
		others := a.seedFor(db, 30, day)
		a.mustRevoke(document.Predicate{SPIFFEID: db})
		if _, full := a.onCRLs(); lacking(full, others) > 0 || len(full) != 100 ||
			!strings.Contains(a.missing(), "no room for 30 certificates") {
			t.Errorf("%d entries lack %d of others; reported: %s", len(full), lacking(full, others), a.missing())
		}
		time.Sleep(time.Hour + expiryGrace + refillEvery)
		f.converge()
		if _, full := a.onCRLs(); len(full) != 30 || strings.Contains(a.missing(), "no room") {
			t.Errorf("after they expired there are %d entries; reported: %s", len(full), a.missing())
		}
	})
}

// narrowShop has small status records.
type narrowShop struct{ *shop }

func (narrowShop) StatusRecordLimit() int { return 16 << 10 }

func TestStatusRecordIsSharedInTurns(t *testing.T) {
	f := smallFleet(t, MaxEntries, MaxFullEntries, "a")
	a := f.replicas["a"]
	a.statusRecords = statusrecord.Open(statusrecord.Config{Store: narrowShop{f.shop}, Sealer: f.ca.Sealer, Domain: td, Replica: "a", Logger: a.manager.config.Logger})
	a.manager.config.StatusRecords = a.statusRecords
	a.log.UseSerialKey([32]byte{1}) // these serials cannot be packed
	a.seedFor(flooder, 1500, day)
	var others []string
	for i := range 8 { // revocation IDs are random, and a record is sorted by them
		id := fmt.Sprint(web, i)
		others = append(others, a.seedFor(id, 3, time.Hour)...)
		must(a.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: id}, Time: time.Now()}))
	}
	a.mustRevoke(document.Predicate{SPIFFEID: flooder})
	s := a.manager.State()
	if short, _ := a.onCRLs(); lacking(short, others) > 0 || len(s.MissingLogs) != 1 || !strings.Contains(s.MissingLogs[0], flooder) ||
		s.Shared != s.SharedMax || len(short)+int(a.statusRecords.Mine().Omitted) != 1524 {
		t.Errorf("%d entries lack %d of others; reported: %q", len(short), lacking(short, others), s.MissingLogs)
	}
}

// The report ends when the certificates have expired, or when its remedy has been applied.
func TestGapCloses(t *testing.T) {
	for name, end := range map[string]func(*replica){
		"expiry": func(*replica) { time.Sleep(time.Hour + expiryGrace + refillEvery) },
		"new root": func(r *replica) {
			must(0, r.authority.Change(r.t.Context(), func(d *document.Document) error {
				state := d.State(td)
				state.Past = []document.PastRotation{{
					Rotation: document.Rotation{Kind: document.KindRoot, Phase: document.PhaseRetire}, Ended: time.Now().Add(time.Second),
				}}
				return nil
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := smallFleet(t, 20, 100, "a", "b")
				a := f.replicas["a"]
				a.seedUnder("0123", flooder, 300, time.Hour) // an issuer that the document does not have
				others := a.seedFor(db, 80, day)
				a.mustRevoke(document.Predicate{SPIFFEID: flooder})
				a.mustRevoke(document.Predicate{SPIFFEID: db})
				if !strings.Contains(a.missing(), flooder) || !strings.Contains(a.missing(), db) {
					t.Fatalf("reported: %s", a.missing())
				}
				end(a)
				f.converge()
				for _, r := range f.replicas {
					if _, full := r.onCRLs(); lacking(full, others) > 0 || r.missing() != "" || r.manager.State().Entries != 80 {
						t.Errorf("%s lacks %d of %d entries; reported: %s", r.name, lacking(full, others), r.manager.State().Entries, r.missing())
					}
				}
			})
		})
	}
}

// The replicas of two releases must agree on the content of a number, also if one revocation overflows the CRLs.
func TestTheContentOfANumberIsFixed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := smallFleet(t, 20, 100, "a")
		a := f.replicas["a"]
		serials := a.seedFor(web, 30, day)
		a.mustRevoke(document.Predicate{SPIFFEID: web})
		slices.Sort(serials)
		h := sha256.New()
		now := time.Now().UTC().Truncate(time.Second)
		issuer := must(a.authority.Signing.Issuer()).SKI()
		fmt.Fprintln(h, "chancery CRL content 2")
		for _, s := range serials[:20] {
			fmt.Fprintln(h, s, issuer, 1, now.Unix())
		}
		for _, s := range serials[20:] {
			fmt.Fprintln(h, s, issuer, 0, now.Unix())
		}
		take := func(content string) (adopted bool) {
			must(0, a.authority.CRLs.TakeNumber(t.Context(), a.authority.Document(),
				document.CRL{Time: now, Until: now.Add(crlLifetime), Content: content}))
			version := a.authority.Document().Version
			f.converge()
			if short, _ := a.onCRLs(); lacking(short, serials[:20]) > 0 {
				t.Error("the CRL lacks some of the lowest serials")
			}
			return a.authority.Document().Version == version
		}
		if !take(hex.EncodeToString(h.Sum(nil))) {
			t.Error("another replica's number was not adopted")
		}
		if take(fmt.Sprintf("%x", sha256.Sum256([]byte("chancery CRL content 1\n")))) {
			t.Error("a number with unknown content was not replaced")
		}
	})
}

// However long a search takes, a revocation is stored, enforced and reported, and other certificates can renew.
func TestRevokingDoesNotWaitForASearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := start(t, true)
		bad := w.issue(web, "n1")
		good := w.issue(db, "n1")
		w.refresh()
		w.manager.mu.Lock() // as a search does
		r := w.revoke(document.Predicate{SPIFFEID: web})
		s := w.manager.State()
		set := w.manager.Set()
		if !errors.Is(r.Delayed, errSearching) || !set.Identity(web) || len(s.Revocations) != 1 || len(s.MissingLogs) != 1 {
			t.Errorf("result %+v, state %+v", r, s)
		}
		if revoked, sure := set.Certificate(good); revoked || !sure {
			t.Errorf("another identity's certificate: revoked %v, sure %v", revoked, sure)
		}
		w.revoke(document.Predicate{Serial: "abcd"})
		if revoked, _ := w.manager.Set().Serial(big.NewInt(0xabcd)); !revoked {
			t.Error("a serial is not refused")
		}
		w.manager.mu.Unlock()
		synctest.Wait()
		w.expect("after the search", []*x509.Certificate{bad}, []*x509.Certificate{good})
	})
}

func TestIdentityIsRevokedWhileTheLogIsUnreadable(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	w.refresh()
	must(0, w.issuance.Sequence())
	checkpoint := w.issuance.Dir() + "/checkpoint"
	must(0, os.Rename(checkpoint, checkpoint+".away"))
	if r := w.revoke(document.Predicate{SPIFFEID: web}); r.Delayed == nil || !w.manager.Set().Identity(web) {
		t.Errorf("got %+v", r)
	}
	os.Rename(checkpoint+".away", checkpoint)
	w.refresh()
	w.expect("once it is readable", []*x509.Certificate{bad}, nil)
}

// Searching only for the added revocations finds what a search for all of them does.
func TestSearchForAddedRevocationsAgreesWithAFullOne(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	w := start(t, true)
	var all []*x509.Certificate
	for range 30 {
		id := fmt.Sprint(web, random.IntN(8))
		node := fmt.Sprint("n", random.IntN(4))
		all = append(all, w.issue(id, node), w.issue(db, node))
		switch random.IntN(6) {
		case 0:
			w.revoke(document.Predicate{SPIFFEID: id})
		case 1:
			if r := w.revoke(document.Predicate{Cluster: "east", Node: node}); r.Count < 2 {
				t.Errorf("a node's certificates are not counted: %+v", r)
			}
		case 2:
			w.revoke(document.Predicate{Serial: serial(all[random.IntN(len(all))])})
		case 3:
			w.revoke(document.Predicate{IssuedBefore: new(time.Now())})
		case 4:
			_ = w.manager.Restore(t.Context(), "a", must(trust.ParseID(id))) // it may not be revoked
		}
	}
	must(0, w.issuance.Sequence())
	w.refresh()
	before := w.manager.matches.found
	w = w.restart()
	w.refresh()
	for s, c := range w.manager.matches.found {
		if got, ok := before[s]; !ok || got.Revocation != c.Revocation {
			t.Errorf("%s: found %v under revocation %d; want %d", s, ok, got.Revocation, c.Revocation)
		}
	}
	if len(before) != len(w.manager.matches.found) || len(before) == 0 {
		t.Errorf("found %d, and %d after a restart", len(before), len(w.manager.matches.found))
	}
}
