package manifests

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestBuildsAreBounded(t *testing.T) {
	var objects, labels strings.Builder
	for i := range 600 {
		fmt.Fprintf(&objects, "--- {apiVersion: v1, kind: A, metadata: {name: a%d}}\n", i)
		fmt.Fprintf(&labels, "a%d: b, ", i)
	}
	patch := "[{op: add, path: /x, value: {" + labels.String() + "}}]"
	dense := "--- {apiVersion: v1, kind: A, metadata: {name: a}, x: '" + strings.Repeat(",", 130_000) + "'}\n"
	crd := "--- {apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: a}, " +
		"spec: {versions: [{schema: {a: '" + strings.Repeat(",", 130_000) + "'}}]}}\n"
	for name, c := range map[string]struct{ resources, kustomization, want string }{
		"CRDs":        {crd + strings.Replace(crd, "name: a", "name: b", 1), "", ""},
		"resources":   {dense + dense, "", "keys and list items"},
		"annotations": {objects.String(), "commonAnnotations: {" + labels.String() + "}", "keys and list items"},
		"patch":       {objects.String(), "patches: [{target: {name: .*}, patch: '" + patch + "'}]", "keys and list items"},
	} {
		dir := t.TempDir()
		err := errors.Join(os.WriteFile(dir+"/a.yaml", []byte(c.resources), 0o600),
			os.WriteFile(dir+"/kustomization.yaml", []byte("resources: [a.yaml]\n"+c.kustomization), 0o600))
		sources, listErr := List(dir)
		if err := errors.Join(err, listErr); err != nil {
			t.Fatal(err)
		}
		_, err = sources[0].Read(MaxBytes, nil)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}
