package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/cli"
)

// laptop runs commands in a directory of its own, with one environment variable that selects a server.
type laptop struct {
	t   *testing.T
	dir string
	env []string
}

// outcome is what a user sees of a command.
type outcome struct {
	stdout, stderr string
	code           int
}

// announcement is the line in which a command names the server that the environment selected.
var announcement = regexp.MustCompile(`\AUsing the server .*\n`)

func (l laptop) run(line string) outcome {
	l.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := exec.Command("sh", "-c", "chancery "+line)
	cmd.Dir = l.dir
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.Env = append(slices.Clip(l.env), "PATH="+os.Getenv("PATH"), "HOME="+l.dir, "TMPDIR="+l.path("tmp"))
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		l.t.Fatal(err)
	}
	return outcome{stdout.String(), announcement.ReplaceAllString(stderr.String(), ""), cmd.ProcessState.ExitCode()}
}

// expect runs a command, checks its exit code, and matches a pattern against both of its outputs.
func (l laptop) expect(line string, code int, pattern string) outcome {
	l.t.Helper()
	o := l.run(line)
	if o.code != code || !regexp.MustCompile("(?m)"+pattern).MatchString(o.stdout+o.stderr) {
		l.t.Errorf("%s: want exit code %d and %q, got %d:\n%s%s", line, code, pattern, o.code, o.stdout, o.stderr)
	}
	return o
}

func (l laptop) path(name string) string { return filepath.Join(l.dir, name) }

func (l laptop) write(name, text string) {
	l.t.Helper()
	if err := os.WriteFile(l.path(name), []byte(text), 0o600); err != nil {
		l.t.Fatal(err)
	}
}

// withRoles adds an admin and a viewer to the site's config, and further keys.
func (s *site) withRoles(more string) *site {
	s.write("more.yaml", "admins: [spiffe://cluster.local/admin/alice]\nviewers: [spiffe://cluster.local/admin/vera]\n"+
		"adminListen: 127.0.0.1:0\naddrFile: addr\n"+more)
	s.sh("cat more.yaml >> server.yaml")
	return s
}

// adminAddress returns HOST:PORT of the running server's admin API.
func (s *site) adminAddress() (address string) {
	s.t.Helper()
	s.until("the server wrote its addresses", func() bool {
		out, _ := s.try("sed -n 's/^admin=//p' addr 2>/dev/null")
		address = strings.TrimSpace(out)
		return address != ""
	}, s.readiness)
	return address
}

// laptops returns three users of one directory: one with the server's config, and an admin and a viewer who have only
// an address and their credentials.
func (s *site) laptops(addresses ...string) (local, admin, viewer laptop) {
	s.t.Helper()
	local = laptop{s.t, s.t.TempDir(), []string{cli.ConfigEnv + "=" + s.path("server.yaml")}}
	if err := os.Mkdir(local.path("tmp"), 0o700); err != nil {
		s.t.Fatal(err)
	}
	address := "tls://" + strings.Join(append([]string{s.adminAddress()}, addresses...), ",")
	remote := func(name string) laptop {
		local.expect("admin-cert create /admin/"+name+" --ttl 30m --write "+name, 0, "")
		return laptop{s.t, local.dir, []string{cli.AdminEnv + "=" + address, "CHANCERY_ADMIN_CREDENTIALS=" + name}}
	}
	return local, remote("alice"), remote("vera")
}

// serial returns the serial of the SVID that the site's agent serves, once the server's log has it.
func (s *site) serial() string {
	s.t.Helper()
	serial := regexp.MustCompile(`(?m)^  serial (\w+)`).FindStringSubmatch(s.svid())[1]
	s.until("the log has the certificate", func() bool {
		out, _ := s.try("chancery log search --log log " + serial)
		return strings.Contains(out, " issued ")
	}, s.svid)
	return serial
}
