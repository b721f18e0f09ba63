package compat

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

const chart = "deploy/helm/chancery"

// TestChart renders the current chart as `helm upgrade --reuse-values` does: the released values.yaml takes the place
// of its own, so that every newer value is missing. test/cluster upgrades a running installation.
func TestChart(t *testing.T) {
	t.Parallel()
	previous := released(t, "chart")
	reused := t.TempDir()
	values, err := os.ReadFile(filepath.Join(previous, "values.yaml"))
	check(t, err)
	checkKept(t, valuePaths(t, string(values)), valuePaths(t, readCurrent(t, chart+"/values.yaml")))
	check(t, os.CopyFS(reused, os.DirFS(filepath.Join(process.Root(t), chart))))
	write(t, filepath.Join(reused, "values.yaml"), string(values))
	for _, set := range []string{
		"",
		"server.replicas=1,agent.enabled=false,admin.enabled=false," +
			"networkPolicy.enabled=false,policy.enabled=false",
		"jwt.enabled=true,mesh.enabled=true,mesh.installCRDs=true,linkerd.enabled=true,linkerd.installCRDs=true," +
			"kuma.installCRDs=true,istio.enabled=true,monitoring.enabled=true,policy.webhook=true," +
			"server.externalService.type=NodePort",
	} {
		before := render(t, previous, set)
		after := render(t, reused, set)
		checkKept(t, slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after)))
		for name, want := range before {
			if got, ok := after[name]; ok && !reflect.DeepEqual(got, want) {
				t.Errorf("%s: an immutable field changed from %v to %v", name, want, got)
			}
		}
	}
}

func TestTheChartFinishesAnUpgradeOnlyWhenAsked(t *testing.T) {
	for set, want := range map[string]bool{"": false, "stateFormat=14": true} {
		out, err := installation.Helm(t, "template", "chancery", installation.Chart(t),
			"--set", "image=images.test/chancery:1,"+set).CombinedOutput()
		if err != nil || stateFormat.MatchString(out) != want {
			t.Errorf("with %q: %v, state.format is set: %v", set, err, !want)
		}
	}
}

var stateFormat = regexp.MustCompile(`(?m)^ +state:\n +format: 14$`)

// valuePaths returns the path of every key in a values file.
func valuePaths(t *testing.T, text string) (paths []string) {
	var values map[string]any
	check(t, yaml.Unmarshal([]byte(text), &values))
	var walk func(string, map[string]any)
	walk = func(prefix string, values map[string]any) {
		for key, value := range values {
			paths = append(paths, prefix+key)
			if group, ok := value.(map[string]any); ok {
				walk(prefix+key+".", group)
			}
		}
	}
	walk("", values)
	return paths
}

// immutable lists the fields of a spec that the API server does not let an upgrade change.
var immutable = map[string][]string{
	"StatefulSet": {"selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"},
	"DaemonSet":   {"selector"},
	"Service":     {"clusterIP"},
	"CSIDriver":   {"attachRequired", "volumeLifecycleModes"},
}

// render returns the immutable fields of each object of a chart.
func render(t *testing.T, dir, set string) map[string][]any {
	t.Helper()
	out := installation.Helm(t, "template", "chancery", dir, "--is-upgrade", "--namespace", "chancery",
		"--set", "image=images.test/chancery:1,"+set,
		"--api-versions", "monitoring.coreos.com/v1/ServiceMonitor,monitoring.coreos.com/v1/PrometheusRule").MustOutput()
	objects := map[string][]any{}
	for text := range strings.SplitSeq(out, "\n---\n") {
		var o struct {
			Kind     string
			Metadata struct{ Namespace, Name string }
			Spec     map[string]any
			RoleRef  any
		}
		check(t, yaml.Unmarshal([]byte(text), &o))
		fields := []any{o.RoleRef}
		for _, key := range immutable[o.Kind] {
			fields = append(fields, o.Spec[key])
		}
		objects[fmt.Sprintf("%s %s/%s", o.Kind, o.Metadata.Namespace, o.Metadata.Name)] = fields
	}
	return objects
}
