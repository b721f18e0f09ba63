package preflight

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// loadEmpty loads a values file in which one key has no value.
func loadEmpty(path string, set ...string) (Values, error) {
	file := ""
	for i, key := range strings.Split(path, ".") {
		file += strings.Repeat("  ", i) + key + ":\n"
	}
	v, err := Sources{Files: []string{"-"}, Stdin: strings.NewReader(file + "# a: b\n"), Set: set}.Load()
	if err == nil {
		err = (&Install{Namespace: "a", Values: v}).Check()
	}
	return v, err
}

func TestEmptyValues(t *testing.T) {
	for _, path := range []string{"server", "server.storage", "agent", "agent.kubeletDir", "naming", "policy"} {
		if _, err := loadEmpty(path); err == nil || !strings.Contains(err.Error(), "the value "+path+" is empty") {
			t.Errorf("%s: got %v", path, err)
		}
	}
	for _, path := range []string{"backup", "backup.namespace", "mesh.injection", "server.resources", "jwt"} {
		v, err := loadEmpty(path, "mesh.enabled=true")
		if err != nil || v.Backup != load(t, Sources{}).Backup || !v.injects() {
			t.Errorf("%s: got %+v, %v", path, v, err)
		}
	}
}

// pathsIn returns the paths of all keys.
func pathsIn(values fields, prefix string) (paths []string) {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if group, _ := values[key].(fields); !strings.Contains(key, ".") {
			paths = slices.Concat(paths, []string{prefix + key}, pathsIn(group, prefix+key+"."))
		}
	}
	return paths
}

func TestEmptyValuesAsInHelm(t *testing.T) {
	if !process.Full() {
		t.Skip("renders the chart for each value; set CHANCERY_FULL=1")
	}
	data, err := os.ReadFile(chartFile(t, "values.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defaults, err := parseValues(data)
	if err != nil {
		t.Fatal(err)
	}
	delete(defaults, "image") // it is not checked
	// Helm renders these, but the cluster or the server rejects the result.
	rendered := []string{"trustDomain", "stateNamespace", "server.replicas", "server.storage.size"}
	for _, path := range pathsIn(defaults, "") {
		set := "mesh.enabled=true," + path + "=null"
		v, err := Sources{Set: []string{set}}.Load()
		if err == nil {
			err = (&Install{Namespace: "a", Values: v}).Check()
		}
		out, helmErr := render(t, set)
		if (err != nil) != (helmErr != nil || slices.Contains(rendered, path)) {
			t.Errorf("%s: preflight says %v, and Helm %v", path, err, helmErr)
		}
		if err != nil || helmErr != nil {
			continue
		}
		for kind, want := range map[string]bool{"CronJob": v.Backup.Enabled, "MutatingWebhookConfiguration": v.injects()} {
			if strings.Contains(string(out), "\nkind: "+kind) != want {
				t.Errorf("%s: preflight expects a %s: %v", path, kind, want)
			}
		}
	}
}
