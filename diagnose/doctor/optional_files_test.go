package doctor

import (
	"os"
	"slices"
	"testing"
	"time"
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
