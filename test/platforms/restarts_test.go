package platforms

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestTheRightToEvictIsOnlyWhereTheAdminGivesIt(t *testing.T) {
	const (
		on         = "restarts.enabled=true"
		everywhere = "ClusterRole ClusterRoleBinding"
		west       = ",remoteClusters[0].name=west,remoteClusters[0].issuer=a,remoteClusters[0].kubeconfigSecret=west"
	)
	for _, c := range []struct {
		values, kinds string
		group         any // of the servers' config
	}{
		{"restarts=null", "", nil},
		{"restarts.namespaces={a},server.config.restarts.timeout=1m", "", nil},
		{on, everywhere, map[string]any{"cluster": "Kubernetes"}},
		{on + ",restarts.namespaces={a},server.config.restarts.timeout=1m", "Role RoleBinding",
			map[string]any{"cluster": "Kubernetes", "namespaces": []any{"a"}, "timeout": "1m"}},
		{on + ",server.config.restarts.namespaces={a}", "Role RoleBinding",
			map[string]any{"cluster": "Kubernetes", "namespaces": []any{"a"}}},
		{on + ",server.config.restarts.cluster=west" + west, "", map[string]any{"cluster": "west"}},
	} {
		all := render(t, "--set="+c.values)
		var kinds []string
		for key := range all {
			if kind, _, _ := strings.Cut(key, "/"); strings.HasSuffix(key, "/chancery-server-restarts") {
				kinds = append(kinds, kind)
			}
		}
		if slices.Sort(kinds); strings.Join(kinds, " ") != c.kinds {
			t.Errorf("%s: the rights are in %q, want %q", c.values, kinds, c.kinds)
		}
		if got := configOf(t, all, "chancery", "server.yaml")["restarts"]; !reflect.DeepEqual(got, c.group) {
			t.Errorf("%s: the config has %v, want %v", c.values, got, c.group)
		}
	}
}

func TestTheManifestsForRestartsMatchTheChart(t *testing.T) {
	expectInChart(t, "restarts.enabled=true", readText(t, "../../deploy/kubernetes/restarts/rbac.yaml"))
}
