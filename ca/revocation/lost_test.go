package revocation

import (
	"context"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
)

// TestD2WhatAStatusRecordListedIsWaitedFor checks that a replica that starts while another's status record is missing
// publishes no CRLs until missingCRLTimeout, so that agents keep theirs. It then publishes, and reports the missing
// log.
func TestD2WhatAStatusRecordListedIsWaitedFor(t *testing.T) {
	f := newFleet(t, "a", "b")
	b1 := f.replicas["b"].issue(web, "n1")
	a1 := f.replicas["a"].issue(db, "n1")
	f.run()
	f.settled("start")
	must(f.replicas["a"].revoke(document.Predicate{SPIFFEID: web}))
	f.settled("all are up", b1)
	f.replicas["b"].end()
	f.replicas["a"].end()
	if err := f.shop.DeleteStatusRecord(t.Context(), "b"); err != nil {
		t.Fatal(err)
	}
	a := f.open("a")
	r, err := a.revoke(document.Predicate{SPIFFEID: db})
	if err != nil || r.Delayed == nil || !strings.Contains(r.Delayed.Error(), "replica b") || a.last.Load() != nil {
		t.Errorf("got %+v, %v, %v", r, err, a.last.Load())
	}
	if in, _ := a.manager.Set().Serial(a1.SerialNumber); !in || !a.manager.Set().Identity(db) {
		t.Error("it may renew itself meanwhile")
	}
	a.manager.numbers.started = time.Now().Add(-missingCRLTimeout)
	if err := a.manager.Refresh(t.Context()); err != nil {
		t.Error(err)
	}
	if have, _ := a.listed(); !slices.Equal(have, serials(a1)) {
		t.Errorf("after %s it lists %v", missingCRLTimeout, have)
	}
	if missing := strings.Join(a.manager.State().MissingLogs, "; "); !strings.Contains(missing, "replica b is not reachable from this server, and the replica has no status record") {
		t.Errorf("it says %q", missing)
	}
	f.open("b")
	f.run()
	f.settled("b is back", a1, b1)
}

// TestD2WhatALostLogHadStaysRevoked checks that a replica's revoked certificates stay on the CRLs after it loses its
// disk and returns under the same name with a new issuance log.
func TestD2WhatALostLogHadStaysRevoked(t *testing.T) {
	f := newFleet(t, "a", "b")
	a := f.replicas["a"]
	b1 := f.replicas["b"].issue(web, "n1")
	f.run()
	f.settled("start")
	must(a.revoke(document.Predicate{SPIFFEID: web}))
	f.settled("all are up", b1)
	logDir := f.replicas["b"].parts.IssuanceDir
	f.replicas["b"].end()
	if err := a.authority.Change(t.Context(), func(d *document.Document) error { _, err := d.Forget("b", time.Now()); return err }); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(logDir); err != nil {
		t.Fatal(err)
	}
	f.ca.LogIDs["b"] = 80_000_000
	b := f.open("b")
	b.run()
	b2 := b.issue(db, "n1")
	must(a.revoke(document.Predicate{SPIFFEID: db}))
	f.settled("with another log", b1, b2)
	for _, name := range []string{"a", "b"} { // restart all replicas, to clear what they have in memory
		f.replicas[name].end()
	}
	f.open("a")
	f.open("b")
	f.run()
	f.settled("all anew", b1, b2)
	if missing := f.replicas["a"].manager.State().MissingLogs; len(missing) > 0 && !strings.Contains(missing[0], "was not searched for the newest") {
		t.Errorf("it says %q", missing)
	}
}

// TestD13AllAtOnce checks that a revocation or an early CRL renewal causes at most three document writes when four
// replicas refresh concurrently.
func TestD13AllAtOnce(t *testing.T) {
	synctest.Test(t, testD13AllAtOnce) // in simulated time, a slow replica cannot cause a timeout
}

func testD13AllAtOnce(t *testing.T) {
	f := newFleet(t, "a", "b", "c", "d")
	var certs []*x509.Certificate
	// The replicas race within each round, as with Run. None may use up its rounds before another has begun.
	refresh := func() {
		t.Helper()
		for range 20 {
			var wg sync.WaitGroup
			for _, r := range f.replicas {
				wg.Go(func() {
					r.authority.Refresh(t.Context())
					if err := r.manager.Refresh(t.Context()); err != nil && !awaited(err) {
						t.Errorf("%s: %v", r.name, err)
					}
					if err := r.statusRecords.Read(t.Context()); err != nil {
						t.Error(err)
					}
					_ = r.statusRecords.Write(t.Context())
				})
			}
			wg.Wait()
		}
	}
	for _, r := range f.replicas {
		certs = append(certs, r.issue(web, "n1"))
	}
	refresh()
	f.settled("start")
	began := f.shop.writes.Load()
	must(f.replicas["a"].authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{SPIFFEID: web}, Time: time.Now(), Actor: "x"}))
	refresh()
	f.settled("revoked", certs...)
	if n := f.shop.writes.Load() - began; n > 3 {
		t.Errorf("a revocation made %d versions", n)
	}
	began = f.shop.writes.Load()
	if err := f.replicas["a"].authority.Change(t.Context(), func(d *document.Document) error {
		c := *d.State(td).CRL
		c.Time = c.Time.Add(-crlLifetime / 2)
		c.Until = c.Until.Add(-crlLifetime / 2)
		d.State(td).NextCRL(c)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	refresh()
	f.settled("signed early", certs...)
	if n := f.shop.writes.Load() - began; n > 3 {
		t.Errorf("signing early made %d versions", n)
	}
}

// TestD13PluggedInIssuerThatOneReplicaLacks checks that a replica whose CA files lack the prepared issuer publishes
// that issuer's CRL as signed by another replica, but does not acknowledge the version until it has the key.
func TestD13PluggedInIssuerThatOneReplicaLacks(t *testing.T) {
	synctest.Test(t, testD13PluggedInIssuerThatOneReplicaLacks)
}

func testD13PluggedInIssuerThatOneReplicaLacks(t *testing.T) {
	dir := t.TempDir()
	plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	dirs := map[string]string{"a": filepath.Join(dir, "cacerts"), "b": filepath.Join(dir, "cacerts of b")}
	if err := os.Mkdir(dirs["b"], 0o700); err != nil {
		t.Fatal(err)
	}
	copied := func(names ...string) {
		for _, name := range names {
			writePEM(t, filepath.Join(dirs["b"], name), must(os.ReadFile(filepath.Join(dirs["a"], name))))
		}
	}
	copied("root-cert.pem", "ca-cert.pem", "cert-chain.pem", "ca-key.pem")
	f := newFleet(t)
	f.config = func(name string, c *authority.Config) {
		c.Plugged = &authority.Plugged{Dir: dirs[name], Layout: plugged.CACerts}
	}
	a := f.open("a")
	a.run()
	waitUntil(t, "a drives", a.authority.IsLeader)
	b := f.open("b")
	b.run()
	f.settled("start")
	replug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	waitUntil(t, "the driver prepares it", func() bool {
		return a.authority.Document().Prepared(td) != nil || b.authority.Document().Prepared(td) != nil
	})
	version := max(a.authority.Document().Version, b.authority.Document().Version)
	for _, r := range f.replicas {
		waitUntil(t, r.name+" has the CRL of the next issuer", func() bool { l := r.last.Load(); return l != nil && len(l.CRLs) == 2 })
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := a.manager.Acknowledged(ctx, version); err == nil || !strings.Contains(err.Error(), "replica b") {
		t.Errorf("acknowledged without the key: %v", err)
	}
	if err := b.manager.State().Blocked; err == nil || !strings.Contains(err.Error(), "lack its key") {
		t.Errorf("b says %v", err)
	}
	copied("ca-cert.pem", "cert-chain.pem", "ca-key.pem")
	if err := a.manager.Acknowledged(t.Context(), version); err != nil {
		t.Errorf("once b has it: %v", err)
	}
}

// TestD16CertificateOfALogThatIsBehind checks that a certificate from another replica is matched against revocations by
// its own contents when that replica has not reported its serial.
func TestD16CertificateOfALogThatIsBehind(t *testing.T) {
	f := newFleet(t, "a", "b")
	a := f.replicas["a"]
	b := f.replicas["b"]
	i := must(b.authority.Signing.Issuer())
	token := must(i.Prepare(b.profile, ca.Request{
		ID: must(trust.ParseID(web)), PublicKey: newKey().Public(), Attestation: &ca.Attestation{Cluster: "east", Node: "n1", Time: time.Now()},
	}))
	cert := must(x509.ParseCertificate(must(i.Issue(t.Context(), token)).DER))
	own := a.issue(web, "n1")
	for _, r := range []*replica{b, a} {
		r.authority.Refresh(t.Context())
		if err := r.manager.Refresh(t.Context()); err != nil && !awaited(err) {
			t.Fatal(err)
		}
	}
	check := func(what string, want bool) {
		t.Helper()
		if revoked, _ := a.manager.Set().Certificate(cert); revoked != want {
			t.Errorf("%s: revoked %v", what, revoked)
		}
	}
	check("nothing", false)
	now := time.Now()
	for _, p := range []document.Predicate{{Cluster: "west", Node: "n1"}, {SPIFFEID: db}} {
		must(a.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: p, Time: now, Actor: "x"}))
		_ = a.manager.Refresh(t.Context())
		check(p.String(), false)
	}
	must(a.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{Cluster: "east", Node: "n1"}, Time: now, Actor: "x"}))
	_ = a.manager.Refresh(t.Context())
	check("its node", true)
	if revoked, sure := NewSet(nil, nil, true).Certificate(own); revoked || !sure {
		t.Error("the nil set is not empty")
	}
}
