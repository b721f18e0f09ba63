package keystest

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

// tool returns the path of a pinned tool in .tools (or in $CHANCERY_TOOLS). If the tool is missing, the test is
// skipped, or fails in `.ci/run`.
func tool(t testing.TB, name string) string {
	t.Helper()
	tools := os.Getenv("CHANCERY_TOOLS")
	if _, file, _, ok := runtime.Caller(0); ok && tools == "" {
		tools = filepath.Join(filepath.Dir(file), "..", "..", "..", ".tools")
	}
	path := filepath.Join(tools, name)
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "tool %s is not in %s; install it with test/tools/install.sh %[1]s", name, tools)
	}
	return path
}
