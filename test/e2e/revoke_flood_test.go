package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// One identity has more certificates than the CRLs hold. It is revoked, another still can be, every command reports
// the gap, and the remedy that they print closes it.
func TestRevokeAFloodingIdentity(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	dir := SocketDir(t)
	dev := startDev(t, dir)
	socket := filepath.Join(dir, "agent.sock")
	config := filepath.Join(dir, "server.yaml")
	out := t.TempDir()
	MustRun(t, "svid", "fetch", "--socket", socket, "--write", out)
	chain, err := os.ReadFile(filepath.Join(out, "svid.pem"))
	if err != nil {
		t.Fatal(err)
	}
	certs, err := trust.ParseCertificates(chain)
	if err != nil {
		t.Fatal(err)
	}
	leaf := certs[0]
	flooder := leaf.URIs[0].String()
	other := "spiffe://" + trustDomain + "/ns/a/sa/other"
	dev.Kill()
	for id, n := range map[string]int{flooder: 300_100, other: 3} {
		seedLog(t, filepath.Join(dir, "log"), n, leaf.SerialNumber.Bytes(), leaf.AuthorityKeyId,
			func(int) string { return id })
	}
	startDev(t, dir, "--svid-ttl", "20s")
	run := func(args ...string) (string, int) {
		stdout, stderr, err := Run(t, "", append(args, "-c", config)...)
		return stdout + stderr, exitCode(err)
	}
	says := func(code int, want []string, args ...string) {
		t.Helper()
		Eventually(t, waitTimeout, strings.Join(args, " "), func() error {
			got, exit := run(args...)
			for _, w := range want {
				if !strings.Contains(got, w) || (code >= 0 && exit != code) {
					return fmt.Errorf("exit code %d, or %q is not in\n%s", exit, w, got[max(0, len(got)-3000):])
				}
			}
			return nil
		})
	}

	if got, code := run("revoke", flooder); code != 2 || !strings.Contains(got, flooder+" gets no new certificate") {
		t.Fatalf("exit code %d: %s", code, got[max(0, len(got)-3000):])
	}
	process.Within(t, time.Minute, "its renewal is refused", func() error {
		log, err := os.ReadFile(filepath.Join(dir, "audit.jsonl"))
		if !strings.Contains(string(log), "IDENTITY_REVOKED") {
			return fmt.Errorf("the audit log has no refusal (%v)", err)
		}
		return nil
	})
	const remedy = "rotate start --root --reason compromised --deadline 10m"
	gap := []string{"the CRLs have no room for", "(" + flooder + ")", "`chancery " + remedy + "`"}
	says(2, gap, "revoke", flooder)
	says(2, append(gap, "This affects 3 certificates"), "revoke", other)
	says(2, append(gap, other+"  3 certificates"), "revoke", "list")
	says(-1, append(gap, "crl.incomplete"), "status")

	if got, code := run(strings.Fields(remedy)...); code != 0 {
		t.Fatal(got)
	}
	MustRun(t, "rotate", "deadline", "1s", "-c", config) // instead of waiting ten minutes for lagging consumers
	defer func() { t.Log(run("rotate", "status")) }()
	says(0, []string{flooder + "  no unexpired certificates"}, "revoke", "list")
}
