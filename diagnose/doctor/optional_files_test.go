package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/health"
)

func TestOptionalFilesOfAStoppedServer(t *testing.T) {
	for subject, more := range map[string]string{
		"method m": "machines: {methods: [{name: m, x509: {roots: extra.pem, claims: {subject.o: a}}}]}\n",
	} {
		p := newServerDir(t, serverConfig+more)
		expect := func(step string, want ...string) {
			t.Helper()
			r, got := p.examine(true, time.Now())
			named := false
			for _, f := range r.Findings {
				named = named || f.Subject == subject
			}
			if !slices.Equal(got, want) || named != (want != nil) {
				t.Errorf("%s, %s: got %+v, want %q", subject, step, r.Findings, want)
			}
		}
		expect("missing", "warning file.invalid")
		p.write("extra.pem", "no certificate", 0o644)
		expect("damaged", "warning file.invalid")
		roots, err := os.ReadFile(p.path("state/roots.pem"))
		p.must(err)
		p.write("extra.pem", string(roots), 0o644)
		expect("valid")
	}
}

func TestAFileThatTheServerMissesIsListedOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jwks.json")
	reported := health.Found("file.unreadable", health.Warning, "keys of cluster k "+path, "cannot be loaded")
	e := &exam{findings: []health.Finding{reported}}
	e.checkFile(file{what: "keys of cluster k", path: path, required: true}, -1)
	e.checkFile(file{what: "keys of cluster other", path: path, required: true}, -1)
	if got := ids(e.findings); len(got) != 2 || e.findings[0] != reported ||
		!strings.Contains(e.findings[1].Subject, "other") {
		t.Errorf("got %+v", e.findings)
	}
}
