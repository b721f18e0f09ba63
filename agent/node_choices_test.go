//go:build !noclientset

package agent_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/apiserver"
)

func TestPodsChooseKeysAndLifetimesAndKeepTheirSubjects(t *testing.T) {
	s := newNodeSite(t)
	configure := func(more string) {
		s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q,
  state: {sqlite: state.db}, auditLog: audit.jsonl, dnsNames: {services: true}, profile: {keyTypes: [rsa, p384]},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}], %s}`,
			s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig, more))
	}
	configure("")
	s.Admin("authority", "init")
	s.StartServer()
	s.Write("token", must(s.API.PodToken(t.Context(), s.Pod("agent", "agent", "a"))))
	s.StartAgent("node: {stateDir: state}, svidTTL: 30m")
	must(s.API.Client.CoreV1().Services("default").Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "metrics"},
		Spec:       corev1.ServiceSpec{ClusterIP: "None", Selector: map[string]string{"part-of": "shop"}},
	}, metav1.CreateOptions{}))
	create := func(name, keyType, ttl string) *corev1.Pod {
		p := apiserver.NewPod(name, name, "a")
		p.Labels = map[string]string{"part-of": "shop", "chancery.dev/dns-names": "true"}
		p.Annotations = map[string]string{"chancery.dev/key-type": keyType, "chancery.dev/svid-ttl": ttl}
		return must(s.API.CreatePod(t.Context(), p))
	}

	for _, tc := range []struct {
		name, keyType, ttl string
		wantKey            ca.KeyType
		wantTTL            time.Duration
	}{
		{"plain", "", "", ca.P384, 30 * time.Minute},
		{"legacy", "rsa", "12h", ca.RSA, 12 * time.Hour},
		{"long", "", "1y", ca.P384, 24 * time.Hour},
		{"short", "p384", "1s", ca.P384, time.Minute},
	} {
		leaf := s.SVID(create(tc.name, tc.keyType, tc.ttl)).Certificates[0]
		keyType := must(ca.TypeOf(leaf.PublicKey))
		ttl := ca.LeafLifetime(leaf.NotBefore, leaf.NotAfter)
		if keyType != tc.wantKey || (ttl-tc.wantTTL).Abs() > 2*time.Second {
			t.Errorf("%+v: got a %s key for %s", tc, keyType, ttl)
		}
		if got := leaf.Subject.String(); got != "CN=spiffe:ns:default:sa:"+tc.name {
			t.Errorf("%s has the subject %s", tc.name, got)
		}
	}

	t.Log("a choice that cannot be issued is refused, and explained")
	for _, tc := range [][4]string{
		{"outside", "p256", "", "the key type p256 is not in the server's profile.keyTypes"},
		{"unknown", "dsa", "", "use p256, p384 or rsa"},
		{"words", "", "an hour", "write a lifetime such as"},
	} {
		create(tc[0], tc[1], tc[2])
		s.Says("why default/"+tc[0], "CHOICE_INVALID", tc[3])
	}

	t.Log("doctor warns of a shared name only while common names come from Services")
	if out := s.Printed("doctor"); strings.Contains(out, "names.shared") {
		t.Error(out)
	}
	s.Server.Kill()
	configure("defaultCommonName: dns")
	s.StartServer()
	s.Says("doctor", "names.shared", "metrics.default.svc", "accounts legacy, long, ", "defaultCommonName: derived")
	if got := s.SVID(create("late", "", "")).Certificates[0].Subject.String(); got != "CN=metrics.default.svc" {
		t.Errorf("with defaultCommonName: dns, the subject is %s", got)
	}
}
