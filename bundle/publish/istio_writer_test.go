//go:build !noclientset

package publish

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// signingRoot issues istiod's certificate.
type signingRoot struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
}

func newSigningRoot(name string) *signingRoot {
	r := &signingRoot{key: pkitest.NewKey(), Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(48 * time.Hour),
		IsCA:     true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}}
	r.Certificate = r.sign(r.Certificate, r.key.Public())
	return r
}

func (r *signingRoot) sign(template *x509.Certificate, key crypto.PublicKey) *x509.Certificate {
	return pkitest.Sign(template, r.Certificate, key, r.key)
}

// istioFixture is a writerFixture that replaces the CA of an istiod in namespace system. Namespace apps is selected.
type istioFixture struct {
	*writerFixture
	system, apps string
	issuer       atomic.Pointer[signingRoot]
	issued       atomic.Int64
	age          atomic.Int64 // of the next certificate
	progress     atomic.Pointer[IstioProgress]
}

// newIstioFixture calls before once the namespaces exist, and then starts the publisher.
func newIstioFixture(t *testing.T, root *signingRoot, before func(*istioFixture)) *istioFixture {
	x := new(istioFixture)
	x.issuer.Store(root)
	newWriterFixture(t, server(t), []*x509.Certificate{root.Certificate}, func(w *writerFixture, c *WriterConfig) {
		x.writerFixture = w
		x.system = w.namespace(false)
		x.apps = w.namespace(true)
		before(x)
		c.Signer = ""
		c.ConfigMaps = nil
		c.Required = func(name string, _ labels.Set) bool { return name == x.system }
		c.Istio = &Istio{
			Namespace: x.system, ZtunnelNamespace: x.system, DNSNames: []string{"istiod.test"}, Lifetime: time.Hour,
			Propagation: time.Second, Report: x.progress.Store, KeyType: ca.P384,
			Issuer: func() (*x509.Certificate, time.Time, error) {
				return x.issuer.Load().Certificate, root.NotAfter, nil
			},
			Issue: func(_ context.Context, key crypto.PublicKey) ([]*x509.Certificate, error) {
				x.issued.Add(1)
				from := time.Now().Add(-time.Duration(x.age.Swap(0)))
				template := &x509.Certificate{DNSNames: c.Istio.DNSNames, NotBefore: from,
					NotAfter: from.Add(time.Hour)}
				return []*x509.Certificate{x.issuer.Load().sign(template, key)}, nil
			},
			CRLs: func() *IstioCRLs { return &IstioCRLs{Generation: w.bundle.Load().Generation(), Ztunnel: "crls"} },
		}
		w.names[0] = istioRoots
		rules := append(w.role(),
			rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"list", "watch"}})
		shipped := must(os.ReadFile("../../deploy/kubernetes/istio/rbac.yaml"))
		for text := range bytes.SplitSeq(shipped, []byte("\n---\n")) {
			var role rbacv1.ClusterRole
			if err := yaml.Unmarshal(text, &role); err != nil {
				t.Fatal(err)
			}
			rules = append(rules, role.Rules...)
		}
		c.REST, c.HTTP = account(t, w.Server, rules)
	})
	return x
}

func (x *istioFixture) await(what string, cond func() error) {
	x.t.Helper()
	process.Eventually(x.t, process.Timeout, what, cond)
}

// certificate waits until the Secret holds a valid key pair other than old.
func (x *istioFixture) certificate(old *x509.Certificate) (leaf *x509.Certificate) {
	x.t.Helper()
	x.await("istiod has a new certificate", func() error {
		s, err := x.Client.CoreV1().Secrets(x.system).Get(x.t.Context(), istiodSecret, metav1.GetOptions{})
		if err != nil {
			return err
		}
		pair, err := tls.X509KeyPair(s.Data["tls.crt"], s.Data["tls.key"])
		if leaf = pair.Leaf; err == nil && leaf.Equal(old) {
			return errors.New("it has the old one")
		}
		return err
	})
	return leaf
}

func (x *istioFixture) reports(what string, ok func(*IstioProgress) bool) {
	x.t.Helper()
	x.await(what, func() error {
		if p := x.progress.Load(); p == nil || !ok(p) {
			return fmt.Errorf("the progress is %+v", p)
		}
		return nil
	})
}

// pod creates a pod beside istiod and returns a function that deletes it.
func (x *istioFixture) pod(p *corev1.Pod) (remove func()) {
	p.Namespace = x.system
	p.Spec.ServiceAccountName = "istiod"
	p.Spec.Containers = []corev1.Container{{Name: "discovery", Image: "example.invalid/pilot"}}
	must(x.CreatePod(x.t.Context(), p))
	return func() {
		if err := x.Client.CoreV1().Pods(x.system).Delete(x.t.Context(), p.Name, metav1.DeleteOptions{}); err != nil {
			x.t.Fatal(err)
		}
	}
}

func (x *istioFixture) istiodWrites(roots string) {
	for _, ns := range []string{x.system, x.apps} {
		must(x.Client.CoreV1().ConfigMaps(ns).Create(x.t.Context(), &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Name: istioRoots}, Data: map[string]string{istioRootsKey: roots},
		}, metav1.CreateOptions{FieldManager: "pilot-discovery"}))
	}
}

func TestIstiodCertificate(t *testing.T) {
	t.Parallel()
	first := newSigningRoot("first")
	second := newSigningRoot("second")
	x := newIstioFixture(t, first, func(x *istioFixture) { x.age.Store(int64(25 * time.Minute)) })
	x.await("a certificate past a third of its lifetime is renewed", func() error {
		if left := time.Until(x.certificate(nil).NotAfter); left < 50*time.Minute {
			return fmt.Errorf("it expires in %s", left)
		}
		return nil
	})
	leaf := x.certificate(nil)
	if kt := must(ca.TypeOf(leaf.PublicKey)); kt != ca.P384 {
		t.Errorf("the certificate has a %s key", kt)
	}
	secrets := x.Client.CoreV1().Secrets(x.system)
	must(secrets.Patch(t.Context(), istiodSecret, types.MergePatchType, []byte(`{"stringData":{"tls.key":"x"}}`),
		metav1.PatchOptions{}))
	leaf = x.certificate(leaf)
	if err := secrets.Delete(t.Context(), istiodSecret, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	leaf = x.certificate(leaf)

	// A certificate from before a change of the key type is otherwise current.
	key := must(ca.GenerateKey(ca.P256))
	template := &x509.Certificate{DNSNames: leaf.DNSNames, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	patch := fmt.Appendf(nil, `{"stringData":{"tls.key":%q,"tls.crt":%q}}`,
		must(trust.EncodeKey(key)), trust.EncodeCertificates(first.sign(template, key.Public())))
	must(secrets.Patch(t.Context(), istiodSecret, types.MergePatchType, patch, metav1.PatchOptions{}))
	x.await("a certificate with another key type is replaced", func() error {
		leaf = x.certificate(leaf)
		if kt := must(ca.TypeOf(leaf.PublicKey)); kt != ca.P384 {
			return fmt.Errorf("it has a %s key", kt)
		}
		return nil
	})
	if n := x.issued.Load(); n != 5 {
		t.Errorf("%d certificates were issued, want 5", n)
	}

	x.set(2, first.Certificate, second.Certificate)
	leaf = x.certificate(leaf)
	a := hex.EncodeToString(first.SubjectKeyId)
	b := hex.EncodeToString(second.SubjectKeyId)
	x.reports("the first issuer is held", func(p *IstioProgress) bool {
		return p.Generation == 2 && p.Issuers[a].Equal(leaf.NotAfter)
	})
	x.issuer.Store(second)
	leaf = x.certificate(leaf)
	x.reports("only the second issuer is held", func(p *IstioProgress) bool {
		return len(p.Issuers) == 1 && p.Issuers[b].Equal(leaf.NotAfter)
	})
	x.isLeader.Store(false)
	x.await("a follower reports nothing", func() error {
		if p := x.progress.Load(); p != nil {
			return fmt.Errorf("the progress is %+v", p)
		}
		return nil
	})
}

func TestIstioConfigMapsWaitForIstiod(t *testing.T) {
	t.Parallel()
	root := newSigningRoot("root")
	theirs := "\n" + pemOf(root.Certificate)
	var removeIstiod func()
	x := newIstioFixture(t, root, func(x *istioFixture) {
		x.istiodWrites(theirs)
		removeIstiod = x.pod(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "istiod-1", Labels: map[string]string{"app": "istiod"}},
		})
	})
	x.certificate(nil)
	x.failing("istiod's own CA still runs", "istiod-1")
	x.reports("rotations wait", func(p *IstioProgress) bool {
		return p.Generation == 0 && strings.Contains(p.Reason, "istiod-1")
	})
	x.has(x.apps, istioRoots, istioRootsKey, theirs)

	removeIstiod()
	x.has(x.apps, istioRoots, istioRootsKey, pemOf(root.Certificate))
	x.has(x.apps, istioCRLs, istioCRLsKey, "")
	x.has(x.system, istioCRLs, istioCRLsKey, "crls")
	x.reports("rotations go on", func(p *IstioProgress) bool { return p.Generation == 1 })

	for _, meta := range []metav1.ObjectMeta{
		{Name: "dashboard", Annotations: map[string]string{sidecarAnnotation: "{}"}},
		{Name: "egress", Labels: map[string]string{"gateway.istio.io/managed": "istio.io-gateway-controller"}},
	} {
		remove := x.pod(&corev1.Pod{
			ObjectMeta: meta,
			Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "crl", VolumeSource: corev1.VolumeSource{
				ConfigMap: &corev1.ConfigMapVolumeSource{
					LocalObjectReference: corev1.LocalObjectReference{Name: istioCRLs}},
			}}}},
		})
		x.has(x.system, istioCRLs, istioCRLsKey, "")
		x.failing("ztunnel gets no CRLs", meta.Name)
		remove()
		x.has(x.system, istioCRLs, istioCRLsKey, "crls")
	}
}

func TestIstioUnderAnotherCAIsLeftAlone(t *testing.T) {
	t.Parallel()
	theirs := pemOf(newRoot("istiod"))
	x := newIstioFixture(t, newSigningRoot("ours"), func(x *istioFixture) { x.istiodWrites(theirs) })
	x.failing("proxies would not trust it", "pilot-discovery manages it")
	x.reports("rotations wait", func(p *IstioProgress) bool { return p.Generation == 0 })
	x.has(x.apps, istioRoots, istioRootsKey, theirs)
	secrets := must(x.Client.CoreV1().Secrets(x.system).List(t.Context(), metav1.ListOptions{}))
	if len(secrets.Items) > 0 || x.issued.Load() != 1 {
		t.Errorf("%d Secrets and %d certificates, want 0 and 1", len(secrets.Items), x.issued.Load())
	}
}
