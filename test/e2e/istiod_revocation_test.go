package e2e

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestIstiodSidecarsEnforceRevocation runs real pilot-agents under a generated root, with the chart's defaults. No peer
// of the revoked workload restarts, and those that hold CRLs lose no request when the issuer and the root change.
func TestIstiodSidecarsEnforceRevocation(t *testing.T) {
	t.Parallel()
	m := newIstioMesh(t)
	m.migrates = true // for a handshake with each request
	m.installChancery("istio.enabled=true")
	m.values.Global.CAAddress = "chancery.chancery.svc:8443"
	published := func() (int, error) {
		files, err := m.configMapFiles(meshApps, "istio-ca-crl")(t.Context())
		return strings.Count(string(files["ca-crl.pem"]), "BEGIN"), err
	}
	Eventually(t, meshWait, "sidecars have a file without CRLs", func() error {
		n, err := published()
		if n > 0 {
			t.Fatalf("%d CRLs are published, and nothing is revoked", n)
		}
		return err
	})
	server := m.sidecar("api", nil)
	client := m.client(server)
	m.revoke(server)
	m.flows(client)
	if process.Full() {
		MustRun(t, "rotate", "start", "-c", m.chancery.Config)
		Eventually(t, meshWait, "the issuer is replaced", func() error {
			var s rotationStatus
			out := MustRun(t, "rotate", "status", "-c", m.chancery.Config, "-o", "json")
			if m.check(json.Unmarshal([]byte(out), &s)); s.Rotation != nil {
				time.Sleep(time.Second) // each check starts a process
				return errors.New(out)
			}
			return nil
		})
		m.replaceRoot(client, trustDomain, "rotate", "start", "--root")
	}
	m.remove(client, server)
}
