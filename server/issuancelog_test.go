package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// configIn parses the minimal config plus more, as if it were a file in dir.
func configIn(t *testing.T, dir, more string) *Settings {
	t.Helper()
	s, err := parseConfig([]byte(strings.Replace(minimal, "state/state.db", "state.db", 1)+more), filepath.Join(dir, "server.yaml"), nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// openAndClose opens the state as a starting server does, and closes it again.
func openAndClose(t *testing.T, s *Settings) error {
	t.Helper()
	server := &Server{state: &replicaState{settings: s, logger: discard, registry: prometheus.NewRegistry()}}
	defer server.Close()
	if err := server.state.open(t.Context()); err != nil {
		return err
	}
	return server.state.authority.Serve(t.Context())
}

func verifyClean(t *testing.T, dir string) *verify.Report {
	t.Helper()
	r, err := verify.Log(t.Context(), verify.Config{Dir: dir})
	if err != nil || len(r.Findings) > 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	return r
}

// TestIssuanceLogBeginsWithTheAuthorities checks that the root and the issuer are the first certificates in the
// issuance log, and that Init reuses a log left by an interrupted run.
func TestIssuanceLogBeginsWithTheAuthorities(t *testing.T) {
	dir := t.TempDir()
	s := configIn(t, dir, "issuanceLog: log\n")
	if _, err := CreateIssuanceLog(s.IssuanceLog, s.Storage.domain, 20_000_000); err != nil { // as if an earlier Init had crashed after this step
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, t.Output()); err != nil {
		t.Fatal(err)
	}
	if r := verifyClean(t, s.IssuanceLog); r.Certificates != 2 || r.Pending != 0 || !strings.HasSuffix(r.Origin, "/20000000") {
		t.Errorf("%+v", r)
	}
	if info, err := os.Stat(filepath.Join(s.IssuanceLog, "log.key")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("log.key: %v, %v", info, err)
	}
	listed, err := Target{Settings: s}.ListedLogKeys(t.Context())
	if err != nil || len(listed) != 1 || !strings.HasPrefix(listed[0], "cluster.local/chancery/log/20000000+") {
		t.Errorf("listed: %v, %v", listed, err)
	}
	for range 2 { // also after a restart
		if err := openAndClose(t, s); err != nil {
			t.Fatal(err)
		}
	}
}

// TestListedIssuanceLogMustBeThere checks that the server refuses to start if the issuance log listed in the authority
// document is not configured, is missing, or has been replaced.
func TestListedIssuanceLogMustBeThere(t *testing.T) {
	dir := t.TempDir()
	s := configIn(t, dir, "issuanceLog: log\n")
	if err := Init(t.Context(), s, t.Output()); err != nil {
		t.Fatal(err)
	}
	if err := openAndClose(t, configIn(t, dir, "")); err == nil || !strings.Contains(err.Error(), "set issuanceLog") {
		t.Errorf("without issuanceLog: %v", err)
	}
	if err := os.Rename(s.IssuanceLog, s.IssuanceLog+".away"); err != nil {
		t.Fatal(err)
	}
	if err := openAndClose(t, s); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "restore it") {
		t.Errorf("with the log away: %v", err)
	}
	if _, err := CreateIssuanceLog(s.IssuanceLog, s.Storage.domain, 30_000_000); err != nil {
		t.Fatal(err)
	}
	if err := openAndClose(t, s); err == nil || !strings.Contains(err.Error(), "restore that log's directory") {
		t.Errorf("with another log in its place: %v", err)
	}
}

// TestIssuanceLogForAnExistingAuthority checks that Init on an existing authority creates a newly configured issuance
// log, once, and still reports that the authority exists.
func TestIssuanceLogForAnExistingAuthority(t *testing.T) {
	dir := t.TempDir()
	if err := Init(t.Context(), configIn(t, dir, "issuanceLog: ''\n"), t.Output()); err != nil {
		t.Fatal(err)
	}
	keyless := configIn(t, dir, "") // as the config of a CA that release 0.9.0 has created without a log
	if err := Init(t.Context(), keyless, t.Output()); !errors.Is(err, store.ErrConflict) {
		t.Errorf("init without the key: %v", err)
	}
	if err := openAndClose(t, keyless); err != nil || configIn(t, dir, "").IssuanceLog != "" {
		t.Errorf("the CA has a log by default: %v", err)
	}
	s := configIn(t, dir, "issuanceLog: log\n")
	if err := openAndClose(t, s); err == nil || !strings.Contains(err.Error(), "authority init") {
		t.Errorf("before init: %v", err)
	}
	if err := Init(t.Context(), s, t.Output()); !errors.Is(err, store.ErrConflict) || !strings.Contains(err.Error(), "has been created") {
		t.Errorf("init: %v", err)
	}
	if err := Init(t.Context(), s, t.Output()); !errors.Is(err, store.ErrConflict) || strings.Contains(err.Error(), "has been created") {
		t.Errorf("init once more: %v", err)
	}
	if err := openAndClose(t, s); err != nil {
		t.Fatal(err)
	}
	verifyClean(t, s.IssuanceLog)
}

func TestANewCAHasAnIssuanceLogByDefault(t *testing.T) {
	dir := t.TempDir()
	if err := Init(t.Context(), configIn(t, dir, ""), t.Output()); err != nil {
		t.Fatal(err)
	}
	log := filepath.Join(dir, "issuance-log")
	if s := configIn(t, dir, ""); openAndClose(t, s) != nil || s.IssuanceLog != log || verifyClean(t, log).Certificates < 2 {
		t.Fatalf("the log is %q", s.IssuanceLog)
	}
	must(0, os.RemoveAll(log))
	if err := openAndClose(t, configIn(t, dir, "")); err == nil || !strings.Contains(err.Error(), "replica forget server") {
		t.Errorf("with the log lost: %v", err)
	}
}

func TestANewReplicaHasAnIssuanceLogIfItsCAHas(t *testing.T) {
	for value, want := range map[string]bool{"null": true, "''": false} {
		inWorld(t, func(t *testing.T, w *world.World) {
			m := newCA(w, "ca", 2, "issuanceLog: "+value)
			m.create()
			delete(m.Config, "issuanceLog")
			m.startReplicas()
			for i, s := range m.servers {
				if (s.state.issuance != nil) != want {
					t.Errorf("created with %s: replica %d has the log %q", value, i, s.state.settings.IssuanceLog)
				}
			}
		})
	}
}
