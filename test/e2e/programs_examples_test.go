package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// example is a program of examples/ that reads files.
type example struct {
	name, format string
	command      []string
}

func fileExamples(t *testing.T) []example {
	source := func(name string) string { return filepath.Join(repoRoot(t), "examples", name) }
	java := slices.Concat([]string{Tool(t, "jdk/bin/java")}, smallJVM)
	return []example{
		{"java", "pkcs12", append(java, source("java/Hello.java"))},
		{"python", "pem", []string{"python3", source("python/hello.py")}},
		{"nodejs", "pem", []string{Tool(t, "nodejs"), source("nodejs/hello.mjs")}},
	}
}

func idOfProgram(name string) string { return "spiffe://" + trustDomain + "/" + name }

const examplePassword = "only-for-tests"

// server admits the site's client, and the callers with these IDs.
func (e example) server(callers ...string) setup {
	return setup{
		name: e.name, request: requestHTTP,
		flags: func(p *program) []string {
			if e.format != "pkcs12" {
				return []string{"--format", e.format}
			}
			writeFile(p.t, p.file("password"), examplePassword, 0o600)
			return []string{"--format", e.format, "--password-file", "password"}
		},
		start: func(p *program) {
			args := slices.Concat([]string{"CHANCERY_PKCS12_PASSWORD=" + examplePassword}, e.command,
				[]string{"serve", "tls", "127.0.0.1", p.port, idOfProgram("client")}, callers)
			if p.noCRLs {
				args = slices.Insert(args, 0, "IGNORE_CRLS=1")
			}
			p.launch("env", args...)
		},
	}
}

// call starts the example's client, with the same files as its server.
func (e example) call(s *programSite, server *program, expect string) *Process {
	return StartProcess(s.t, ProcessConfig{
		Name: e.name + "-client", Path: e.command[0], Dir: filepath.Join(s.dir, e.name),
		Args: slices.Concat(e.command[1:], []string{"call", "tls", "127.0.0.1", server.port, expect}),
	})
}

// startGoExamples returns the server, whose requests run the client. Both get the site's first identity, /client.
func startGoExamples(s *programSite) *program {
	bin := s.t.TempDir()
	id := idOfProgram("client")
	build := exec.Command("go", "build", "-o", bin, "./examples/hello-...")
	build.Dir = repoRoot(s.t)
	if out, err := build.CombinedOutput(); err != nil {
		s.t.Fatalf("building the examples: %v\n%s", err, out)
	}
	p := &program{t: s.t, site: s, id: "go", dir: bin, port: fmt.Sprint(pkitest.Must(freePort()))}
	p.request = func(ctx context.Context, p *program, _ *clientFiles) error {
		return p.run(ctx, p.file("hello-client"), "-url", "https://"+p.address(), "-expect", id)
	}
	s.t.Cleanup(p.stop)
	p.launch(p.file("hello-server"), "-listen", p.address(), "-allow", id)
	check(s.t, p.awaitAnswer())
	return p
}

// TestProgramsInExamples runs every example through a root rotation. The client in each language that reads files
// calls the server in the next one.
func TestProgramsInExamples(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	examples := fileExamples(t)
	t.Setenv("CHANCERY_PKCS12_PASSWORD", examplePassword)
	s := startProgramSite(t, serverYAML{})
	t.Setenv("SPIFFE_ENDPOINT_SOCKET", "unix://"+s.socket)
	s.startClient("stranger")
	var servers []*program
	for i, e := range examples {
		caller := examples[(i+len(examples)-1)%len(examples)]
		servers = append(servers, s.startProgram(e.server(idOfProgram(caller.name)), false, true))
	}
	var clients []*Process
	for i, e := range examples {
		next := servers[(i+1)%len(servers)]
		check(t, contains(fmt.Sprint(next.call(s.files("stranger"))), "403"))
		misled := e.call(s, next, idOfProgram("bank"))
		Eventually(t, waitTimeout, e.name+" refuses another server", func() error {
			return contains(misled.Log(), "unexpected server "+next.spiffeID())
		})
		clients = append(clients, e.call(s, next, next.spiffeID()))
		clients[i].WaitLog(t, waitTimeout, "Hello, "+idOfProgram(e.name))
	}
	Eventually(t, waitTimeout, "each probe works", func() error {
		return contains(s.admin(t, "rotate", "plan", "--root"), fmt.Sprint(len(servers), " tested, "))
	})
	all := append(slices.Clone(servers), startGoExamples(s))
	var stops []func()
	for _, p := range all {
		stops = append(stops, p.keepCalling())
	}

	old := rootsOf(t, s.server)[0]
	stale := s.files("client")
	s.admin(t, "rotate", "start", "--root", "--now")
	s.awaitEnd("done")
	for _, name := range []string{"client", "java", "python", "nodejs"} {
		Eventually(t, waitTimeout, name+" has only the new root", func() error {
			data, _ := os.ReadFile(filepath.Join(s.dir, name, "tls", "bundle.pem"))
			if roots, _ := parseCerts(data); len(roots) != 1 || roots[0].Equal(old) {
				return fmt.Errorf("it has %d roots", len(roots))
			}
			return nil
		})
	}

	for _, client := range clients { // it exits at its first failure
		before := strings.Count(client.Log(), "Hello, ")
		client.WaitFor(t, waitTimeout, "is still answered", func() error {
			if strings.Count(client.Log(), "Hello, ") < before+2 {
				return errors.New("not yet")
			}
			return nil
		})
	}
	for i, p := range all {
		stops[i]()
		check(t, p.call(s.files("client")))
		t.Logf("%s: %d requests, %d lost", p.id, p.ok+len(p.lost), len(p.lost))
		if p.ok == 0 || len(p.lost) > 0 {
			t.Errorf("%s answered %d requests, and lost these:\n%v", p.id, p.ok, errors.Join(p.lost...))
		}
	}
	stale.roots = s.files("client").roots
	for _, p := range servers {
		if p.call(stale) == nil {
			t.Errorf("%s still accepts an SVID under the old root", p.id)
		}
	}

	// TestProgramsCheckCRLs has the servers that read files. Go's programs share the identity /client.
	golang := all[len(all)-1]
	revoked := s.files("client")
	revoked.sessions = tls.NewLRUClientSessionCache(1)
	check(t, requestHTTP(t.Context(), golang, revoked))
	s.replaceSVID("client")
	Eventually(t, waitTimeout, "Go's server refuses a revoked client", func() error {
		return contains(fmt.Sprint(requestHTTP(t.Context(), golang, revoked)), "bad certificate")
	})
	check(t, golang.awaitAnswer())
	impostor := &program{t: t, dir: golang.dir}
	var stop func()
	impostor.port, stop = revoked.servePeer()
	defer stop()
	check(t, contains(fmt.Sprint(golang.request(t.Context(), impostor, nil)), "is revoked"))
	for _, e := range examples {
		client := e.call(s, impostor, idOfProgram("client"))
		Eventually(t, waitTimeout, e.name+" refuses a revoked server", func() error {
			return contains(client.Log(), "revoked")
		})
	}
}
