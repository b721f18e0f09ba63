//go:build !noclientset

package agent_test

import (
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
)

// The sidecar renews by certificate during the outage, and the node agent after it, while its token is still expired.
func TestRenewalsOfAnAPIServerOutageAreRevokedWithTheirAncestor(t *testing.T) {
	if !process.Full() {
		t.Skip("takes two minutes; set CHANCERY_FULL=1")
	}
	t.Parallel()
	node := newNodeSite(t)
	sidecar := &nodeSite{node.Sibling()}
	replicas := []*nodeSite{node, sidecar, {node.Sibling()}}
	api := node.API
	for i, s := range replicas {
		s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q,
  state: {kubernetes: {namespace: default, kubeconfig: %[3]q}, sealingKey: state.key, replica: r%[4]d},
  auditLog: audit.jsonl, issuanceLog: log, profile: {defaultTTL: 30s, maxTTL: 30s},
  clusters: [{name: k, issuer: %[5]q, audiences: [chancery], kubeconfig: %[3]q, nodeAgents: [default/agent]}]}`,
			s.Listen, s.Metrics, api.AdminKubeconfig, i, api.Issuer))
		if i == 0 {
			s.Admin("authority", "init")
		} else {
			s.Write("state.key", string(must(os.ReadFile(node.Dir+"/state.key"))))
		}
		s.StartServer()
	}
	served := map[*nodeSite]*corev1.Pod{node: node.Pod("web", "web", "a"), sidecar: node.Pod("db", "db", "b")}
	tokens := map[*nodeSite]string{
		node:    must(api.PodToken(t.Context(), node.Pod("agent", "agent", "a"))),
		sidecar: must(api.PodToken(t.Context(), served[sidecar])),
	}
	for s, token := range tokens {
		s.Write("token", token)
	}
	node.StartAgent("node: {stateDir: state}")
	sidecar.StartAgent(fmt.Sprintf("identity: %q", nodetest.IDOf(served[sidecar])))

	byToken := map[*nodeSite]*x509.Certificate{}
	current := map[*nodeSite]*x509.Certificate{}
	// await requires valid SVIDs throughout, until the agents' numbers of renewals since a token are as wanted.
	await := func(what string, want func(s *nodeSite, steps uint64) bool) {
		t.Helper()
		process.Within(t, 90*time.Second, what, func() (err error) {
			for s, p := range served {
				leaf := s.SVID(p).Certificates[0]
				steps := must(ca.AttestationOf(leaf)).Ancestry.Steps
				if current[s] = leaf; time.Now().After(leaf.NotAfter) {
					t.Fatalf("the SVID of %s expired at %s", p.Name, leaf.NotAfter)
				} else if steps == 0 {
					byToken[s] = leaf
				}
				if !want(s, steps) {
					err = fmt.Errorf("the SVID of %s is %d renewals from a token", p.Name, steps)
				}
			}
			return err
		})
	}
	fresh := func(_ *nodeSite, steps uint64) bool { return steps == 0 }
	await("both have an SVID", fresh)

	api.APIServer().Kill()
	sidecar.Write("token", "unusable")
	node.Write("token", node.withExpiry(tokens[node], time.Now().Add(5*time.Second)))
	await("the sidecar renews in the outage", func(s *nodeSite, steps uint64) bool { return s == node || steps >= 3 })
	api.RestartAPIServer(t)
	await("the node agent renews after it", func(_ *nodeSite, steps uint64) bool { return steps >= 1 })

	for s, p := range served {
		s.Write("token", tokens[s])
		stolen := fmt.Sprintf("%x", byToken[s].SerialNumber.Bytes())
		out := replicas[2].Admin("revoke", stolen, "--reason", "keyCompromise")
		if !strings.Contains(out, fmt.Sprintf("%x", current[s].SerialNumber.Bytes())) {
			t.Errorf("the SVID of %s is not revoked:\n%s", p.Name, out)
		}
		process.Within(t, 10*time.Second, p.Name+" recovers by its token", func() error {
			if steps := must(ca.AttestationOf(s.SVID(p).Certificates[0])).Ancestry.Steps; steps > 0 {
				return fmt.Errorf("its SVID is %d renewals from a token", steps)
			}
			return nil
		})
	}
}
