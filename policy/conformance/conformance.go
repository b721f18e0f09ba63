// Package conformance finds the public test inputs with their expected outputs, which lie beside the project: ../shared/conformance from its root,
// or where CONFORMANCE_DIR says.
//
// It refuses to let tests pass in CI without them.
package conformance

import (
	"os"
	"path/filepath"
	"testing"
)

// Dir returns a folder of the inputs. Without them the test is skipped, because they are not part of the
// repository. It fails if CONFORMANCE_DIR is set and lacks them.
func Dir(t testing.TB, folder string) string {
	t.Helper()
	dir := os.Getenv("CONFORMANCE_DIR")
	if dir == "" {
		root, err := os.Getwd() // the package's folder
		for ; err == nil; root = filepath.Dir(root) {
			if _, no := os.Stat(filepath.Join(root, "go.mod")); no == nil || root == filepath.Dir(root) {
				break
			}
		}
		dir = filepath.Join(root, "..", "shared", "conformance")
	}
	dir = filepath.Join(dir, folder)
	if _, err := os.Stat(dir); err != nil {
		if os.Getenv("CONFORMANCE_DIR") != "" {
			t.Fatalf("no conformance data: %v; set CONFORMANCE_DIR", err)
		}
		t.Skipf("no conformance data: %v; set CONFORMANCE_DIR", err)
	}
	return dir
}
