package e2e

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestProgramsWithProbes runs each program twice through one root rotation: correctly, and with a usual mistake.
func TestProgramsWithProbes(t *testing.T) {
	t.Parallel()
	setups := []setup{nginxSetup}
	if process.Full() {
		setups = append(setups, haproxySetup, etcdSetup, postgresSetup, redisSetup, nodeSetup, javaSetup, mariadbSetup)
	}
	s := startProgramSite(t, serverYAML{})
	var all, mistaken []*program
	for _, how := range setups {
		good := s.startProgram(how, false, true)
		bad := s.startProgram(how, true, true)
		all = append(all, good, bad)
		mistaken = append(mistaken, bad)
	}
	s.awaitHealthy()
	var stops []func()
	for _, p := range all {
		stops = append(stops, p.keepCalling())
	}

	old := rootsOf(t, s.server)[0]
	began := time.Now()
	s.admin(t, "rotate", "start", "--root", "--now")
	s.awaitHeldBy(mistaken, len(all)-len(mistaken))
	t.Logf("after %.1f s:\n%s", time.Since(began).Seconds(), s.admin(t, "rotate", "status"))
	for i, p := range mistaken {
		s.awaitHeldBy(mistaken[i:], len(all)-len(mistaken[i:]))
		check(t, s.files("client").isUnder(old))
		t.Logf("correcting %s: %s", p.name, p.mistake)
		p.correct()
		began = time.Now()
	}
	s.awaitEnd("done")
	t.Logf("done %.1f s after the last correction", time.Since(began).Seconds())
	s.awaitHealthy()

	files := s.files("client")
	roots := pkitest.Must(parseCerts(files.roots))
	if len(roots) != 1 || roots[0].Equal(old) {
		t.Fatalf("the client has %d roots, and must have only a new one", len(roots))
	}
	for i, p := range all {
		stops[i]()
		if err := p.call(files); err != nil {
			t.Errorf("%s, for a client with only the new root: %v", p.id, err)
		}
		t.Logf("%s: %d requests, %d lost, %d restarts", p.id, p.ok+len(p.lost), len(p.lost), p.restarts)
		if p.ok == 0 || len(p.lost) > 0 {
			t.Errorf("%s answered %d requests, and lost these:\n%v", p.id, p.ok, errors.Join(p.lost...))
		}
	}
}

// awaitHealthy waits until no program fails. A reload command does at first, because its writer starts earlier.
func (s *programSite) awaitHealthy() {
	s.t.Helper()
	s.awaitPage(s.t, "/metrics", `chancery_agent_programs_failing{kind="reload"} 0`)
}

// awaitHeldBy waits until the rotation waits in distribute for these programs' listeners, and for nothing else.
func (s *programSite) awaitHeldBy(programs []*program, proven int) {
	s.t.Helper()
	s.awaitStatus("the gate names the mistaken listeners", func(status *programStatus) error {
		r := status.Rotation
		if r == nil || r.PausedBy != "" || (r.Phase != "prepare" && r.Phase != "distribute") {
			s.t.Fatalf("the rotation is not held in distribute:\n%s", s.admin(s.t, "rotate", "status"))
		}
		got := map[string]string{}
		want := map[string]string{}
		for _, c := range status.Lagging.Consumers {
			got[c.Process] = c.Why
		}
		for _, p := range programs {
			want["listener "+p.address()+" of "+p.spiffeID()] = "needs action: refuses the new chain: " + p.refusal
		}
		if !maps.Equal(got, want) || status.Consumers.Proven != proven {
			return fmt.Errorf("want %d proven consumers, and to wait for %q", proven, want)
		}
		return nil
	})
}

// TestProgramsAfterAnUndo locks the clients out of an etcd that has no probe, and lets them in again without a restart.
func TestProgramsAfterAnUndo(t *testing.T) {
	t.Parallel()
	s := startProgramSite(t, serverYAML{})
	etcd := s.startProgram(etcdSetup, true, false)
	old := rootsOf(t, s.server)[0]
	revoked := s.files("client")
	s.replaceSVID("client")

	s.admin(t, "rotate", "start", "--root", "--now")
	s.awaitEnd("done")
	if etcd.call(s.files("client")) == nil {
		t.Fatal("etcd accepts a client under a root that it has not loaded")
	}

	began := time.Now()
	s.admin(t, "rotate", "undo")
	process.Within(t, time.Minute, "etcd accepts the client again", func() error { return etcd.call(s.files("client")) })
	t.Logf("etcd works %.1f s after the undo began", time.Since(began).Seconds())
	stop := etcd.keepCalling()
	s.awaitEnd("done")
	t.Logf("the undo is done after %.1f s", time.Since(began).Seconds())
	stop()
	check(t, errors.Join(etcd.lost...))
	if roots := rootsOf(t, s.server); len(roots) != 1 || !roots[0].Equal(old) {
		t.Errorf("the bundle has %d roots, and must have only the old one", len(roots))
	}

	// The revoked certificate verifies against the old root, so only a CRL keeps it out.
	check(t, revoked.isUnder(old))
	check(t, s.listsAsRevoked(revoked))
}

// replaceSVID revokes a client's SVID, and waits for the next one.
func (s *programSite) replaceSVID(name string) {
	s.t.Helper()
	leaf := s.files(name).pair.Leaf
	s.admin(s.t, "revoke", serialOf(leaf))
	Eventually(s.t, waitTimeout, name+" has another SVID", func() error {
		if s.files(name).pair.Leaf.Equal(leaf) {
			return errors.New("it has the revoked one")
		}
		return nil
	})
}

// listsAsRevoked fails unless crl.pem has a CRL of a certificate's issuer that lists it.
func (s *programSite) listsAsRevoked(f *clientFiles) error {
	issuer := pkitest.Must(x509.ParseCertificate(f.pair.Certificate[1]))
	rest := pkitest.Must(os.ReadFile(filepath.Join(s.dir, "client", "tls", "crl.pem")))
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		crl := pkitest.Must(x509.ParseRevocationList(block.Bytes))
		if crl.CheckSignatureFrom(issuer) == nil && slices.ContainsFunc(crl.RevokedCertificateEntries,
			func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(f.pair.Leaf.SerialNumber) == 0 }) {
			return nil
		}
	}
	return fmt.Errorf("no CRL of its issuer lists serial %s", serialOf(f.pair.Leaf))
}
