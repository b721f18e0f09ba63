//go:build !noclientset

package agent_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
)

// withExpiry signs a token again with another expiry, because the API server issues none for under ten minutes.
func (s *nodeSite) withExpiry(token string, expires time.Time) string {
	parsed := must(jwt.ParseSigned(token, []jose.SignatureAlgorithm{jose.RS256}))
	var claims map[string]any
	if err := parsed.UnsafeClaimsWithoutVerification(&claims); err != nil {
		s.Fatal(err)
	}
	claims["exp"] = expires.Unix()
	key := jose.JSONWebKey{Key: s.API.TokenKey, KeyID: parsed.Headers[0].KeyID}
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: key}, nil))
	return must(must(signer.Sign(must(json.Marshal(claims)))).CompactSerialize())
}

func (s *nodeSite) signJWT(audience string) error {
	addr := workloadapi.WithAddr("unix://" + s.Dir + "/s/a.sock")
	_, err := workloadapi.FetchJWTSVID(s.Context(), jwtsvid.Params{Audience: audience}, addr)
	return err
}

// TestAPIServerOutage keeps the state in the API server too, as the chart does.
func TestAPIServerOutage(t *testing.T) {
	if !process.Full() {
		t.Skip("takes three minutes; set CHANCERY_FULL=1")
	}
	t.Parallel()
	const lifetime = 30 * time.Second
	node := newNodeSite(t)
	sidecar := &nodeSite{node.Sibling()}
	api := node.API
	node.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, jwt: {},
  state: {kubernetes: {namespace: default, kubeconfig: %[3]q}, sealingKey: state.key, replica: a},
  auditLog: audit.jsonl, issuanceLog: log, profile: {defaultTTL: %[4]s, maxTTL: %[4]s},
  clusters: [{name: k, issuer: %[5]q, audiences: [chancery], kubeconfig: %[3]q, nodeAgents: [default/agent]}]}`,
		node.Listen, node.Metrics, api.AdminKubeconfig, lifetime, api.Issuer))
	node.Admin("authority", "init")
	agent := node.Pod("agent", "agent", "a")
	web := node.Pod("web", "web", "a")
	db := node.Pod("db", "db", "b")
	node.StartServer()
	sidecar.Listen = node.Listen
	sidecar.Write("roots.pem", string(must(os.ReadFile(node.Dir+"/roots.pem"))))
	tokens := map[*nodeSite]string{
		node: must(api.PodToken(t.Context(), agent)), sidecar: must(api.PodToken(t.Context(), db)),
	}
	served := map[*nodeSite]*corev1.Pod{node: web, sidecar: db}
	modes := map[*nodeSite]string{node: "node: {stateDir: state}", sidecar: fmt.Sprintf("identity: %q", nodetest.IDOf(db))}
	stops := map[*nodeSite]func(){}
	for s, token := range tokens {
		s.Write("token", token)
		stops[s] = s.StartAgent(modes[s])
		s.SVID(served[s])
		process.Eventually(t, process.Timeout, "a JWT key is active", func() error { return s.signJWT("before") })
	}
	restart := func(caches ...string) {
		for _, stop := range stops {
			stop()
		}
		for _, path := range caches {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
		for s, mode := range modes {
			stops[s] = s.StartAgent(mode)
		}
	}
	// afterRenewal requires valid SVIDs throughout, until both agents have one that was issued after a time.
	renewed := func(after time.Time) {
		t.Helper()
		process.Within(t, time.Until(after)+time.Minute, "both SVIDs are renewed", func() (err error) {
			for s, p := range served {
				if leaf := s.SVID(p).Certificates[0]; time.Now().After(leaf.NotAfter) {
					t.Fatalf("the SVID of %s expired at %s", p.Name, leaf.NotAfter)
				} else if !leaf.NotAfter.After(after.Add(lifetime)) {
					err = fmt.Errorf("the SVID of %s expires at %s", p.Name, leaf.NotAfter)
				}
			}
			return err
		})
	}
	metric := func(line string) error {
		all, err := process.HTTPGet(http.DefaultClient, "http://"+node.Metrics+"/metrics")
		if err == nil && !strings.Contains(string(all), line+"\n") {
			err = fmt.Errorf("no %s", line)
		}
		return err
	}

	t.Log("renewals go on after the tokens have expired and the replica is cut off")
	api.APIServer().Kill()
	began := time.Now()
	for s, token := range tokens {
		s.Write("token", s.withExpiry(token, began.Add(15*time.Second)))
	}
	renewed(began.Add(70 * time.Second))
	if err := metric(`chancery_server_cluster_ready{cluster="k"} 0`); err != nil {
		t.Error(err)
	}
	process.Within(t, time.Second, "the server is still ready", func() error {
		_, err := process.HTTPGet(http.DefaultClient, "http://"+node.Metrics+"/readyz")
		return err
	})

	t.Log("restarted agents are served, with their caches and without")
	restart()
	renewed(time.Now())
	restart(node.Dir+"/state/agent.bundle.cache", sidecar.Dir+"/s/a.sock.bundle.cache")
	renewed(time.Now())
	for s := range served {
		if err := s.signJWT("during"); err != nil {
			t.Errorf("JWT-SVID of %s: %v", served[s].Name, err)
		}
	}

	t.Log("renewals go on after the outage, before the kubelet has refreshed the tokens")
	api.RestartAPIServer(t)
	process.Eventually(t, process.Timeout, "the watch is back", func() error {
		return metric(`chancery_server_cluster_ready{cluster="k"} 1`)
	})
	renewed(time.Now())

	t.Log("the node agent follows its pods again")
	node.Write("token", tokens[node])
	node.SVID(node.Pod("new", "web", "a"))
	pods := api.Client.CoreV1().Pods("default")
	if err := pods.Delete(t.Context(), web.Name, *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	node.refused(web, reasonUnknownPod)
}
