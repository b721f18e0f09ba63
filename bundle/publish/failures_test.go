//go:build !noclientset

package publish

import (
	"crypto/x509"
	"errors"
	"testing"

	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

var errAgain = errors.New("not yet")

// TestMissingPermissions checks that each permission in the shipped role is required, and that the error names the
// missing one. The list verb is not tested: this API server streams the initial objects over the watch.
func TestMissingPermissions(t *testing.T) {
	t.Parallel()
	const (
		maps   = "needs permission to list and watch namespaces, and to list, watch, create and patch configmaps"
		trusts = "needs permission to list, watch, create and patch clustertrustbundles"
	)
	for without, want := range map[string]string{
		"clustertrustbundles create": trusts, "clustertrustbundles patch": trusts, "signers attest": "and to attest signers chancery.dev/test-",
		"namespaces watch": maps, "configmaps watch": maps, "configmaps create": maps, "configmaps patch": maps,
	} {
		t.Run(without, func(t *testing.T) {
			t.Parallel()
			w := newWriterFixture(t, server(t), []*x509.Certificate{newRoot("one")}, func(w *writerFixture, c *WriterConfig) { c.REST, c.HTTP = account(t, w.Server, w.role(without)) })
			ns := w.namespace(true)
			w.failing(want)
			if len(w.publisher.Unpublished()) == 0 {
				t.Error("a rotation would not wait")
			}
			_, found := w.configMap(ns, w.names[0])
			_, bundle := w.Client.CertificatesV1().ClusterTrustBundles().Get(t.Context(), BundleName(w.signer, Live), metav1.GetOptions{})
			if found == nil && bundle == nil {
				t.Error("all was published")
			}
		})
	}
}

// TestBeta checks that v1beta1 ClusterTrustBundles are used if the API server does not serve v1.
func TestBeta(t *testing.T) {
	t.Parallel()
	s := server(t, "--runtime-config=certificates.k8s.io/v1beta1/clustertrustbundles=true,certificates.k8s.io/v1/clustertrustbundles=false")
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, s, []*x509.Certificate{one}, func(_ *writerFixture, c *WriterConfig) { c.ConfigMaps = nil })
	has := func(roots string) {
		t.Helper()
		process.Eventually(t, process.Timeout, "it is published", func() error {
			var b *certificatesv1beta1.ClusterTrustBundle
			b, err := s.Client.CertificatesV1beta1().ClusterTrustBundles().Get(t.Context(), BundleName(w.signer, Live), metav1.GetOptions{})
			if err == nil && b.Spec.TrustBundle != roots {
				err = errAgain
			}
			return err
		})
	}
	has(pemOf(one))
	w.set(2, one, two)
	has(pemOf(one, two))
	if _, err := s.Client.CertificatesV1().ClusterTrustBundles().Get(t.Context(), BundleName(w.signer, Live), metav1.GetOptions{}); err == nil {
		t.Error("this API server has v1: nothing is shown")
	}
}

// TestAPIServerAway checks that an API server outage is reported and would block a rotation, and that changes made
// during it are published afterwards.
func TestAPIServerAway(t *testing.T) {
	t.Parallel()
	s := must(apiserver.Launch(apiserver.Config{
		APIServer: process.Tool(t, "kube-apiserver-newest"), Etcd: process.Tool(t, "etcd-newest"), Dir: t.TempDir(),
	}))
	t.Cleanup(s.Stop)
	one := newRoot("one")
	two := newRoot("two")
	w := newWriterFixture(t, s, []*x509.Certificate{one})
	ns := w.namespace(true)
	w.has(ns, w.names[0], "root-cert.pem", pemOf(one))
	w.published()
	s.APIServer().Kill()
	w.set(2, one, two)
	w.failing("watching")
	if len(w.publisher.Unpublished()) == 0 {
		t.Error("a rotation would go on")
	}
	s.RestartAPIServer(t)
	w.has(ns, w.names[0], "root-cert.pem", pemOf(one, two))
	w.trusts(Live, pemOf(one, two))
	w.published()
	process.Eventually(t, process.Timeout, "there is no trouble", w.publisher.Err)
}
