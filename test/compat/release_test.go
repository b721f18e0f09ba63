package compat

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

//go:embed releases.txt
var releases string

// The previous release.
var releaseCommit, releaseTool, _ = strings.Cut(strings.TrimSpace(releases), " ")

// released returns the path of "chancery" or "chart" of the previous release.
func released(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(process.Tool(t, releaseTool), name)
}

// git runs a command in the repository and returns its output.
func git(t *testing.T, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "git", args...)
	cmd.Dir = process.Root(t)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("git %v: %v\n%s", args, err, &stderr)
	}
	return string(out)
}

var (
	buildDir string
	build    = sync.OnceValues(func() (string, error) { return parts.Binary(context.Background(), buildDir) })
)

// currentBinary returns the binary of this tree.
func currentBinary(t *testing.T) string {
	t.Helper()
	path, err := build()
	check(t, err)
	return path
}

// jobSocket is the variable that makes the test binary a short job, which fetches an SVID from that socket.
const jobSocket = "COMPAT_JOB_SOCKET"

func TestMain(m *testing.M) {
	if socket := os.Getenv(jobSocket); socket != "" {
		if _, err := workloadapi.FetchX509SVID(context.Background(), workloadapi.WithAddr("unix://"+socket)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	var err error
	if buildDir, err = os.MkdirTemp("", "compat"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := apiserver.Run(m)
	pgtest.Stop()
	os.RemoveAll(buildDir)
	os.Exit(code)
}
