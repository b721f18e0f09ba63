package platforms

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/test/installation"
)

// Helm turns a key without a value into null, which the server and the agent read as "off".
func TestChartLeavesNoConfigGroupEmptyUnnoticed(t *testing.T) {
	all := render(t, "--set", "jwt.enabled=true,dnsNames.enabled=true,mesh.enabled=true,naming.enabled=true",
		"--set", "policy.enabled=true,linkerd.enabled=true")
	config := get[corev1.ConfigMap](t, all, "ConfigMap/chancery").Data["server.yaml"]
	if null := regexp.MustCompile(`(?m)^.*: null$`).FindString(config); null != "" || !strings.Contains(config, "\njwt:") {
		t.Errorf("the config has %q:\n%s", null, config)
	}
	values := filepath.Join(t.TempDir(), "values.yaml")
	check(t, os.WriteFile(values, []byte("server: {config: {jwt: , connections: null}}\nagent: {config: {broker: }}"), 0o600))
	notes, err := installation.Helm(t, "install", "chancery", chart, "-n", "chancery",
		"--dry-run=client", "--kubeconfig", os.DevNull, "--set", "image=chancery", "-f", values).Output()
	check(t, err)
	for key, warned := range map[string]bool{
		"server.config.jwt": true, "agent.config.broker": true, "server.config.connections": false, // removes a default
	} {
		if strings.Contains(notes, key+" has no value") != warned {
			t.Errorf("warning about %s: want %v", key, warned)
		}
	}
}
