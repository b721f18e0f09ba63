package e2e

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

const examplesNewDomain = "new.test"

func bothIDsOfProgram(name string) []string {
	return []string{idOfProgram(name), "spiffe://" + examplesNewDomain + "/" + name}
}

// startMigratingGoExamples is like startGoExamples, with the ID in both trust domains.
func startMigratingGoExamples(s *programSite) *program {
	p := startGoExamples(s)
	ids := strings.Join(bothIDsOfProgram("client"), ",")
	p.stop()
	p.request = func(ctx context.Context, p *program, _ *clientFiles) error {
		return p.run(ctx, p.file("hello-client"), "-url", "https://"+p.address(), "-expect", ids)
	}
	p.launch(p.file("hello-server"), "-listen", p.address(), "-allow", ids)
	check(s.t, p.awaitAnswer())
	return p
}

// TestProgramsInExamplesFollowAMigration runs every example through a migration and back, without a restart.
func TestProgramsInExamplesFollowAMigration(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	examples := fileExamples(t)
	t.Setenv("CHANCERY_PKCS12_PASSWORD", "only-for-tests")
	s := startProgramSite(t, serverYAML{})
	t.Setenv("SPIFFE_ENDPOINT_SOCKET", "unix://"+s.socket)
	var servers []*program
	for i, e := range examples {
		caller := examples[(i+len(examples)-1)%len(examples)]
		server := e.server()
		server.start = func(p *program) {
			p.launch(e.command[0], slices.Concat(e.command[1:], []string{"serve", "tls", "127.0.0.1", p.port},
				bothIDsOfProgram("client"), bothIDsOfProgram(caller.name))...)
		}
		servers = append(servers, s.startProgram(server, false, false))
	}
	var clients []*Process
	for i, e := range examples {
		next := servers[(i+1)%len(servers)]
		clients = append(clients, StartProcess(t, ProcessConfig{
			Name: e.name + "-client", Path: e.command[0], Dir: filepath.Join(s.dir, e.name),
			Args: slices.Concat(e.command[1:], []string{"call", "tls", "127.0.0.1", next.port},
				bothIDsOfProgram(next.id)),
		}))
		clients[i].WaitLog(t, waitTimeout, "Hello, "+idOfProgram(e.name))
	}
	servers = append(servers, startMigratingGoExamples(s))
	var stops []func()
	for _, p := range servers {
		stops = append(stops, p.keepCalling())
	}

	for _, domain := range []string{examplesNewDomain, trustDomain} {
		s.admin(t, "trust", "migrate", "start", "--to", domain, "--now")
		s.awaitEnd("done")
		for _, client := range clients { // it exits at its first failure
			seen := len(client.Log())
			client.WaitFor(t, waitTimeout, "is greeted in "+domain, func() error {
				return contains(client.Log()[seen:], "Hello, spiffe://"+domain+"/")
			})
		}
	}
	for i, p := range servers {
		stops[i]()
		t.Logf("%s: %d requests, %d lost", p.id, p.ok+len(p.lost), len(p.lost))
		if p.ok == 0 || len(p.lost) > 0 {
			t.Errorf("%s answered %d requests, and lost these:\n%v", p.id, p.ok, errors.Join(p.lost...))
		}
	}
}
