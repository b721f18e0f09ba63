package control

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/csr/clusters"
)

func TestInjectionConfigErrors(t *testing.T) {
	for config, want := range map[string]string{
		"{}":                                 "mesh.injection.listen is missing",
		"{listen: ':1', configuration: A_B}": "mesh.injection.configuration",
		"{listen: ':1', cluster: other}":     `mesh.injection.cluster: "other" is not in clusters`,
	} {
		var c InjectionConfig
		if err := yaml.UnmarshalStrict([]byte(config), &c); err != nil {
			t.Fatal(err)
		}
		if _, err := parseInjection(&c, new(clusters.Clusters)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", config, err, want)
		}
	}
}
