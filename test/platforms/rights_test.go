package platforms

import (
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
)

// rules returns the rules of the roles of a kind among some objects.
func rules(t *testing.T, all objects, kind string) (rules []rbacv1.PolicyRule) {
	for key := range all {
		if strings.HasPrefix(key, kind+"/") {
			rules = append(rules, get[rbacv1.ClusterRole](t, all, key).Rules...)
		}
	}
	return rules
}

func TestACAAloneReadsNoObjectsOfTenantsButPods(t *testing.T) {
	all := render(t, "-f", chart+"/values-ca-only.yaml")
	for key := range all {
		if strings.Contains(key, "WebhookConfiguration/") {
			t.Errorf("it has %s", key)
		}
	}
	for _, group := range []string{"policy", "naming", "mesh", "linkerd", "dnsNames"} {
		if _, has := configOf(t, all, "chancery", "server.yaml")[group]; has {
			t.Errorf("the server's config has %s", group)
		}
	}
	for _, rule := range rules(t, all, "ClusterRole") {
		if (slices.Contains(rule.Verbs, "watch") && !slices.Equal(rule.APIGroups, []string{""})) || (slices.Contains(rule.Resources, "services") && rule.ResourceNames == nil) {
			t.Errorf("it may %v %v", rule.Verbs, rule.Resources)
		}
	}
}
