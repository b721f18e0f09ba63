package house

import (
	"cmp"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
)

// The table of keys must name each field of the document that holds a sealed key, and each file of a key or sealed data.
func TestEveryStoredSecretHasARow(t *testing.T) {
	page, err := os.ReadFile("../../docs/security/threat-model.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "\n## Keys\n")
	table, _, _ = strings.Cut(table, "\n#")
	names := sealedFields(reflect.TypeFor[document.Document](), "")
	out, err := exec.Command("grep", "-rhoE", "--include=*.go", "--exclude=*_test.go", "--exclude-dir=simulation",
		"--exclude-dir=pgtest", `"[a-z]+\.(key|sealed)"`, "../../ca", "../../cmd", "../../csr", "../../internal", "../../sds").Output()
	names = append(names, strings.Fields(strings.ReplaceAll(string(out), `"`, ""))...)
	if err != nil || len(names) < 10 {
		t.Fatalf("found only %v: %v", names, err)
	}
	for _, name := range names {
		if !strings.Contains(table, "`"+name+"`") {
			t.Errorf("the table of keys in threat-model.md lacks `%s`", name)
		}
	}
}

// sealedFields returns the JSON names of the fields whose type has a field Key of bytes.
func sealedFields(t reflect.Type, name string) (names []string) {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return sealedFields(t.Elem(), name)
	case reflect.Struct:
		for f := range t.Fields() {
			tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.Name == "Key" && f.Type == reflect.TypeFor[[]byte]() {
				names = append(names, name)
			} else if f.IsExported() {
				names = append(names, sealedFields(f.Type, cmp.Or(tag, name))...)
			}
		}
	}
	return names
}
