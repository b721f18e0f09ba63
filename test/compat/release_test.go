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

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

//go:embed releases.txt
var releases string

// machinesRelease added machines, JWT-SVIDs, the node agent, log retention, the chart and the generated references.
const machinesRelease = "01e23d2c"

// rowsRelease added rows, document formats 6 to 8, backups, the consumer journal and the Broker API.
const rowsRelease = "a5c620ea"

// fleetRelease added document formats 9 to 11, pin files, the directories of file writers, each cluster's reserved
// names, and the reserved entries of status records. Its new installations start with its newest format.
const fleetRelease = "a6956bb2"

// undoRelease added document format 12, recovery keys and tickets, the keys that agents learn, saved issuer keys,
// mesh-global.json, policy-mesh.yaml, server-nodes, the programs of file writers, and the further SVIDs of pods.
const undoRelease = "33f4ec55"

// crossRelease added document format 13, ..reads, audit-gap, last-backup, minted SVIDs, a gateway's checked
// certificates, and a status record's addresses, config digests, use of roots and orderly stop.
const crossRelease = "f902e331"

// volumesRelease added CSI volumes with files, the log's expiries and revocations, agents-seen, machine-contacts,
// backup-times, the audit log's starts and the fields of admin records, BUNDLE.update, skips, stand-ins, a writer's
// program, and a status record's facts and unread roots. Its cross-certificates are stopped from the start.
const volumesRelease = "314c7f13"

// namedRelease added document format 14, status records with named fields, Linkerd's settings, shorter CRLs, the
// attributes of volumes, and the CRLs of an adopted CA.
const namedRelease = "df11ecd09"

// release is an installed release.
type release struct {
	commit, dir string
}

func (r release) binary() string { return filepath.Join(r.dir, "chancery") }

// version returns the release's number.
func (r release) version() string {
	return fmt.Sprintf("0.%d.0", 1+strings.Count(releases[:strings.Index(releases, r.commit)], "\n"))
}

// since reports whether r is the release with this commit or a later one. Every release is since "".
func (r release) since(commit string) bool {
	return strings.Index(releases, r.commit) >= strings.Index(releases, commit)
}

// format returns the document format of a CA that r has created, and whose data needs this format.
func (r release) format(needed int) int {
	if r.since(namedRelease) {
		return document.NamedFormat
	}
	if r.since(crossRelease) {
		return document.CrossFormat
	}
	if r.since(undoRelease) {
		return document.UndoFormat
	}
	if r.since(fleetRelease) {
		return document.FleetFormat
	}
	return needed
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

// sinceForSlowTests returns the first release that slow tests cover: the newest, except in a full run.
func sinceForSlowTests() string {
	if process.Full() {
		return ""
	}
	fields := strings.Fields(releases)
	return fields[len(fields)-2]
}

// eachRelease runs a parallel subtest for each release since a commit.
func eachRelease(t *testing.T, since string, test func(*testing.T, release)) {
	eachReleaseIf(t, func(r release) bool { return r.since(since) }, test)
}

// eachReleaseIf runs a parallel subtest for each release that applies accepts by its commit.
func eachReleaseIf(t *testing.T, applies func(release) bool, test func(*testing.T, release)) {
	t.Parallel()
	for line := range strings.Lines(releases) {
		commit, tool, _ := strings.Cut(strings.TrimSpace(line), " ")
		if applies(release{commit: commit}) {
			t.Run(commit, func(t *testing.T) {
				t.Parallel()
				test(t, release{commit, process.Tool(t, tool)})
			})
		}
	}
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
