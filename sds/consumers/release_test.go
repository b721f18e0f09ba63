package consumers

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyEvidenceReleases(t *testing.T) {
	child := exec.Command("true")
	if err := child.Run(); err != nil {
		t.Fatal(err)
	}
	stat, _ := os.ReadFile("/proc/self/stat")
	start, _ := strconv.ParseUint(strings.Fields(string(stat))[21], 10, 64)
	self := int32(os.Getpid())
	exited := int32(child.Process.Pid)
	for name, c := range map[string]struct {
		process  Process
		inMemory bool
		want     int
	}{
		"exited":                    {Process{0, exited, 1}, true, 0},
		"PID reused":                {Process{0, self, start - 1}, true, 0},
		"may have exported its key": {Process{0, exited, 1}, false, 1},
		"only disconnected":         {Process{0, self, start}, true, 1},
		"not visible":               {Process{0, 0, 1 << 63}, true, 1},
	} {
		table, _ := open(t, t.TempDir())
		s := table.Join(c.process, "", "sds")
		if s.SetPod("a/b", "uid"); c.inMemory {
			s.KeysInMemory()
		}
		hand(t, s, svid("default", "v1", time.Hour))
		table.ReleasePod("uid") // no effect while connected
		s.Leave()
		<-table.maintain(table.now(), 0).done
		table, _ = table.again(t)
		if n := table.State(1).Consumers; n != c.want || len(table.DisconnectedPods()) != c.want {
			t.Errorf("%s: %d consumers, want %d", name, n, c.want)
		}
		if table.ReleasePod("uid"); table.State(1).Consumers != 0 {
			t.Errorf("%s: still counted after its pod terminated", name)
		}
	}
}

// TestEveryEndOfEveryProcess checks the list in rotate/evidence/doc.go for the processes behind an agent. The end
// of a pod is in TestOnlyEvidenceReleases.
func TestEveryEndOfEveryProcess(t *testing.T) {
	revoked, served := revoking(t, issuer)
	_, other := revoking(t, []byte("another key ID"))
	stat, _ := os.ReadFile("/proc/self/stat")
	start, _ := strconv.ParseUint(strings.Fields(string(stat))[21], 10, 64)
	type kind struct{ inMemory, visible bool }
	for name, end := range map[string]struct {
		exits    bool
		happen   func(*Table)
		released func(kind) bool
	}{
		"disconnects":  {false, func(*Table) {}, func(kind) bool { return false }},
		"exits":        {true, func(*Table) {}, func(k kind) bool { return k.inMemory && k.visible }},
		"reboot":       {false, func(t *Table) { bootedEarlier(t, "earlier") }, func(k kind) bool { return k.inMemory }},
		"boot unknown": {false, func(t *Table) { bootedEarlier(t, "") }, func(kind) bool { return false }},
		"root removed": {false, func(*Table) {}, func(kind) bool { return true }},
		"root kept":    {false, func(*Table) {}, func(kind) bool { return false }},
		"revoked":      {false, func(*Table) {}, func(k kind) bool { return k.inMemory }},
	} {
		for _, k := range []kind{{true, true}, {true, false}, {false, true}, {false, false}} {
			p := Process{0, int32(os.Getpid()), start}
			if end.exits {
				p.Start-- // an earlier process with this PID
			}
			if !k.visible {
				p = Process{0, 0, 1 << 63}
			}
			table, _ := open(t, t.TempDir())
			s := table.Join(p, "", "sds")
			if k.inMemory {
				s.KeysInMemory()
			}
			hand(t, s, svid("default", "v1", time.Hour))
			s.Leave()
			end.happen(table)
			table.mu.Lock()
			written := table.scheduleWrite()
			table.mu.Unlock()
			<-written.done
			switch table, _ = table.again(t); name {
			case "revoked":
				table.SetBundle(revoked, nil)
			case "root removed":
				table.SetBundle(other.Bundle, served)
			case "root kept":
				table.SetBundle(served.Bundle, served)
			}
			if got := table.State(1); (got.Consumers == 0) != end.released(k) || len(got.Details) != got.Consumers {
				t.Errorf("%s, %+v: %+v", name, k, got)
			}
		}
	}
}

// TestRevokedSVIDOfAConnectedProcess is not waited for, but the process must still get new roots.
func TestRevokedSVIDOfAConnectedProcess(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := table.Join(Process{0, 7, 1}, "", "sds")
	hand(t, s, svid("default", "v1", time.Hour))
	s.See(acked("default", "v1", "ROOTCA", 1))
	table.SetBundle(revoking(t, issuer))
	if got := table.State(2); len(got.Held) != 0 || got.Generation != 1 || len(lagging(got, 2)) != 1 {
		t.Errorf("%+v", got)
	}
}

func bootedEarlier(t *Table, boot string) {
	for _, c := range t.rows.live {
		c.Boot = boot
	}
}

// revoking creates a root that issues directly. It returns its bundle with a CRL of serial 1, and an SVID without CRLs.
func revoking(t *testing.T, keyID []byte) (*trust.Bundle, *trust.Identity) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key := pkitest.NewKey()
	now := time.Now()
	root := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "root"}, SubjectKeyId: keyID, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, root, root, key.Public(), key)
	check(err)
	root, err = x509.ParseCertificate(der)
	check(err)
	der, err = x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: now.Add(-time.Minute), NextUpdate: now.Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(1), RevocationTime: now}},
	}, root, key)
	check(err)
	domain, err := trust.ParseDomain("example.org")
	check(err)
	bundle, err := trust.NewBundle(domain, 1, []*x509.Certificate{root})
	check(err)
	crls, err := trust.NewCRLs(bundle, [][]byte{der}, nil, now)
	check(err)
	return bundle.WithCRLs(crls), &trust.Identity{Chain: []*x509.Certificate{{AuthorityKeyId: keyID}}, Bundle: bundle}
}
