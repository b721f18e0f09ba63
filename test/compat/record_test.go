package compat

import (
	"cmp"
	"flag"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

var recordTo = flag.String("record", "", "keep the fixtures of TestRecord in this `directory`")

// TestRecord has the previous release write a fixture for each case of TestStored.
func TestRecord(t *testing.T) {
	if !process.Full() {
		t.Skip("issues 100,000 certificates; set CHANCERY_FULL=1")
	}
	for _, tc := range storedCases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			file := tc.fileIn(cmp.Or(*recordTo, t.TempDir()))
			recorded := t.Run("record", func(t *testing.T) {
				r := newRecorder(t)
				tc.record(r)
				r.save(file)
			})
			if recorded {
				openFixture(t, file, latest, tc.open)
			}
		})
	}
}

// recorder has the previous release write the files of one directory of a case.
type recorder struct {
	site
	sites map[string]site // all directories of the case
}

func newRecorder(t *testing.T) recorder {
	return recorder{site{T: t}, map[string]site{}}.another("ca")
}

// another adds a directory to the case.
func (r recorder) another(name string) recorder {
	r.site = releasedSite(r.T)
	r.sites[name] = r.site
	return r
}

// commonFiles are written in many cases, and checked by fixture.auditHistory, authority, contacts, crash,
// credentials, cutoffs, dailyWork, pins, policies, retention or sidecarCRLs. Those in the last line have no content.
var commonFiles = strings.Fields(`
	state.db* state.key state.mark roots.pem roots.pem.pin consumers.sealed consumers.journal server-names
	policy-keys.json audit.jsonl audit.jsonl.admin audit.jsonl.starts last-backup backup-times
	agents-seen machine-contacts log/revocations log.before-*/revocations
	log/checkpoint log/checkpoints/* log/log.key log/log.pub log/journal.? log/tile/*/*.p/* log.before-*/checkpoints/*
	agent.sock.consumers agent.sock.bundle agent.sock.bundle.federation agent.sock.bundle.update
	*.lock */*.lock disk.reserve audit.jsonl.bounded`)

// handOver fails if the release left a file that no check covers. The patterns name the files that the case's other
// half checks, so each must match one.
func (r recorder) handOver(patterns ...string) {
	r.Helper()
	var files []string
	check(r.T, fs.WalkDir(os.DirFS(r.Dir), ".", func(name string, d fs.DirEntry, err error) error {
		// A process that stops during an atomic write leaves NAME.new, which nothing reads.
		if err == nil && !d.IsDir() && !r.inputs[name] && !strings.HasSuffix(name, ".new") {
			files = append(files, name)
		}
		return err
	}))
	r.checkCovered(files, patterns, commonFiles)
}

// checkCovered fails for a name that matches no pattern, and for a required pattern that matches no name.
func (r recorder) checkCovered(names, required, optional []string) {
	r.Helper()
	matches := func(pattern, name string) bool {
		ok, err := filepath.Match(pattern, name)
		check(r.T, err)
		return ok
	}
	for _, name := range names {
		if !slices.ContainsFunc(slices.Concat(required, optional), func(p string) bool { return matches(p, name) }) {
			r.Errorf("the release stores %s, which no check covers", name)
		}
	}
	for _, p := range required {
		if !slices.ContainsFunc(names, func(name string) bool { return matches(p, name) }) {
			r.Errorf("the release did not write %s", p)
		}
	}
}

// omit leaves the audit log and other large files out of a fixture. If one is the issuance log, the release first
// forgets the replica, which can then start with a new log.
func (r recorder) omit(patterns ...string) {
	if slices.Contains(patterns, "log") {
		server := r.startServer()
		name := r.field(r.run(listReplicas+c), "name")
		r.stop(server)
		r.run("replica forget " + name + c)
	}
	for _, pattern := range append(patterns, "audit.jsonl*") {
		for _, file := range r.glob(pattern) {
			check(r.T, os.RemoveAll(file))
		}
	}
}

// save writes the fixture of the whole case.
func (r recorder) save(file string) {
	m := manifest{Time: time.Now().UTC(), UID: os.Getuid()}
	a := newArchive(r.T)
	names := slices.Sorted(maps.Keys(r.sites))
	for _, name := range names {
		a.addDir(name, r.sites[name].Dir)
	}
	config, _ := os.ReadFile(r.Path("server.yaml")) // some cases have no server
	if match := postgresURL.FindSubmatch(config); match != nil {
		m.Postgres = dumpPostgres(r.T, string(match[1]))
	}
	if match := kubeconfigPath.FindSubmatch(config); match != nil {
		m.Kubernetes = dumpKubernetes(r.T, string(match[1]))
	}
	for _, name := range names {
		s := r.sites[name]
		m.Sites = append(m.Sites, recordedSite{name, s.Dir, slices.Sorted(maps.Keys(s.inputs)), s.askAll()})
	}
	if r.Failed() {
		r.FailNow()
	}
	a.save(file, m)
}
