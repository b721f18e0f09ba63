package policy

import (
	"path/filepath"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestUnlistableServicesAreAnError(t *testing.T) {
	s := apiserver.Start(t, "")
	rbac := s.Client.RbacV1()
	named := metav1.ObjectMeta{Name: "pods-only"}
	_, err := rbac.ClusterRoles().Create(t.Context(), &rbacv1.ClusterRole{ObjectMeta: named, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"list"}},
	}}, metav1.CreateOptions{})
	if err == nil {
		_, err = rbac.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
			ObjectMeta: named, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: named.Name},
			Subjects: []rbacv1.Subject{{Kind: "User", Name: "viewer"}},
		}, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	admin, err := clientcmd.BuildConfigFromFlags("", s.AdminKubeconfig)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	if err == nil {
		err = s.WriteKubeconfig(kubeconfig, &clientcmdapi.AuthInfo{Token: admin.BearerToken, Impersonate: "viewer"})
	}
	if err != nil {
		t.Fatal(err)
	}
	var out string
	process.Eventually(t, process.Timeout, "the role applies", func() (err error) {
		out, err = runPolicy("check", "--kubeconfig", kubeconfig, "--allow-incomplete")
		return err
	})
	if !strings.Contains(out, "may not list services") {
		t.Errorf("no note on the Services:\n%s", out)
	}
	if _, err := runPolicy("check", "--kubeconfig", kubeconfig); err == nil || !strings.Contains(err.Error(), "--allow-incomplete") {
		t.Errorf("without the flag: %v", err)
	}
}

func TestExplainSaysThatLinkerdsDefaultsWereNotRead(t *testing.T) {
	const note = "Linkerd's own default policy and networks were not read"
	args := []string{"explain", "-f", samples + "/linkerd", "--to", "emoji/web:8080", "--plaintext"}
	args = append(args, "--kubeconfig", apiserver.Start(t, "").AdminKubeconfig)
	for flag, want := range map[string]bool{"--linkerd": true, "--linkerd=false": false} {
		if out, err := runPolicy(append(args, flag)...); err != nil || strings.Contains(out, note) != want {
			t.Errorf("%s: %v:\n%s", flag, err, out)
		}
	}
}
