package revocation

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	web = "spiffe://cluster.local/ns/foo/sa/web"
	db  = "spiffe://cluster.local/ns/foo/sa/db"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = must(trust.ParseDomain("cluster.local"))

// singleServer is a Manager without status records, on the only replica of a CA.
type singleServer struct {
	t         *testing.T
	ca        *catest.CA
	replica   *catest.Replica
	config    authority.Config
	log       *audit.Log
	issuance  *issuelog.Log
	authority *authority.Manager
	manager   *Manager
	published []*Lists
	profile   *ca.Profile
}

// start creates a CA and opens its server.
func start(t *testing.T, withLog bool, changes ...func(*authority.Config)) *singleServer {
	t.Helper()
	c := catest.New(t)
	c.IssuanceLogs = withLog
	return openServer(t, c, changes...)
}

func openServer(t *testing.T, c *catest.CA, changes ...func(*authority.Config)) *singleServer {
	t.Helper()
	r := c.Open("server", changes...)
	w := &singleServer{
		t: t, ca: c, replica: r, config: r.Config, log: r.Log, issuance: r.Issuance, authority: r.Authority, profile: c.Profiles[0],
	}
	w.manager = New(Config{
		Domain: td, Authority: w.authority, Issuance: w.issuance, Logger: w.config.Logger, Publish: func(l *Lists) { w.published = append(w.published, l) },
	})
	return w
}

// restart closes the server and opens it again from its files.
func (w *singleServer) restart(changes ...func(*authority.Config)) *singleServer {
	w.replica.Close()
	return openServer(w.t, w.ca, changes...)
}

func newKey() crypto.Signer { return pkitest.NewKey() }

// issue gives a certificate to a workload on a node.
func (w *singleServer) issue(id, node string) *x509.Certificate {
	w.t.Helper()
	i := must(w.authority.Signing.Issuer())
	token := must(i.Prepare(w.profile, ca.Request{
		ID: must(trust.ParseID(id)), PublicKey: newKey().Public(), Requester: audit.Requester{Method: "token", Cluster: "east", Node: node},
	}))
	return must(x509.ParseCertificate(must(i.Issue(w.t.Context(), token)).DER))
}

func serial(c *x509.Certificate) string { return fmt.Sprintf("%x", c.SerialNumber.Bytes()) }

func (w *singleServer) refresh() *Lists {
	w.t.Helper()
	if err := w.manager.Refresh(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	return w.last()
}

func (w *singleServer) last() *Lists {
	w.t.Helper()
	if len(w.published) == 0 {
		w.t.Fatal("nothing was published")
	}
	return w.published[len(w.published)-1]
}

func (w *singleServer) revoke(p document.Predicate) *Result {
	w.t.Helper()
	return must(w.manager.Revoke(w.t.Context(), document.Revocation{Predicate: p, Time: time.Now(), Actor: "unix:test", Reason: 1}, false))
}

// crls parses and verifies what was published last: one CRL for each issuer, by its key identifier.
func (w *singleServer) crls() map[string]*x509.RevocationList {
	w.t.Helper()
	out := map[string]*x509.RevocationList{}
	l := w.last()
	for _, der := range l.CRLs {
		crl := must(x509.ParseRevocationList(der))
		id := fmt.Sprintf("%x", crl.AuthorityKeyId)
		if out[id] != nil {
			w.t.Errorf("two CRLs of issuer %s", id)
		}
		out[id] = crl
		verified := false
		for _, x := range l.Issuers {
			verified = verified || crl.CheckSignatureFrom(must(x509.ParseCertificate(x))) == nil
		}
		if !verified {
			w.t.Errorf("the CRL of %s is of none of the issuers that are sent along", id)
		}
	}
	return out
}

// listed returns the serials on all CRLs.
func (w *singleServer) listed() map[string]bool {
	out := map[string]bool{}
	for _, crl := range w.crls() {
		for _, e := range crl.RevokedCertificateEntries {
			out[fmt.Sprintf("%x", e.SerialNumber.Bytes())] = true
		}
	}
	return out
}

// expect checks that the revoked certificates are on the CRLs and in the Set, and that the good ones are in neither.
func (w *singleServer) expect(what string, revoked, good []*x509.Certificate) {
	w.t.Helper()
	have := w.listed()
	set := w.manager.Set()
	for _, c := range revoked {
		if in, sure := set.Serial(c.SerialNumber); !have[serial(c)] || !in || !sure {
			w.t.Errorf("%s: %s of %s: on a CRL %v, in the set %v (sure %v); want it revoked", what, serial(c), c.URIs[0], have[serial(c)], in, sure)
		}
	}
	for _, c := range good {
		if in, _ := set.Serial(c.SerialNumber); have[serial(c)] || in {
			w.t.Errorf("%s: %s of %s: on a CRL %v, in the set %v; want it good", what, serial(c), c.URIs[0], have[serial(c)], in)
		}
	}
}

// TestD13PredicatesAreResolvedAgainstTheLog checks that each kind of predicate revokes exactly the matching
// certificates, immediately and after a restart, and that a dry run only counts them.
func TestD13PredicatesAreResolvedAgainstTheLog(t *testing.T) {
	for _, tc := range []struct {
		name      string
		predicate func(first *x509.Certificate, between time.Time) document.Predicate
		revoked   []int // indexes into all, below
	}{
		{"serial", func(c *x509.Certificate, _ time.Time) document.Predicate {
			return document.Predicate{Serial: serial(c)}
		}, []int{0}},
		{"identity", func(*x509.Certificate, time.Time) document.Predicate { return document.Predicate{SPIFFEID: web} }, []int{0, 2}},
		{"node", func(*x509.Certificate, time.Time) document.Predicate {
			return document.Predicate{Cluster: "east", Node: "n1"}
		}, []int{0, 1}},
		{"time", func(_ *x509.Certificate, at time.Time) document.Predicate {
			return document.Predicate{IssuedBefore: &at}
		}, []int{0, 1}},
		{"node and time", func(_ *x509.Certificate, at time.Time) document.Predicate {
			return document.Predicate{IssuedBefore: &at, Cluster: "east", Node: "n2"}
		}, nil},
		{"another cluster's node", func(*x509.Certificate, time.Time) document.Predicate {
			return document.Predicate{Cluster: "west", Node: "n1"}
		}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := start(t, true)
			all := []*x509.Certificate{w.issue(web, "n1"), w.issue(db, "n1")}
			between := time.Now()
			all = append(all, w.issue(web, "n2"), w.issue(db, "n2"))
			var revoked, good []*x509.Certificate
			for i, c := range all {
				if len(tc.revoked) > 0 && (tc.revoked[0] == i || (len(tc.revoked) > 1 && tc.revoked[1] == i)) {
					revoked = append(revoked, c)
				} else {
					good = append(good, c)
				}
			}
			p := tc.predicate(all[0], between)
			dry := must(w.manager.Revoke(t.Context(), document.Revocation{Predicate: p, Time: time.Now(), Actor: "unix:test"}, true))
			if int(dry.Count) != len(revoked) || dry.Revocation != "" || len(w.authority.Document().Revocations(td)) > 0 {
				t.Errorf("the dry run says %+v, and the document has %d revocations", dry, len(w.authority.Document().Revocations(td)))
			}
			if r := w.revoke(p); int(r.Count) != len(revoked) || r.Revocation == "" || r.Delayed != nil {
				t.Errorf("got %+v", r)
			}
			w.expect("at once", revoked, good)
			// revoking by node does not affect later certificates
			after := w.issue("spiffe://cluster.local/ns/foo/sa/other", "n1")
			w = w.restart()
			w.refresh()
			w.expect("after a restart", revoked, append(good, after))
		})
	}
}

// TestKilledBetweenDocumentAndCRL checks that a revocation stored in the document takes effect after a restart, even if
// the process stopped before it signed a CRL.
func TestKilledBetweenDocumentAndCRL(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	good := w.issue(db, "n1")
	w.refresh()
	number := w.crls()[must(w.authority.Signing.Issuer()).SKI()].Number
	must(w.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: web}, Time: time.Now(), Actor: "unix:test"}))

	w = w.restart()
	if !w.manager.Set().Identity(web) || w.manager.Set().Identity(db) {
		t.Error("right after the start the identity is not refused")
	}
	if _, sure := w.manager.Set().Serial(good.SerialNumber); sure {
		t.Error("before the log was read, it says that a serial is good")
	}
	w.refresh()
	w.expect("after the restart", []*x509.Certificate{bad}, []*x509.Certificate{good})
	next := w.crls()[must(w.authority.Signing.Issuer()).SKI()].Number
	if next.Cmp(number) <= 0 {
		t.Errorf("CRL number %v follows %v", next, number)
	}
	// A number that was taken and not used, as by a crash while signing, is not used again.
	if err := w.authority.CRLs.TakeNumber(t.Context(), w.authority.Document(), document.CRL{Time: time.Now(), Until: time.Now().Add(crlLifetime), Content: "never signed"}); err != nil {
		t.Fatal(err)
	}
	taken := w.authority.Document().State(td).CRL.Number
	w = w.restart()
	w.refresh()
	if last := w.crls()[must(w.authority.Signing.Issuer()).SKI()].Number; last.Cmp(new(big.Int).SetUint64(taken)) <= 0 {
		t.Errorf("CRL number %v follows %d", last, taken)
	}
}

// TestSignedWhileItWasRevoked checks that a certificate logged just after its identity was revoked is listed by the
// next refresh.
func TestSignedWhileItWasRevoked(t *testing.T) {
	w := start(t, true)
	w.refresh()
	w.revoke(document.Predicate{SPIFFEID: web})
	late := w.issue(web, "n1") // simulates a request authorized before the revocation
	if err := w.issuance.Sequence(); err != nil {
		t.Fatal(err)
	}
	w.refresh()
	w.expect("late", []*x509.Certificate{late}, nil)
}

// TestRestore checks that a restored identity can get new certificates while its old ones stay revoked, also after a
// restart.
func TestRestore(t *testing.T) {
	w := start(t, true)
	id := must(trust.ParseID(web))
	if err := w.manager.Restore(t.Context(), "unix:test", id); err == nil || !strings.Contains(err.Error(), "is not revoked") {
		t.Errorf("restoring what is not revoked: %v", err)
	}
	old := w.issue(web, "n1")
	w.revoke(document.Predicate{SPIFFEID: web})
	if err := w.manager.Restore(t.Context(), "unix:test", id); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if w.manager.Set().Identity(web) {
			t.Error("it is still refused")
		}
		again := w.issue(web, "n1")
		if err := w.issuance.Sequence(); err != nil {
			t.Fatal(err)
		}
		w.refresh()
		w.expect("restored", []*x509.Certificate{old}, []*x509.Certificate{again})
		w = w.restart()
		w.refresh()
	}
}

// TestD22OneCRLOfEachIssuer checks that each issuer has one CRL that Envoy and rustls accept, even if nothing is
// revoked. A prepared issuer's CRL is published before it signs, and a retired issuer still updates its own.
func TestD22OneCRLOfEachIssuer(t *testing.T) {
	w := start(t, true)
	first := must(w.authority.Signing.Issuer())
	w.refresh()
	crl := w.crls()[first.SKI()]
	if len(w.last().CRLs) != 1 || crl == nil {
		t.Fatalf("%d CRLs", len(w.last().CRLs))
	}
	if n := len(crl.RevokedCertificateEntries); n != 0 {
		t.Errorf("%d entries", n)
	}
	idp := ""
	for _, e := range crl.Extensions {
		if e.Id.String() == "2.5.29.28" {
			idp = fmt.Sprintf("%x critical=%v", e.Value, e.Critical)
		}
	}
	if idp != "" { // rustls refuses one without a name, and Envoy ignores a CRL with one that has a name
		t.Errorf("issuing distribution point %q", idp)
	}
	if now := time.Now(); crl.ThisUpdate.After(now.Add(-time.Minute)) || crl.NextUpdate.Before(now.Add(6*24*time.Hour)) || crl.NextUpdate.After(first.NotAfter()) {
		t.Errorf("from %s to %s; the issuer ends %s", crl.ThisUpdate, crl.NextUpdate, first.NotAfter())
	}
	old := w.issue(web, "n1")
	cert, key := w.nextIssuer()
	w = w.prepare(cert, key)
	second := fmt.Sprintf("%x", cert.SubjectKeyId)
	w.refresh()
	if must(w.authority.Signing.Issuer()).SKI() != first.SKI() || w.crls()[second] == nil || w.crls()[first.SKI()] == nil {
		t.Fatal("a prepared issuer should have its CRL out while the other signs")
	}
	w = w.restart() // while it is prepared
	w.refresh()
	if len(w.crls()) != 2 {
		t.Errorf("after a restart there are %d CRLs", len(w.crls()))
	}
	w = w.activate(second)
	fresh := w.issue(web, "n1")
	w.revoke(document.Predicate{Serial: serial(old)})
	if n := len(w.crls()[first.SKI()].RevokedCertificateEntries); n != 1 {
		t.Errorf("the retired issuer's CRL has %d entries", n)
	}
	if n := len(w.crls()[second].RevokedCertificateEntries); n != 0 {
		t.Errorf("the new issuer's CRL has %d entries of another's", n)
	}
	w.expect("retired", []*x509.Certificate{old}, []*x509.Certificate{fresh})
	w = w.restart()
	w.refresh()
	w.expect("retired, after a restart", []*x509.Certificate{old}, []*x509.Certificate{fresh})
}

// nextIssuer signs an issuer with the root's key.
func (w *singleServer) nextIssuer() (*x509.Certificate, crypto.Signer) {
	w.t.Helper()
	doc := w.authority.Document()
	root := must(doc.Active(td, document.KindRoot))
	key := must(root.OpenKey(w.t.Context(), td, w.config.Sealer, nil))
	signer := must(ca.NewIssuer(ca.IssuerConfig{
		Domain: td, Key: key, Chain: []*x509.Certificate{must(root.X509())}, Bundle: must(doc.Bundle(td)), LogID: w.authority.LogID(), Log: w.log,
	}))
	cert, k, err := signer.NewIssuer(w.t.Context(), ca.DefaultIssuerTTL, audit.Requester{})
	if err != nil {
		w.t.Fatal(err)
	}
	return cert, k
}

// change applies f to the stored document and restarts the server.
func (w *singleServer) change(f func(*document.Document) error) *singleServer {
	w.t.Helper()
	data, version, err := w.config.Store.Load(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	doc := must(must(document.Decode(data, version, w.config.Sealer)).Next(data))
	if err := f(doc); err != nil {
		w.t.Fatal(err)
	}
	if err := w.config.Store.Replace(w.t.Context(), version, version+1, must(doc.Encode(w.config.Sealer))); err != nil {
		w.t.Fatal(err)
	}
	return w.restart()
}

func (w *singleServer) prepare(cert *x509.Certificate, key crypto.Signer) *singleServer {
	return w.change(func(d *document.Document) error {
		return d.Prepare(td, document.Key{Signer: key}, w.config.Sealer, cert)
	})
}

func (w *singleServer) activate(id string) *singleServer {
	return w.change(func(d *document.Document) error { return d.Promote(td, id) })
}

// TestCRLsAreSignedEarly checks that unchanged CRLs keep their number and content, even across a restart, until half of
// their lifetime has passed.
func TestCRLsAreSignedEarly(t *testing.T) {
	w := start(t, true)
	w.refresh()
	n := len(w.published)
	version := w.authority.Document().Version
	for range 3 {
		w.manager.due = time.Time{} // forces a full refresh
		w.refresh()
	}
	if len(w.published) != n || w.authority.Document().Version != version {
		t.Errorf("unchanged CRLs were published %d times more, the document went from version %d to %d", len(w.published)-n, version, w.authority.Document().Version)
	}
	id := must(w.authority.Signing.Issuer()).SKI()
	before := w.crls()[id]
	w = w.restart() // a restart signs the same content again
	w.refresh()
	if after := w.crls()[id]; !bytes.Equal(after.RawTBSRevocationList, before.RawTBSRevocationList) || w.authority.Document().Version != version {
		t.Errorf("a restart made CRL %v of %v; the document went from version %d to %d", after.Number, before.Number, version, w.authority.Document().Version)
	}
	w = w.change(func(d *document.Document) error {
		c := d.State(td).CRL
		c.Time = c.Time.Add(-crlLifetime / 2)
		c.Until = c.Until.Add(-crlLifetime / 2)
		return nil
	})
	w.refresh()
	if after := w.crls()[id]; after.Number.Cmp(before.Number) <= 0 || after.NextUpdate.Before(before.NextUpdate) {
		t.Errorf("past half of its life CRL %v was not signed anew: %v, until %s", before.Number, after.Number, after.NextUpdate)
	}
	last := w.authority.Document().State(td).LastCRL()
	if due(last, time.Now(), crlLifetime) || !due(last, time.Now(), crlLifetime+time.Second) {
		t.Error("a CRL that is too short for today's leaves should be signed anew, and no other")
	}
}

// A restore records only the last CRL number, without its content.
func TestNumbersGoOnWithoutTheLastContent(t *testing.T) {
	w := start(t, true)
	w = w.change(func(d *document.Document) error { d.State(td).CRLNumber = 41; return nil })
	l := w.refresh()
	for _, crl := range w.crls() {
		if crl.Number.Int64() != 42 {
			t.Errorf("number %v follows 41", crl.Number)
		}
	}
	if state := w.authority.Document().State(td); state.CRLNumber != 0 || state.CRL.Number != 42 || len(l.CRLs) != 1 {
		t.Errorf("the document has %+v", state.CRL)
	}
}

// TestWithoutAnIssuanceLog checks that revocation by serial or identity works without an issuance log, and that
// revocation by time or node fails with an error that names the remedy.
func TestWithoutAnIssuanceLog(t *testing.T) {
	w := start(t, false)
	cert := w.issue(web, "n1")
	other := w.issue(db, "n1")
	now := time.Now()
	for _, p := range []document.Predicate{{IssuedBefore: &now}, {Cluster: "east", Node: "n1"}} {
		if _, err := w.manager.Revoke(t.Context(), document.Revocation{Predicate: p, Time: now, Actor: "a"}, false); err == nil || !strings.Contains(err.Error(), "set `issuanceLog`") {
			t.Errorf("%s: %v", p.String(), err)
		}
	}
	w.revoke(document.Predicate{Serial: serial(cert)})
	w.expect("serial", []*x509.Certificate{cert}, []*x509.Certificate{other})
	w = w.restart()
	if revoked, sure := w.manager.Set().Serial(cert.SerialNumber); !revoked || !sure {
		t.Error("right after a restart it is not known")
	}
	w.refresh()
	w.expect("serial, after a restart", []*x509.Certificate{cert}, []*x509.Certificate{other})
	w.revoke(document.Predicate{SPIFFEID: db})
	if missing := strings.Join(w.manager.State().MissingLogs, "; "); !w.manager.Set().Identity(db) || !strings.Contains(missing, "has no issuance log") {
		t.Errorf("an identity is not blocked, or the gap is not reported: %q", missing)
	}
	must(0, w.manager.Restore(t.Context(), "a", must(trust.ParseID(db))))
	if revoked, _ := w.manager.Set().Certificate(other); !revoked {
		t.Error("a certificate of a restored identity can renew")
	}
}

// TestSerialThatNoLogHas checks that an unknown serial is still put on the CRL, since it may have been signed without
// being logged. Revoking it again changes nothing, and the issuer's own serial is refused.
func TestSerialThatNoLogHas(t *testing.T) {
	w := start(t, true)
	if r := w.revoke(document.Predicate{Serial: "abcd"}); r.Count != 0 {
		t.Errorf("%+v", r)
	}
	if !w.listed()["abcd"] {
		t.Error("it is on no CRL")
	}
	if r := w.revoke(document.Predicate{Serial: "abcd"}); len(w.authority.Document().Revocations(td)) != 1 || r.Revocation != w.authority.Document().Revocations(td)[0].ID {
		t.Errorf("revoked twice: %+v, %d in the document", r, len(w.authority.Document().Revocations(td)))
	}
	issuer := must(w.authority.Signing.Issuer()).Chain()[0]
	_, err := w.manager.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{Serial: serial(issuer)}, Time: time.Now(), Actor: "a"}, false)
	if err == nil || !strings.Contains(err.Error(), "signing certificate") {
		t.Errorf("revoking the issuer's serial: %v", err)
	}
}

// TestD13OtherReplicasLogsAreNamed checks that MissingLogs names each replica whose issuance log is unreachable or
// absent.
func TestD13OtherReplicasLogsAreNamed(t *testing.T) {
	w := start(t, true)
	w = w.change(func(d *document.Document) error {
		d.Logs = append(d.Logs, document.LogState{ID: 20000000, Key: "cluster.local/chancery/log/20000000+aabbccdd+key"}, document.LogState{ID: 20000001})
		return nil
	})
	w.refresh()
	got := strings.Join(w.manager.State().MissingLogs, "; ")
	for _, want := range []string{"log cluster.local/chancery/log/20000000+aabbccdd+key of replica with log ID 20000000 is not reachable", "log ID 20000001 has no issuance log"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in %q", want, got)
		}
	}
}

// TestD22IssuerThatSignsNoCRLs checks that no CRLs are published if the issuer lacks cRLSign, that State reports why,
// and that Set still has the revocations, so that renewals are refused.
func TestD22IssuerThatSignsNoCRLs(t *testing.T) {
	dir := t.TempDir()
	made := plug(t, dir, x509.KeyUsageCertSign)
	w := start(t, true, made)
	cert := w.issue(web, "n1")
	if l := w.refresh(); len(l.CRLs) != 0 || len(l.Issuers) != 0 || l.Bundle == nil {
		t.Errorf("%d CRLs, %d issuers", len(l.CRLs), len(l.Issuers))
	}
	w.revoke(document.Predicate{SPIFFEID: web})
	off := strings.Join(w.manager.State().Off, "; ")
	if revoked, _ := w.manager.Set().Serial(cert.SerialNumber); !revoked || !w.manager.Set().Identity(web) || !strings.Contains(off, "lacks cRLSign") {
		t.Errorf("revoked %v, state %q", revoked, off)
	}
}

// TestD22PluggedInIssuerIsChanged checks that when a file-based issuer is replaced and its key is gone, its last CRL
// stays published, so that its leaves remain usable. State reports the revocations that this CRL lacks.
func TestD22PluggedInIssuerIsChanged(t *testing.T) {
	dir := t.TempDir()
	with := plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w := start(t, true, with)
	first := must(w.authority.Signing.Issuer())
	gone := w.issue(web, "n1")
	live := w.issue(db, "n1")
	w.revoke(document.Predicate{Serial: serial(gone)})
	replug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w = w.restart(with)
	if w.authority.Election.TakeLease(t.Context()) {
		w.authority.Reconcile(t.Context())
	}
	if must(w.authority.Signing.Issuer()).SKI() == first.SKI() {
		t.Fatal("the issuer was not changed")
	}
	w.refresh()
	if len(w.crls()) != 2 {
		t.Fatalf("%d CRLs", len(w.crls()))
	}
	w.expect("after the change", []*x509.Certificate{gone}, []*x509.Certificate{live})
	w.revoke(document.Predicate{Serial: serial(live)})
	if stale := strings.Join(w.manager.State().Stale, "; "); !strings.Contains(stale, "lacks 1 revoked certificate,") {
		t.Errorf("what the last CRL lacks is not said: %q", stale)
	}
	if revoked, _ := w.manager.Set().Serial(live.SerialNumber); !revoked {
		t.Error("it may renew itself")
	}
}

// plug writes a CA to files, and returns a config option that uses them.
func plug(t *testing.T, dir string, usage x509.KeyUsage) func(*authority.Config) {
	t.Helper()
	if err := os.Mkdir(filepath.Join(dir, "cacerts"), 0o700); err != nil {
		t.Fatal(err)
	}
	key := newKey()
	root := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(1000 * time.Hour), IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign, SubjectKeyId: []byte("root"),
	}
	root.Subject.CommonName = "plugged root"
	der := must(x509.CreateCertificate(rand.Reader, root, root, key.Public(), key))
	writePEM(t, filepath.Join(dir, "cacerts/root-cert.pem"), trust.EncodeCertificates(must(x509.ParseCertificate(der))))
	writePEM(t, filepath.Join(dir, "root-key.pem"), must(trust.EncodeKey(key)))
	replug(t, dir, usage)
	return func(c *authority.Config) {
		c.Plugged = &authority.Plugged{Dir: filepath.Join(dir, "cacerts"), Layout: plugged.CACerts}
	}
}

// replug makes another issuer under the same root.
func replug(t *testing.T, dir string, usage x509.KeyUsage) {
	t.Helper()
	root := must(trust.ParseCertificates(must(os.ReadFile(filepath.Join(dir, "cacerts/root-cert.pem")))))[0]
	rootKey := must(trust.ParseKey(must(os.ReadFile(filepath.Join(dir, "root-key.pem")))))
	key := newKey()
	id := make([]byte, 8)
	rand.Read(id)
	x := &x509.Certificate{
		SerialNumber: new(big.Int).SetBytes(id), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(500 * time.Hour), IsCA: true,
		BasicConstraintsValid: true, KeyUsage: usage, SubjectKeyId: id,
	}
	x.Subject.CommonName = fmt.Sprintf("plugged issuer %x", id)
	der := must(x509.CreateCertificate(rand.Reader, x, root, key.Public(), rootKey))
	writePEM(t, filepath.Join(dir, "cacerts/ca-cert.pem"), trust.EncodeCertificates(must(x509.ParseCertificate(der))))
	writePEM(t, filepath.Join(dir, "cacerts/cert-chain.pem"), trust.EncodeCertificates(must(x509.ParseCertificate(der))))
	writePEM(t, filepath.Join(dir, "cacerts/ca-key.pem"), must(trust.EncodeKey(key)))
}

func writePEM(t *testing.T, path string, data []byte) {
	t.Helper()
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestStoreThatFails checks that a revocation has no effect if the audit log cannot be written, and that Run applies a
// stored revocation in the background.
func TestStoreThatFails(t *testing.T) {
	w := start(t, true)
	w.refresh()
	cert := w.issue(web, "n1")
	w.log.Close() // invariant 10: no audit, no effect
	if _, err := w.manager.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: web}, Time: time.Now(), Actor: "a"}, false); err == nil {
		t.Error("revoked without a line in the audit log")
	}
	if len(w.authority.Document().Revocations(td)) > 0 || w.manager.Set().Identity(web) {
		t.Error("it came into effect")
	}
	w = w.restart()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- w.manager.Run(ctx) }()
	must(w.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: web}, Time: time.Now(), Actor: "unix:test"}))
	wait.Until(t, "the certificate is revoked in the background", func() bool {
		revoked, _ := w.manager.Set().Serial(cert.SerialNumber)
		return revoked
	})
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	w.refresh()
	w.expect("in the background", []*x509.Certificate{cert}, nil)
}
