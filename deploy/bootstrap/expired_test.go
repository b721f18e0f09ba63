package bootstrap

import (
	"crypto/x509"
	"io"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestExpiredRoot(t *testing.T) {
	process.SkipShort(t)
	const named = "the CA's root expired at"
	r := newRelease(t, apiserver.Start(t, ""), "expired", keys.NewSealingKey())
	r.check(r.prepare(""))
	r.start(names.FirstServer)
	valid := must(must(r.document().Active(r.c.Domain, document.KindRoot)).X509())
	var expired *x509.Certificate
	st := must(r.settings("reader").Storage.OpenState(t.Context()))
	defer st.Store.Close()
	r.check(replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		root := must(next.Active(r.c.Domain, document.KindRoot))
		key := must(root.OpenKey(t.Context(), r.c.Domain, st.Sealer, nil))
		cert := *valid
		cert.NotAfter = time.Now().Add(-time.Second)
		expired = pkitest.Sign(&cert, &cert, key.Public(), key)
		root.Certificate = string(trust.EncodeCertificates(expired))
		return nil
	}))

	t.Log("an upgrade is refused, unless its values may bring a new root")
	c := r.as("chancery-prepare")
	c.Sources = must(server.ParseSources([]byte("{}"), nil))
	r.fails(Prepare(t.Context(), c, io.Discard), named)
	id := must(r.document().Active(c.Domain, document.KindRoot)).ID
	for _, sources := range []string{
		"{rotation: {replace: {root: " + id + ", with: generate}}}",
		"{issuer: {cacerts: /out/of/sight}}",
	} {
		c.Sources = must(server.ParseSources([]byte(sources), nil))
		r.check(Prepare(t.Context(), c, io.Discard))
	}

	t.Log("a restore only warns, because the root is replaced by a running server")
	backup := must(r.backUp())
	r.loseState()
	r.check(r.restore(backup))
	core := r.api.Client.CoreV1()
	source := must(core.Secrets(c.Namespace).Get(t.Context(), names.RestoreSecret, metav1.GetOptions{}))
	if report := source.Annotations[restoreReport]; !strings.Contains(report, named) {
		t.Errorf("the report is:\n%s", report)
	}

	t.Log("features in use prevent an uninstall only while a root is valid")
	must(core.ConfigMaps(c.Namespace).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "chancery"}, Data: map[string]string{"server.yaml": "{machines: {}}"},
	}, metav1.CreateOptions{}))
	must(core.Services(c.Namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "chancery-external"},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone},
	}, metav1.CreateOptions{}))
	guard := func(command string) error {
		plan := &dependents.Plan{Namespace: c.Namespace, AgentNamespace: c.Namespace}
		return Guard(t.Context(), c.State.Kubeconfig, command, plan, Extensions{}, t.Output())
	}
	r.fails(guard("uninstall"), "is refused")
	published := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: names.RootsMap},
		Data: map[string]string{"roots.pem": string(trust.EncodeCertificates(expired, valid))}}
	must(core.ConfigMaps(c.Namespace).Create(t.Context(), published, metav1.CreateOptions{}))
	r.fails(guard("uninstall"), "is refused")
	published.Data["roots.pem"] = string(trust.EncodeCertificates(expired))
	must(core.ConfigMaps(c.Namespace).Update(t.Context(), published, metav1.UpdateOptions{}))
	r.check(guard("uninstall"))
	r.fails(guard("upgrade"), "is refused")
}
