package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestIstiodRootIsReplaced takes over the CA of a real istiod, replaces it with a generated one as in
// docs/move-in/existing-ca.md, and then migrates. Istio's sidecars make a handshake for each request, and lose
// none.
func TestIstiodRootIsReplaced(t *testing.T) {
	t.Parallel()
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Run("self-signed", func(t *testing.T) {
		t.Parallel()
		m := newIstioMesh(t)
		m.migrates = true
		m.leaveAndMigrate(m.cutOver("istio-ca-secret"))
	})
	// Sidecars must have the CRLs of the generated root and its issuer before they see a chain under them.
	t.Run("cacerts with CRLs", func(t *testing.T) {
		t.Parallel()
		m := newIstioMesh(t)
		m.migrates = true
		files, _ := m.newCacerts("first")
		m.putSecret(istioSystem, "cacerts", files)
		server, client := m.cutOver("cacerts", sidecarCRLs()...)
		m.revoke(server)
		m.leaveAndMigrate(server, client)
	})
}

func (m *istioMesh) leaveAndMigrate(server, client *meshPod) {
	t := m.t
	s := m.chancery
	stop := m.watchIstiod(server)
	defer stop()

	m.replaceRoot(client, trustDomain, "rotate", "start", "--root", "--new-root", "generate")
	awaitFindings(t, s, "status reports the unused files", func(all []statusFinding) bool {
		return slices.ContainsFunc(all, func(f statusFinding) bool { return f.ID == "source.unused" })
	})
	m.check(s.Stop(t, time.Minute))
	s.yaml.Issuer = nil
	delete(s.yaml.Publishing["istio"].(map[string]any), "sidecarCRLs")
	s.yaml.Siblings = nil
	s.writeConfig(t)
	s.Start(t)
	s.WaitReady(t)

	m.replaceRoot(client, otherDomain, "trust", "migrate", "start", "--to", otherDomain)
	stop()
	m.remove(m.client(server)) // a new pod knows only the new root
	awaitFindings(t, s, "status is clean", func(all []statusFinding) bool { return len(all) == 0 })
	m.remove(client, server)
}

// replaceRoot runs a command that starts a rotation, and checks that the mesh ends up with only the new root.
func (m *istioMesh) replaceRoot(client *meshPod, domain string, command ...string) {
	t := m.t
	t.Helper()
	began := time.Now()
	var s rotationStatus
	m.check(json.Unmarshal([]byte(MustRun(t, append(command, "-c", m.chancery.Config, "-o", "json")...)), &s))
	Eventually(t, 2*waitTimeout, "the rotation is done", func() error {
		out := MustRun(t, "rotate", "status", "-c", m.chancery.Config, "-o", "json")
		s = rotationStatus{}
		if m.check(json.Unmarshal([]byte(out), &s)); s.Rotation != nil {
			time.Sleep(time.Second) // each check starts a process
			return errors.New(out)
		}
		return nil
	})
	past := s.Past[0]
	t.Logf("%s: %s after %v", strings.Join(command, " "), past.Outcome, time.Since(began).Round(time.Second))
	if past.Outcome != "done" || len(past.Overrides) > 0 {
		t.Errorf("the rotation ended as %+v", past)
	}
	for _, ns := range []string{istioSystem, meshApps} {
		Eventually(t, waitTimeout, "namespace "+ns+" has only the new root", func() error {
			roots, err := parseCerts(m.files(m.configMapFiles(ns, "istio-ca-root-cert"))["root-cert.pem"])
			if err != nil || len(roots) != 1 || authorityID(roots[0]) != past.ToRoot {
				return fmt.Errorf("it has %d roots: %v", len(roots), err)
			}
			return nil
		})
	}
	p, err := Request(client.Envoy.Listen, true)
	m.check(err)
	id, issuer, err := readXFCC(p.XFCC)
	m.check(err)
	if id != client.pod.SPIFFEID(domain) || issuer != past.ToIssuer || issuerOf(p.Server) != past.ToIssuer {
		t.Errorf("%s under issuer %s reached a server under %s; want %s and %s", id, issuer, issuerOf(p.Server),
			domain, past.ToIssuer)
	}
}
