package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// Only --verifier tells the gate which program reads the files. After an override, the audit log names those that the
// rotation left behind.
func TestAnOverrideAuditsTheSkippedVerifiers(t *testing.T) {
	t.Parallel()
	skipUnlessFull(t)
	m := startSmallMesh(t, map[string]string{"svidType": "mldsa65"})
	for name, flags := range map[string][]string{
		"current": {"--verifier", "openssl/3.5"}, "old": {"--verifier", "openssl/3.0"}, "silent": nil,
	} {
		_, agent := m.agent("shop", name)
		StartChancery(t, name, t.TempDir(),
			append([]string{"svid", "watch", "--socket", agent.Socket, "--write", "tls"}, flags...)...)
		Eventually(t, waitTimeout, "doctor gets an SVID, which must not make it an unknown consumer", func() error {
			out, _, _ := Run(t, "", "doctor", "-o", "json", "-c", filepath.Join(agent.dir, "agent.yaml"))
			if !strings.Contains(out, "sa/"+name) || strings.Contains(out, "agent.no-identity") ||
				strings.Contains(out, "agent.down") {
				return errors.New(out)
			}
			return nil
		})
	}
	namesTheUnfit := func(text string) error {
		for _, want := range []string{
			"OpenSSL 3.0 rejects ML-DSA-65 roots", "shop/old-1", "an unknown program is not known to accept", "shop/silent-1",
		} {
			if !strings.Contains(text, want) || strings.Contains(text, "shop/current-1") {
				return fmt.Errorf("want %q, and not shop/current-1: %s", want, text)
			}
		}
		return nil
	}
	Eventually(t, waitTimeout, "the plan names them", func() error {
		_, ofTheGate, _ := strings.Cut(m.rotate("plan", "--root"), "gate verifiers would wait")
		return namesTheUnfit(ofTheGate)
	})
	m.rotate("start", "--root", "--now")
	m.awaitGate("distribute", "verifiers")
	m.rotate("override", "verifiers", "--because", "they are being replaced")
	Eventually(t, waitTimeout, "the audit log names them", func() error {
		lines, _ := m.Audit(t, func(a auditLine) bool { return strings.Contains(a.Detail, "left phase distribute without") })
		return namesTheUnfit(fmt.Sprint(lines))
	})

	// The override accepted the unknown program. The one that is known to reject the chain keeps the old root.
	m.awaitGate("reissue", "verifiers")
	if status := m.rotate("status"); !strings.Contains(status, "shop/old-1") {
		t.Errorf("the status does not name the program that holds the rotation:\n%s", status)
	}
}

func skipUnlessFull(t *testing.T) {
	t.Helper()
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
}
