package platforms

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/process"
)

const (
	issuerOn   = ",certManager.enabled=true"
	withIssuer = upgradeWith + issuerOn

	// certificateCRD stands in for cert-manager, of which the chart's Jobs read only the Certificates.
	certificateCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: certificates.cert-manager.io}
spec:
  group: cert-manager.io
  scope: Namespaced
  names: {kind: Certificate, plural: certificates}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`
)

func TestHelmKeepsTheIssuerWhileCertificatesUseIt(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	t.Run("Helm 4", func(t *testing.T) { testIssuerInUse(newHooked(t, "kubernetes/bin/helm")) })
	t.Run("Helm 3", func(t *testing.T) { testIssuerInUse(newHooked(t, "helm3/bin/helm")) })
}

func testIssuerInUse(h *hooked) {
	const users = "used by 1 Certificate: default/ours"
	h.succeeds(withIssuer)
	h.awaitApproval("elsewhere:its-account", true)
	h.succeeds(upgradeWith) // the cluster has no cert-manager
	h.awaitApproval("elsewhere:its-account", false)
	h.succeeds(withIssuer + ",certManager.approvers={certs/controller}")
	h.awaitApproval("certs:controller", true)
	h.awaitApproval("elsewhere:its-account", false)

	h.Apply(h.T, certificateCRD)
	h.Kubectl(h.T, "wait", "--for=condition=Established", "crd/certificates.cert-manager.io").Must()
	h.certificate("ours", "chancery.dev")
	h.certificate("theirs", "cert-manager.io")
	h.forgetRollback(h.refuses("rollback chancery 2", users))
	h.refuses("uninstall chancery", users)
	h.succeeds("rollback chancery 3")
	token := forceValue.FindString(h.refuses(upgradeWith+",certManager.enabled=false", users, "another issuer"))
	out, _ := h.Command(h.T, "preflight", "--kubeconfig", h.AdminKubeconfig).Output()
	if !strings.Contains(out, users) || !strings.Contains(out, token) {
		h.Errorf("preflight does not warn with %s:\n%s", token, out)
	}
	h.succeeds(withIssuer + ",certManager.quota=5")

	h.certificate("ours", "cert-manager.io")
	h.succeeds("uninstall chancery")

	// A cluster with agents alone, whose Certificates the servers of another cluster issue.
	const remote = upgradeWith + ",server.enabled=false,remoteServers.addresses={ca.example:8443}"
	h.certificate("ours", "chancery.dev")
	h.succeeds(remote)
	h.succeeds(remote + issuerOn)
	h.succeeds(remote + "," + forceValue.FindString(h.refuses(remote, users)))
}

func (h *hooked) certificate(name, group string) {
	h.Apply(h.T, fmt.Sprintf(`{"apiVersion": "cert-manager.io/v1", "kind": "Certificate",
		"metadata": {"namespace": "default", "name": %q},
		"spec": {"issuerRef": {"group": %q, "kind": "ClusterIssuer", "name": "chancery"}}}`, name, group))
}

// awaitApproval asks what cert-manager's webhook asks when the service account NAMESPACE:NAME approves a request.
func (h *hooked) awaitApproval(account string, want bool) {
	h.Helper()
	review := &authorizationv1.SubjectAccessReview{Spec: authorizationv1.SubjectAccessReviewSpec{
		User: "system:serviceaccount:" + account, Groups: []string{"system:serviceaccounts"},
		ResourceAttributes: &authorizationv1.ResourceAttributes{
			Verb: "approve", Group: "cert-manager.io", Resource: "signers", Name: "clusterissuers.chancery.dev/*",
		},
	}}
	process.Eventually(h.T, timeout, fmt.Sprintf("%s may approve: %t", account, want), func() error {
		got, err := h.Client.AuthorizationV1().SubjectAccessReviews().
			Create(h.Context(), review, metav1.CreateOptions{})
		if err == nil && got.Status.Allowed != want {
			err = fmt.Errorf("the review says %+v", got.Status)
		}
		return err
	})
}

func TestTheIssuerNeitherReadsSecretsNorRaisesTheFormat(t *testing.T) {
	off := render(t)
	on := render(t, "--set=certManager.enabled=true")
	onSecrets := func(all objects) (texts []string) {
		for _, rule := range slices.Concat(rules(t, all, "Role"), rules(t, all, "ClusterRole")) {
			if slices.Contains(rule.Resources, "secrets") || slices.Contains(rule.Resources, "*") {
				texts = append(texts, rule.String())
			}
		}
		return slices.Sorted(slices.Values(texts))
	}
	if got, want := onSecrets(on), onSecrets(off); !slices.Equal(got, want) {
		t.Errorf("the rights on Secrets are\n%q, want\n%q", got, want)
	}
	state := func(all objects) any { return configOf(t, all, "chancery", "server.yaml")["state"] }
	if !reflect.DeepEqual(state(on), state(off)) {
		t.Errorf("the config's state is %v, want %v", state(on), state(off))
	}
}

func TestTheIssuersManifestsMatchTheChart(t *testing.T) {
	const dir = "../../deploy/kubernetes/cert-manager/"
	expectInChart(t, "certManager.enabled=true", readText(t, dir+"issuer.yaml")+"---\n"+readText(t, dir+"rbac.yaml"))
}

// expectInChart checks that the chart has the objects of plain manifests, apart from its labels.
func expectInChart(t *testing.T, values, manifests string) {
	t.Helper()
	rendered := render(t, "--set="+values)
	plain := split(t, manifests)
	for key := range plain {
		got := get[map[string]any](t, plain, key)
		want := get[map[string]any](t, rendered, key)
		delete(want["metadata"].(map[string]any), "labels")
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s is\n%v, and in the chart\n%v", key, got, want)
		}
	}
}
