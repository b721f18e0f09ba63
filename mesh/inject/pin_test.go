package inject

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestTheDefaultProxyIsTheTestedOne(t *testing.T) {
	version := regexp.MustCompile(`(?:envoyproxy/envoy:v|ENVOY_VERSION=)(\d+\.\d+\.\d+)`)
	want := version.FindStringSubmatch(DefaultProxyImage)[1]
	for _, file := range []string{
		"test/tools/install.sh", "deploy/helm/chancery/values.yaml", "deploy/examples/envoy.yaml",
		"mesh/inject/config.go",
	} {
		found := version.FindAllSubmatch(must(os.ReadFile(filepath.Join(process.Root(t), file))), -1)
		if len(found) == 0 {
			t.Errorf("%s names no Envoy version", file)
		}
		for _, match := range found {
			if string(match[1]) != want {
				t.Errorf("%s has %s, but the default is %s", file, match[0], DefaultProxyImage)
			}
		}
	}
}
