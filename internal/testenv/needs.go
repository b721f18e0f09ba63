package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The stages set these environment variables to "true" where a test must not skip.
const (
	RequireTools = "CHANCERY_REQUIRE_TOOLS"
	RequireRoot  = "CHANCERY_REQUIRE_ROOT"
)

// Missing ends a test that lacks a tool or a feature of the kernel.
func Missing(t testing.TB, format string, args ...any) {
	t.Helper()
	skipOrFail(t, RequireTools, format, args...)
}

// skipOrFail skips a test, or fails it if the environment variable requiredBy is "true".
func skipOrFail(t testing.TB, requiredBy, format string, args ...any) {
	t.Helper()
	if os.Getenv(requiredBy) == "true" {
		t.Fatalf(format, args...)
	}
	t.Skipf(format, args...)
}

// Program returns the path of a program on PATH.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, "needs the program %s, which is not on PATH", name)
	}
	return path
}

// Binary returns the program under test: $CHANCERY_BIN, or cmd/chancery built from this tree.
func Binary(t testing.TB) string {
	t.Helper()
	if binary := os.Getenv("CHANCERY_BIN"); binary != "" {
		return binary
	}
	binary := filepath.Join(t.TempDir(), "chancery")
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", binary, "github.com/chancery-project/chancery/cmd/chancery")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building chancery: %v\n%s", err, out)
	}
	return binary
}
