package e2e

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/chancery-project/chancery/test/process"
)

// TestFollowSPIREOnTwoReplicas follows through one replica, and checks a real Envoy whose agent uses the other.
func TestFollowSPIREOnTwoReplicas(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	t.Parallel()
	store := postgresStore(t)
	key := filepath.Join(SocketDir(t), "key")
	config := func(replica string) serverYAML {
		state := maps.Clone(store.state)
		state["sealingKey"] = key
		state["replica"] = replica
		return serverYAML{State: state, JWT: map[string]any{}, IssuanceLog: "log"}
	}
	leader := newMove(t, config("a"))
	other := &move{t: t, spire: leader.spire, server: writeServer(t, config("b"))}
	other.server.yaml.TrustDomain = spireDomain
	other.server.Roots = leader.server.Roots
	other.server.writeConfig(t)
	other.server.Start(t)
	other.server.WaitReady(t)
	other.register("/web")
	agent := joinMachineAgent(t, other.server, "vm")
	envoy := StartServerEnvoy(t, EnvoyConfig{Name: "web", SDSSocket: agent.socket, Upstream: StartEcho(t)})
	envoy.WaitReady(t)
	accepts := func(when string, svid *x509svid.SVID, want bool) {
		t.Helper()
		pair := &tls.Certificate{PrivateKey: svid.PrivateKey}
		for _, c := range svid.Certificates {
			pair.Certificate = append(pair.Certificate, c.Raw)
		}
		client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{
			InsecureSkipVerify:   true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil },
		}}}
		other.await(when, func() error {
			if _, err := httpGet(client, "https://"+envoy.Listen); (err == nil) != want {
				return fmt.Errorf("the error of the call is %v", err)
			}
			return nil
		})
	}
	theirs := leader.spire.mint("/db")
	ours, err := other.startInstance("/web", agent.socket).x509.GetX509SVID()
	check(t, err)
	accepts("Envoy accepts Chancery's SVID", ours, true)
	accepts("at first, Envoy rejects SPIRE's", theirs, false)

	leader.follow()
	accepts("Envoy accepts SPIRE's SVID", theirs, true)
	accepts("and still Chancery's", ours, true)
	other.share()
	other.chancery("spire", "status")
	root := leader.prepareSPIRE("x509")
	leader.spire.run("localauthority", "x509", "activate", "-authorityID", root)
	rotated := leader.spire.mint("/db")
	accepts("the leader's poll brings SPIRE's next root", rotated, true)

	other.chancery("spire", "drop", "--spire-socket", leader.spire.socket())
	accepts("after the drop, Envoy rejects SPIRE's SVID", rotated, false)
	accepts("and accepts Chancery's", ours, true)
	leader.await("the leader has dropped it too", func() error {
		out, _, _ := Run(t, "", "spire", "status", "-c", leader.server.Config)
		return contains(out, "is not followed")
	})
}
