package ads_test

import (
	"crypto/mldsa"
	"crypto/x509"
	"net/url"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// useMLDSA restarts both agents with chains of n ML-DSA certificates under an ML-DSA root.
func (w *podPair) useMLDSA(t *testing.T, set mldsa.Parameters, n int) {
	key := func(s *pkitest.Spec) { s.Key = pkitest.Must(mldsa.GenerateKey(set)) }
	issuer := pkitest.New(t, "root", nil, key)
	bundle := pkitest.Must(trust.NewBundle(w.web.identity.ID.Domain(), 2, []*x509.Certificate{issuer.Cert}))
	var chain []*x509.Certificate
	for i := range n - 1 {
		issuer = pkitest.New(t, strings.Repeat("sub", i)+"issuer", issuer, key)
		chain = append([]*x509.Certificate{issuer.Cert}, chain...)
	}
	for _, p := range []*pod{w.client, w.web} {
		leaf := pkitest.New(t, p.account, issuer, key, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.URIs = []*url.URL{p.identity.ID.URL()}
		})
		p.stop()
		p.identity = &trust.Identity{
			ID: p.identity.ID, Key: leaf.Key, Chain: append([]*x509.Certificate{leaf.Cert}, chain...), Bundle: bundle,
		}
		p.start(w.table)
	}
}

// With session resumption, every second connection with ML-DSA-87 would fail in the server's TLS inspector.
func TestGeneratedProxiesUseMLDSALeaves(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		set   mldsa.Parameters
		chain int
	}{"65": {mldsa.MLDSA65(), 4}, "87": {mldsa.MLDSA87(), 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newPodPair(t)
			w.useMLDSA(t, tc.set, tc.chain)
			put(w.table, webService(true))
			w.startCaptured()
			w.client.expectGet(captured, "http://10.96.0.1/", "mtls client")
			w.client.expectGreeting(captured, "10.96.0.1:3306", "hello")
			for i := range 10 {
				if got := w.client.greeting(captured, "10.96.0.1:3306"); got != "hello" {
					t.Errorf("connection %d: %s", i, got)
				}
			}
			stats := w.web.get(uncaptured, "http://127.0.0.1:15000/stats?usedonly&filter=sigalgs")
			if !strings.Contains(stats, "ssl.sigalgs.mldsa"+name) {
				t.Errorf("no handshake was signed with ML-DSA:\n%s", stats)
			}
		})
	}
}

func TestAProxyGetsTheAlgorithmsForMLDSA(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, webService(true))
		w.startCaptured()
		w.client.expectGet(captured, "http://10.96.0.1/", "mtls client")
		config := w.client.get(uncaptured, "http://127.0.0.1:15000/config_dump")
		if !strings.Contains(config, `"mldsa87"`) || w.client.metric("nacks_total") > 0 {
			t.Errorf("the proxy lacks the ML-DSA signature algorithms, or rejects them. %s", w.client.Server)
		}
	})
}
