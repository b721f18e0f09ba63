package e2e

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// TestD16RenewalByCertificate checks that an agent without a token renews by presenting its SVID, until its pod is
// deleted or maxRenewalAge passes. After a refusal it serves its current SVID until that expires.
func TestD16RenewalByCertificate(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	ns := k.Namespace(t, "renewal")
	// The same cluster under two names, so that one server has both limits.
	day := k.Cluster(k.ServerKubeconfig(t))
	short := day
	short.Name = "short"
	short.MaxRenewalAge = "7s"
	server := StartServer(t, day, short)

	t.Run("until the pod is gone", func(t *testing.T) {
		t.Parallel()
		pod := k.RunPod(t, ns, "web", "web-1", "node-a")
		agent := StartAgent(t, server, AgentConfig{
			Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), Cluster: day.Name, TTL: 8 * time.Second,
		})
		leaf := withoutToken(t, agent)
		for range 2 {
			leaf = agent.WaitRenewal(t, 15*time.Second, leaf)
			renewedBy(t, server, leaf, "mtls")
		}
		k.DeletePod(t, pod)
		refusedSoon(t, agent, "POD_GONE")
		keptUntilItExpires(t, agent)
	})

	t.Run("until the last token is too old", func(t *testing.T) {
		t.Parallel()
		pod := k.RunPod(t, ns, "api", "api-1", "node-a")
		agent := StartAgent(t, server, AgentConfig{
			Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), Cluster: short.Name, TTL: 8 * time.Second,
		})
		// The first renewal comes after 3 to 5 s. The second may come before or after the 7 s limit.
		renewedBy(t, server, agent.WaitRenewal(t, 15*time.Second, withoutToken(t, agent)), "mtls")
		refusedSoon(t, agent, "ATTESTATION_TOO_OLD")
		ended := keptUntilItExpires(t, agent)
		WriteToken(t, agent.TokenFile, k.BoundToken(t, pod, time.Hour, audience))
		renewedBy(t, server, agent.WaitRenewal(t, 30*time.Second, ended), "token")
	})
}

// refusedSoon checks that one of an agent's next renewals is refused.
func refusedSoon(t *testing.T, a *Agent, reason string) {
	t.Helper()
	process.Within(t, 20*time.Second, "the agent logs "+reason, func() error {
		if !strings.Contains(a.Log(), reason) {
			return errors.New("not logged")
		}
		return nil
	})
}

// withoutToken waits for an agent's first certificate and takes its token away.
func withoutToken(t *testing.T, a *Agent) *x509.Certificate {
	t.Helper()
	leaf := a.WaitSVID(t)
	if err := os.Remove(a.TokenFile); err != nil {
		t.Fatal(err)
	}
	return leaf
}

// renewedBy checks that the audit log shows that the agent authenticated by method to get leaf.
func renewedBy(t *testing.T, s *Server, leaf *x509.Certificate, method string) {
	t.Helper()
	lines, _ := s.Audit(t, func(a auditLine) bool { return a.Event == "intent" && a.Serial == serialOf(leaf) })
	if len(lines) != 1 || lines[0].Requester.Method != method || lines[0].SPIFFEID != leaf.URIs[0].String() {
		t.Errorf("serial %s should have been issued once, to %s, by %s: %+v", serialOf(leaf), leaf.URIs[0], method, lines)
	}
}

// keptUntilItExpires checks that an agent whose renewal was refused serves its certificate until it expires. It returns
// that certificate.
func keptUntilItExpires(t *testing.T, a *Agent) *x509.Certificate {
	t.Helper()
	served, err := a.Leaf(t)
	if err != nil || time.Now().After(served.NotAfter) {
		t.Fatalf("after a refusal the agent should serve what it has: %v, %v", served, err)
	}
	Eventually(t, waitTimeout, "the certificate has ended", func() error {
		leaf, err := a.Leaf(t)
		switch now := time.Now(); {
		case now.After(served.NotAfter):
			return nil
		case err != nil || !leaf.Equal(served):
			t.Fatalf("%v before its end serial %s is not served: %v", served.NotAfter.Sub(now), serialOf(served), err)
		}
		return fmt.Errorf("not before %v", served.NotAfter)
	})
	process.Within(t, 10*time.Second, "is not ready any more", func() error {
		if a.ready(t) {
			return errors.New("it says it is")
		}
		return nil
	})
	return served
}
