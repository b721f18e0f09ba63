package e2e

import (
	"context"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// Tool returns the path of a pinned tool.
func Tool(t testing.TB, name string) string {
	t.Helper()
	return process.Tool(t, name)
}

func skipShort(t testing.TB) {
	t.Helper()
	process.SkipShort(t)
}

func repoRoot(t testing.TB) string {
	t.Helper()
	return process.Root(t)
}

// buildChancery builds the binary at most once in a test process; the directory is removed by TestMain.
var buildChancery = sync.OnceValues(func() (string, error) { return parts.Binary(context.Background(), sharedDir()) })

// ChanceryBinary returns the program under test: $CHANCERY_BIN, or cmd/chancery built from this tree.
func ChanceryBinary(t testing.TB) string {
	t.Helper()
	skipShort(t)
	bin, err := buildChancery()
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// StartChancery starts `chancery ARGS...` in dir under the given name for its log.
func StartChancery(t testing.TB, name, dir string, args ...string) *Process {
	t.Helper()
	return StartProcess(t, ProcessConfig{Name: name, Path: ChanceryBinary(t), Args: args, Dir: dir})
}

// releasedBinary returns the program of the last release.
func releasedBinary(t testing.TB) string {
	t.Helper()
	return Tool(t, "released-70f804cba/chancery")
}
