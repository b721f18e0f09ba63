//go:build !noclientset

package kubestore

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/wait"
)

// shippedRowRule returns the rule of deploy/kubernetes/rows/rbac.yaml, which must name exactly the shards.
func shippedRowRule(t *testing.T) rbacv1.PolicyRule {
	data, err := os.ReadFile("../../../deploy/kubernetes/rows/rbac.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var shards []string
	for i := range store.MaxShards {
		shards = append(shards, shardName(DefaultName, i))
	}
	var role rbacv1.Role
	text, _, _ := strings.Cut(string(data), "\n---\n")
	if err := yaml.UnmarshalStrict([]byte(text), &role); err != nil || len(role.Rules) != 1 ||
		!slices.Equal(role.Rules[0].ResourceNames, shards) {
		t.Fatalf("the role is %v: %v", role, err)
	}
	return role.Rules[0]
}

// TestMissingPermissions checks that forbidden calls name the required RBAC permissions, and that a forbidden watch is
// logged once and recovers when it is allowed. test/e2e checks that those permissions are sufficient.
func TestMissingPermissions(t *testing.T) {
	t.Parallel()
	k := server(t)
	c := namespace(t, k)
	admin := create(t, c)
	ctx := t.Context()
	if _, err := k.Client.CoreV1().ServiceAccounts(c.Namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "server"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	token, err := k.RequestToken(ctx, c.Namespace, "server", authenticationv1.TokenRequestSpec{})
	if err != nil {
		t.Fatal(err)
	}
	limited := c
	limited.Kubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	if err := k.WriteKubeconfig(limited.Kubeconfig, &clientcmdapi.AuthInfo{Token: token}); err != nil {
		t.Fatal(err)
	}
	const hint = "permission to get, watch and patch secrets chancery-state and chancery-state-notes and lease chancery-state in namespace "
	if _, err := Open(ctx, limited, nil); err == nil || !strings.Contains(err.Error(), hint+c.Namespace) {
		t.Errorf("opening without any right: %v", err)
	}
	roles := k.Client.RbacV1().Roles(c.Namespace)
	role := &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Name: "server"}, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{""}, Resources: []string{"secrets"}, ResourceNames: []string{"chancery-state", "chancery-state-notes"}, Verbs: []string{"get"}},
		{APIGroups: []string{"coordination.k8s.io"}, Resources: []string{"leases"}, ResourceNames: []string{"chancery-state"}, Verbs: []string{"get"}},
	}}
	if _, err := roles.Create(ctx, role, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := k.Client.RbacV1().RoleBindings(c.Namespace).Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "server"}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "server"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: c.Namespace, Name: "server"}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var s *Store
	process.Eventually(t, process.Timeout, "the right to read counts", func() (err error) {
		s, err = Open(ctx, limited, logger(t))
		return err
	})
	defer s.Close()
	// Create needs no create permission if all objects already exist.
	if again, err := Create(ctx, limited, nil); err != nil {
		t.Error(err)
	} else {
		again.Close()
	}
	for what, call := range map[string]func() error{
		"Create":             func() error { return s.Create(ctx, 1, []byte("x")) },
		"PutStatusRecord":    func() error { return s.PutStatusRecord(ctx, "a", []byte("x")) },
		"DeleteStatusRecord": func() error { return s.DeleteStatusRecord(ctx, "a") },
		"Acquire":            func() error { _, _, err := s.Acquire(ctx, "a", time.Second); return err },
	} {
		if err := call(); err == nil || !strings.Contains(err.Error(), hint) {
			t.Errorf("%s without the right to patch: %v", what, err)
		}
	}

	if err := s.PrepareRows(ctx); err == nil || !strings.Contains(err.Error(), "deploy/kubernetes/rows/rbac.yaml") {
		t.Errorf("preparing rows without their rights: %v", err)
	}
	role.Rules = append(role.Rules, shippedRowRule(t))
	if role, err = roles.Update(ctx, role, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	process.Eventually(t, process.Timeout, "the rights for rows count", func() error { return s.PrepareRows(ctx) })
	if stamp, err := s.ShardStamp(ctx, 0); stamp != "" || err != nil {
		t.Errorf("preparing rows created a Secret: %q, %v", stamp, err)
	}
	if _, err := s.WriteShard(ctx, store.ShardWrite{Shard: store.MaxShards - 1}); err != nil {
		t.Error(err)
	}

	watched := newFile(t)
	s.log = watched.logger
	seen := make(chan struct{}, 1)
	go s.Watch(ctx, func() {
		if data, _, _ := s.Load(ctx); string(data) == "x" {
			select {
			case seen <- struct{}{}:
			default:
			}
		}
	})
	process.Eventually(t, process.Timeout, "the watch fails", func() error { return watched.has(t, "watch failed", 2) })
	role.Rules[0].Verbs = append(role.Rules[0].Verbs, "watch")
	if _, err := roles.Update(ctx, role, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	process.Eventually(t, process.Timeout, "the watch works", func() error { return watched.has(t, "watch recovered", 2) })
	if err := watched.has(t, "watch failed", 2); err != nil {
		t.Errorf("it is said again and again: %v", err)
	}
	if err := admin.Create(ctx, 1, []byte("x")); err != nil {
		t.Fatal(err)
	}
	select {
	case <-seen:
	case <-time.After(wait.Limit):
		t.Error("a change was not told")
	}
	if text, err := os.ReadFile(watched.path); err != nil || strings.Contains(string(text), token) {
		t.Errorf("the log has the token, or %v", err)
	}
}
