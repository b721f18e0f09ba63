package policyserver

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/test/apiserver"
)

// shipped reads an object of deploy/kubernetes/policy.
func shipped(t *testing.T, file string, index int, into any) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("../../deploy/kubernetes/policy", file))
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.UnmarshalStrict([]byte(strings.Split(string(data), "\n---\n")[index]), into); err != nil {
		t.Fatal(err)
	}
}

// With the permissions in deploy/kubernetes, each of which is needed, the webhook's caBundle is restored after any
// change. Nothing else is modified.
func TestKeep(t *testing.T) {
	s := apiserver.Start(t, "")
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := s.Client.CoreV1().ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "chancery"}}, metav1.CreateOptions{})
	must(err)
	var role rbacv1.ClusterRole
	shipped(t, "rbac.yaml", 0, &role)
	rights := role.Rules[len(role.Rules)-1]
	role.Rules = nil
	for _, verb := range []string{"get"} { // without patch
		less := rights
		less.Verbs = []string{verb}
		role.Rules = append(role.Rules, less)
	}
	_, err = s.Client.RbacV1().ClusterRoles().Create(ctx, &role, metav1.CreateOptions{})
	must(err)
	_, err = s.Client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: role.Name}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role.Name},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: "default", Name: "chancery"}},
	}, metav1.CreateOptions{})
	must(err)
	token, err := s.RequestToken(ctx, "default", "chancery", authenticationv1.TokenRequestSpec{})
	must(err)
	file := filepath.Join(t.TempDir(), "kubeconfig")
	must(s.WriteKubeconfig(file, &clientcmdapi.AuthInfo{Token: token}))
	api, err := kube.Connect(file)
	must(err)

	var o admissionv1.ValidatingWebhookConfiguration
	shipped(t, "webhook.yaml", 1, &o)
	b := newBundle(api, o.Name)
	roots := s.CAFile // any certificate
	pem, err := os.ReadFile(roots)
	must(err)
	wants := func(what, text string) {
		t.Helper()
		if _, err := b.Keep(ctx, pem); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v, want %q", what, err, text)
		}
	}
	wants("no configuration", "apply deploy/kubernetes/policy/webhook.yaml")
	configs := s.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations()
	made, err := configs.Create(ctx, &o, metav1.CreateOptions{})
	must(err)
	wants("no right to patch", "needs get and patch on it")
	role.Rules = []rbacv1.PolicyRule{rights}
	_, err = s.Client.RbacV1().ClusterRoles().Update(ctx, &role, metav1.UpdateOptions{})
	must(err)
	for changed := false; !changed; { // until the API server knows of the right
		changed, err = b.Keep(ctx, pem)
		if err != nil && !strings.Contains(err.Error(), "needs get and patch") {
			t.Fatal(err)
		}
		changed = changed && err == nil
	}
	if changed, err := b.Keep(ctx, pem); changed || err != nil {
		t.Errorf("changed %t, %v, though all is right", changed, err)
	}
	check := func() *admissionv1.ValidatingWebhookConfiguration {
		t.Helper()
		got, err := configs.Get(ctx, o.Name, metav1.GetOptions{})
		must(err)
		if string(got.Webhooks[0].ClientConfig.CABundle) != string(pem) {
			t.Errorf("caBundle is %q", got.Webhooks[0].ClientConfig.CABundle)
		}
		return got
	}
	got := check()
	got.Webhooks[0].ClientConfig.CABundle = nil
	if !reflect.DeepEqual(got.Webhooks, made.Webhooks) {
		t.Errorf("something else was changed:\n%+v\n%+v", got.Webhooks, made.Webhooks)
	}
	_, err = configs.Update(ctx, got, metav1.UpdateOptions{}) // as kubectl apply does
	must(err)
	if changed, err := b.Keep(ctx, pem); !changed || err != nil {
		t.Errorf("changed %t, %v, though somebody took it away", changed, err)
	}
	check()
}
