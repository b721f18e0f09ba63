package control

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/test/process"
)

// chartCRDs returns RESOURCE.GROUP/KIND for the CRDs that the chart installs with some values.
func chartCRDs(t *testing.T, values string) (all []string) {
	out, err := exec.Command(process.Tool(t, "kubernetes/bin/helm"), "template",
		filepath.Join(process.Root(t), "deploy/helm/chancery"), "--kube-version", "1.34.0", "--set", "image=x,"+values,
	).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for text := range strings.SplitSeq(string(out), "\n---\n") {
		var crd struct {
			Metadata struct{ Name string }
			Spec     struct{ Names struct{ Kind string } }
		}
		if strings.Contains(text, "\nkind: CustomResourceDefinition\n") && yaml.Unmarshal([]byte(text), &crd) == nil {
			all = append(all, crd.Metadata.Name+"/"+crd.Spec.Names.Kind)
		}
	}
	return all
}

func TestTheChartHasACRDForEveryKindThatIsRead(t *testing.T) {
	c, _ := startMesh(t, Config{
		Files: []string{filepath.Join(t.TempDir(), "mesh.yaml")}, Ztunnel: new(ZtunnelConfig),
		Kuma: kuma.Config{Mode: kuma.Report},
	})
	var read []string
	for _, k := range c.registry.Kinds() {
		if !k.FilesOnly && k.Group != "" {
			read = append(read, k.Resource+"."+k.Group+"/"+k.Kind)
		}
	}
	for _, k := range parse.Kinds() {
		if k.Group != "" {
			read = append(read, k.Resource+"."+k.Group+"/"+k.Kind)
		}
	}
	forMesh := chartCRDs(t, "mesh.enabled=true,mesh.installCRDs=true")
	others := chartCRDs(t, "kuma.installCRDs=true,linkerd.enabled=true,linkerd.installCRDs=true")
	for _, kind := range read {
		switch {
		case strings.Contains(kind, ".k8s.io/"): // Kubernetes and the Gateway API install these
		case strings.Contains(kind, ".kuma.io/") || strings.Contains(kind, ".linkerd.io/"):
			if !slices.Contains(others, kind) {
				t.Errorf("the chart has no CRD for %s", kind)
			}
		case !slices.Contains(forMesh, kind):
			t.Errorf("mesh.installCRDs lacks %s", kind)
		}
	}
	for _, kind := range forMesh {
		if !slices.Contains(read, kind) {
			t.Errorf("mesh.installCRDs installs %s, which the server does not read", kind)
		}
	}
}
