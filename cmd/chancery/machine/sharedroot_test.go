package machine

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/cmd/chancery/join"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestJoinWarnsWithoutAPinUnderASharedRoot(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	files := t.TempDir()
	root := pkitest.New(t, "root", nil)
	for name, text := range pkitest.CACerts([]*pkitest.CA{pkitest.New(t, "chancery", root)}, root) {
		check(t, os.WriteFile(filepath.Join(files, name), []byte(text), 0o600))
	}
	shared := start(t, i.config()+"issuer: {cacerts: "+files+"}\n")
	own := start(t, i.config())
	roots := filepath.Join(t.TempDir(), "roots.pem")
	warnings := func(s *testServer) string {
		pem, err := os.ReadFile(s.settings.Storage.RootsFile())
		check(t, err)
		check(t, os.WriteFile(roots, pem, 0o600))
		var stderr strings.Builder
		cmd := join.Command()
		cmd.SetArgs(strings.Fields("--method ci --state-dir " + t.TempDir() + " --server " + s.addr +
			" --server-roots " + roots + " " + i.file()))
		cmd.SetOut(io.Discard)
		cmd.SetErr(&stderr)
		check(t, cmd.ExecuteContext(t.Context()))
		return stderr.String()
	}

	if got := warnings(own); got != "" {
		t.Errorf("under a root of its own: %s", got)
	}
	pin := shared.run("machine ca-pin")
	if got := warnings(shared); !strings.Contains(got, roots+".pin") || !strings.Contains(got, pin) {
		t.Errorf("without a pin: %q", got)
	}
	check(t, os.WriteFile(roots+".pin", []byte(pin+"\n"), 0o600))
	if got := warnings(shared); got != "" {
		t.Errorf("with the pin: %s", got)
	}
}

func TestJoinRemovesThePinOfAnotherCA(t *testing.T) {
	t.Parallel()
	i := newIssuer(t)
	dir := t.TempDir()
	first := start(t, i.config())
	second := start(t, i.config())
	m, err := joinIn(t, dir, first.method("ci")+i.file())
	check(t, err)
	pinFile := m.RootsFile() + ".pin"
	check(t, os.WriteFile(pinFile, []byte(first.run("machine ca-pin")), 0o600))

	_, err = joinIn(t, dir, "--force "+first.method("ci")+i.file())
	check(t, err)
	if _, err := os.Stat(pinFile); err != nil {
		t.Errorf("after enrolling with the same CA: %v", err)
	}
	_, err = joinIn(t, dir, "--force "+second.method("ci")+i.file())
	check(t, err)
	if _, err := os.Stat(pinFile); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after enrolling with another CA: %v", err)
	}
}
