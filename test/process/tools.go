package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

// OldestEnvoy is the tool name of the oldest Envoy that SDS and the policy filters support. Agents refuse it as
// Chancery's own proxy. The newest is "envoy".
const OldestEnvoy = "envoy-oldest"

// EachEnvoy runs a subtest for the newest and the oldest supported Envoy, with its tool name.
func EachEnvoy(t *testing.T, test func(t *testing.T, tool string)) {
	t.Helper()
	for _, tool := range []string{"envoy", OldestEnvoy} {
		t.Run(tool, func(t *testing.T) { test(t, tool) })
	}
}

// versionArgs says how each tool is asked for its version.
var versionArgs = map[string][]string{
	"kube-apiserver": {"--version"},
	"etcd":           {"--version"},
	"envoy":          {"--version"},
	OldestEnvoy:      {"--version"},
	"pilot-agent":    {"version", "--short"},
	"cfssl":          {"version"},
	"bao":            {"version"},
}

var versions struct {
	sync.Mutex // guards logged
	logged     map[string]bool
}

// OtherStage starts the message of a test that is skipped because its stage lacks a tool. The tool's name follows, and
// test/stages checks that a stage with that tool runs the test.
const OtherStage = "runs in the stage that has the tool "

// Tool returns the path of a pinned tool in .tools (or in $CHANCERY_TOOLS), or of a file in it. Where it is missing the
// test is skipped, or fails in a stage of CI. Under -short it is skipped. The first use of a tool logs its version.
//
// A stage lists its tools in $CHANCERY_STAGE_TOOLS, and a test that needs another is skipped even if that is installed.
// A stage that has the tool NAME-newest uses it for NAME.
func Tool(t testing.TB, name string) string {
	t.Helper()
	SkipShort(t)
	if list, inStage := os.LookupEnv("CHANCERY_STAGE_TOOLS"); inStage {
		tools := strings.Fields(list)
		if slices.Contains(tools, name+"-newest") {
			name += "-newest"
		}
		if tool, _, _ := strings.Cut(name, "/"); !slices.Contains(tools, tool) {
			t.Skip(OtherStage + tool)
		}
	}
	path := filepath.Join(toolsDir(t), name)
	if _, err := os.Stat(path); err != nil {
		testenv.Missing(t, "tool %s is not in %s; install it with test/tools/install.sh %s",
			name, toolsDir(t), strings.Split(name, "/")[0])
	}
	if args := versionArgs[strings.TrimSuffix(name, "-newest")]; args != nil {
		logVersion(t, name, path, args)
	}
	return path
}

// SkipShort skips a test that starts processes under -short.
func SkipShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts real processes: not under -short")
	}
}

func toolsDir(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("CHANCERY_TOOLS"); dir != "" {
		return dir
	}
	return filepath.Join(Root(t), ".tools")
}

// Root returns the module's directory, above the working directory of `go test`.
func Root(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("no go.mod above the working directory")
	return ""
}

func logVersion(t testing.TB, name, path string, args []string) {
	t.Helper()
	versions.Lock()
	defer versions.Unlock()
	if versions.logged[name] {
		return
	}
	// Standard output only: pilot-agent writes notes to standard error first.
	out, err := exec.CommandContext(t.Context(), path, args...).Output()
	if err != nil {
		t.Fatalf("asking %s for its version: %v", path, err)
	}
	version, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	t.Logf("tool %s: %s", name, strings.TrimSpace(version))
	if versions.logged == nil {
		versions.logged = map[string]bool{}
	}
	versions.logged[name] = true
}

// Full reports whether tests should take their long form, as under `make test-full`. Only test files call it,
// because test/stages reads those to find the tests that have a long form.
func Full() bool { return os.Getenv("CHANCERY_FULL") != "" }
