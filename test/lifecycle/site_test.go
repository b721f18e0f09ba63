package lifecycle

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/internal/alarms"
	"github.com/chancery-project/chancery/test/internal/hosts"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	releaseCommit   = "70f804cba" // 0.9.0
	releasedPackage = "/dist/released.deb"
	currentPackage  = "/dist/current.deb"
	serverConfig    = "/etc/chancery/server.yaml"
)

// site is the installation, and what its admin knows of it.
type site struct {
	*testing.T
	network           *hosts.Network
	servers, machines []*hosts.Host
	database, laptop  *hosts.Host
	booted            int    // hosts, ever
	deb               string // the package that hosts get
	domain            string
	accepted          []string  // the trust domains in which the programs accept their peers
	upgrading         bool      // servers may have only just started
	diskFullSince     time.Time // zero while the agents have space

	judges   []*program
	intruder *program
	links    []*link
	lost     int // requests

	poller poller
	alarms *alarms.Watch
}

func newSite(t *testing.T) *site {
	released := process.Tool(t, "released-"+releaseCommit+"/chancery")
	tools := filepath.Dir(process.Tool(t, "java-spiffe"))
	process.Tool(t, "envoy")
	testenv.Program(t, "dpkg-deb")
	dist := t.TempDir()
	root := process.Root(t)
	s := &site{T: t, deb: releasedPackage, domain: "example.org", accepted: []string{"example.org"}}
	s.network = hosts.NewNetwork(t, "host", dist+":/dist", tools+":"+tools, root+"/test/lifecycle/testdata:/testdata")

	const script = `chmod 755 .
		git -C "$ROOT" archive ` + releaseCommit + ` deploy/systemd deploy/release | tar -x
		bash "$ROOT/test/lifecycle/testdata/package.sh" "$PWD/deploy" "$RELEASED" 1 "$PWD/released.deb"
		bash "$ROOT/test/lifecycle/testdata/package.sh" "$ROOT/deploy" "$CURRENT" 2 "$PWD/current.deb"
		install "$SELF" go-peer
		ln go-peer go-job
		ln go-peer go-polling`
	build := exec.Command("bash", "-euo", "pipefail", "-c", script)
	build.Dir = dist
	build.Env = append(build.Environ(),
		"ROOT="+root, "RELEASED="+released, "CURRENT="+testenv.Binary(t), "SELF="+pkitest.Must(os.Executable()))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building the packages: %v\n%s", err, out)
	}
	return s
}

// server returns the host on which the admin is logged in.
func (s *site) server() *hosts.Host { return s.servers[0] }

// boot starts a fresh host. The first has the address that the production guide uses.
func (s *site) boot(name string) *hosts.Host {
	s.booted++
	h := s.network.Boot(name, fmt.Sprint("10.0.0.", 4+s.booted))
	s.Cleanup(func() { s.poller.remove(h) }) // before the host's own cleanup
	return h
}

// newHost boots a host, and installs the package.
func (s *site) newHost(name string) *hosts.Host {
	h := s.boot(name)
	s.writeNames(h)
	s.installPackage(h, manual.Commands(s, installGuide, "Install the package")[0])
	return h
}

func (s *site) installPackage(h *hosts.Host, command string) {
	h.Write("/etc/apt/apt.conf.d/keep-configs", `Dpkg::Options { "--force-confold"; };`+"\n")
	h.Run("ln -sf " + s.deb + " " + regexp.MustCompile(`\S+\.deb`).FindString(command) + "\n" + command)
}

// writeNames stands in for DNS.
func (s *site) writeNames(to ...*hosts.Host) {
	names := "127.0.0.1 localhost\n"
	for _, server := range s.servers {
		names += server.Address + " ca.example.org\n"
	}
	if s.database != nil {
		names += s.database.Address + " db.example.org\n"
	}
	for _, h := range to {
		h.Write("/etc/hosts.new", names)
		h.Run("mv /etc/hosts.new /etc/hosts")
	}
}

// follow runs all commands of a section in one shell, and returns the screen. The pairs replace the page's examples.
func (s *site) follow(h *hosts.Host, page, heading string, pairs ...string) string {
	s.Helper()
	return s.enter(h, s.replace(strings.Join(manual.Commands(s, page, heading), ""), pairs...))
}

// enter runs commands that must succeed, and logs the screen.
func (s *site) enter(h *hosts.Host, commands string) string {
	s.Helper()
	screen := h.Run(commands)
	s.Logf("%s# %s\n%s", h.Name, strings.TrimSpace(commands), screen)
	return screen
}

// replace replaces the first of each pair with the second. It fails if the text no longer has the first.
func (s *site) replace(text string, pairs ...string) string {
	s.Helper()
	for i := 0; i < len(pairs); i += 2 {
		s.find(text, regexp.QuoteMeta(pairs[i]))
		text = strings.ReplaceAll(text, pairs[i], pairs[i+1])
	}
	return text
}

// find returns the last group of a pattern that the text must match.
func (s *site) find(text, pattern string) string {
	s.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		s.Fatalf("nothing matches %q in:\n%s", pattern, text)
	}
	return match[len(match)-1]
}

// onServers runs commands on one server after the other.
func (s *site) onServers(commands string) {
	s.Helper()
	for _, server := range s.servers {
		server.Run(commands)
	}
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}
