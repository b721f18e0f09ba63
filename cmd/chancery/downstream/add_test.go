package downstream

import (
	"encoding/base64"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAddRefusesAnAddressThatNoClusterCanUse(t *testing.T) {
	for _, address := range []string{"", "ca.example", ":8443", "0.0.0.0:8443", "ca.example:0", "https://ca:8443"} {
		cmd := Command()
		cmd.SetArgs([]string{"add", "east", "--server", address})
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), "--server") {
			t.Errorf("%q: %v", address, err)
		}
	}
}

// added has a name and a pin that YAML would read as numbers.
func added(t *testing.T) invitation {
	return invitation{
		Name: "1", Server: "[2001:db8::1]:9000", TrustDomain: "mesh.example", IssuerLifetime: "2d",
		BundleKey: "12345678901234567890123456789012", Root: pkitest.PEM(pkitest.New(t, "parent", nil)),
		JoinToken: "chcluster1_AAAAAAAAAAAAAAAAAAAAAAAAAA",
	}
}

func render(t *testing.T, values string, args ...string) (string, error) {
	helm := exec.CommandContext(t.Context(), process.Tool(t, "kubernetes/bin/helm"), append([]string{
		"template", "chancery", filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", "chancery",
		"--kube-version", "1.34.0", "-f", "-", "--set", "image=chancery",
	}, args...)...)
	helm.Stdin = strings.NewReader(values)
	out, err := helm.CombinedOutput()
	return string(out), err
}

func TestTheValuesConfigureAServerThatFollows(t *testing.T) {
	i := added(t)
	out, err := render(t, i.values(), "-s", "templates/server.yaml")
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var configMap struct{ Data map[string]string }
	decoded := server.NewConfig(extensions.Server())
	for object := range strings.SplitSeq(out, "\n---\n") { // only the ConfigMap has data
		if err := yaml.Unmarshal([]byte(object), &configMap); err != nil {
			t.Fatal(err)
		}
	}
	if err := config.Decode([]byte(configMap.Data["server.yaml"]), decoded); err != nil {
		t.Fatal(err)
	}
	if _, err := sources.ParseParent(decoded.Parent); err != nil {
		t.Fatal(err)
	}
	want := sources.ChanceryConfig{
		Server: i.Server, Cluster: i.Name, BundleKey: i.BundleKey, JoinTokenFile: "/etc/chancery/join/token",
	}
	if *decoded.Parent.Chancery != want || decoded.Parent.Lifetime != i.IssuerLifetime ||
		decoded.TrustDomain != i.TrustDomain {
		t.Errorf("the config is:\n%s", configMap.Data["server.yaml"])
	}
	if got := configMap.Data["parent-root.pem"]; got != i.Root {
		t.Errorf("the root is %q, want %q", got, i.Root)
	}
}

func TestTheChartOfAJoiningCluster(t *testing.T) {
	i := added(t)
	secret := base64.StdEncoding.EncodeToString([]byte(i.JoinToken))
	mount := "mountPath: /etc/chancery/join,"
	for _, c := range []struct {
		set         string
		with, lacks []string
	}{
		{"", []string{
			"token: " + secret, mount, "port: 9000}", `--root, "/etc/chancery/config/parent-root.pem"`, "name: Kubernetes",
		}, []string{i.JoinToken, "parent-token"}},
		{"server.joinToken=", []string{mount, "secretName: chancery-join-token"}, []string{secret, "kind: Secret"}},
		{"server.config.parent=null", []string{"Error:", "server.joinToken"}, []string{i.JoinToken}},
		{"server.enabled=false,remoteServers.addresses={ca.example:8443}", []string{"Error:", "server.joinToken"}, nil},
		{"server.joinToken=,server.config.parent.chancery.joinTokenFile=", []string{"parent-token"}, []string{"join-token"}},
	} {
		out, err := render(t, i.values(), "--set", c.set)
		if (err != nil) != slices.Contains(c.with, "Error:") {
			t.Errorf("%s: %v: %.2000s", c.set, err, out)
		}
		for _, text := range slices.Concat(c.with, c.lacks) {
			if want := slices.Contains(c.with, text); strings.Contains(out, text) != want {
				t.Errorf("%s: contains %q should be %t", c.set, text, want)
			}
		}
	}
}
