package policytest

import (
	"os"
	"path/filepath"
	"testing"
)

// This file locates the public conformance inputs and their expected outputs: in CONFORMANCE_DIR, or else in
// ../shared/conformance relative to the repository root.

// ConformanceDir returns a directory of the inputs. Without them the test is skipped, because they are not part of the
// repository. It fails if CONFORMANCE_DIR is set and lacks them.
func ConformanceDir(t testing.TB, folder string) string {
	t.Helper()
	dir := os.Getenv("CONFORMANCE_DIR")
	if dir == "" {
		root, err := os.Getwd() // the package's directory
		// Walk up to the directory with go.mod, which is the repository's root.
		for ; err == nil; root = filepath.Dir(root) {
			if _, statErr := os.Stat(filepath.Join(root, "go.mod")); statErr == nil || root == filepath.Dir(root) {
				break
			}
		}
		dir = filepath.Join(root, "..", "shared", "conformance")
	}
	dir = filepath.Join(dir, folder)
	if _, err := os.Stat(dir); err != nil {
		if os.Getenv("CONFORMANCE_DIR") != "" {
			t.Fatalf("CONFORMANCE_DIR lacks Istio's test data: %v; see test/README.md", err)
		}
		t.Skip("needs Istio's test data in CONFORMANCE_DIR; test/README.md says how to get it")
	}
	return dir
}
