package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func apidiff(t *testing.T, dir string, args ...string) (string, error) {
	cmd := exec.Command(process.Tool(t, "apidiff"), args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestGoAPI(t *testing.T) {
	eachRelease(t, "", func(t *testing.T, r release) {
		if out, err := apidiff(t, process.Root(t), filepath.Join(r.dir, "api")); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	})
}

func TestAPIDiffFollowsMovedTypes(t *testing.T) {
	dir := t.TempDir()
	const released = "type T struct{ F int }; func (*T) M() {}"
	write(t, dir+"/go.mod", "module m\ngo 1.27")
	write(t, dir+"/a/a.go", "package a; "+released)
	if out, err := apidiff(t, dir, "-w", "api"); err != nil {
		t.Fatal(out)
	}
	for source, want := range map[string]string{
		released:                 "",
		"type T struct{ F int }": "M: removed",
		"type T struct{ F bool }; func (*T) M() {}": "T.F: changed",
	} {
		for _, name := range []string{"T", "Renamed"} {
			write(t, dir+"/a/a.go", `package a; import "m/internal/b"; type T = b.`+name)
			write(t, dir+"/internal/b/b.go", "package b; "+strings.ReplaceAll(source, "T", name))
			if out, err := apidiff(t, dir, "api"); (err == nil) != (want == "") || !strings.Contains(out, want) {
				t.Errorf("%s as %s: want %q, got %v\n%s", source, name, want, err, out)
			}
		}
	}
}

func TestAPIDiffChecksExposedInternalTypes(t *testing.T) {
	const released = "type T struct{ F int }; func (*T) M() {}"
	for exposure, targets := range map[string][]string{"type T = b.T": {"b", "area/b"}, "func F(b.T) {}": {"area/b"}} {
		for _, target := range targets {
			dir := t.TempDir()
			define := func(path, source string) {
				os.RemoveAll(dir + "/internal")
				write(t, dir+"/a/a.go", `package a; import "m/internal/`+path+`"; `+exposure)
				write(t, dir+"/internal/"+path+"/b.go", "package b; "+source)
			}
			write(t, dir+"/go.mod", "module m\ngo 1.27")
			define("b", released)
			if out, err := apidiff(t, dir, "-w", "api"); err != nil {
				t.Fatal(out)
			}
			for source, want := range map[string]string{released: "", "type T struct{ F int }": "M: removed"} {
				define(target, source)
				if out, err := apidiff(t, dir, "api"); (err == nil) != (want == "") || !strings.Contains(out, want) {
					t.Errorf("%s, with %s in %s: want %q, got %v\n%s", exposure, source, target, want, err, out)
				}
			}
		}
	}
}
