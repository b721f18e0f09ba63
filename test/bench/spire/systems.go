package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	domain   = "bench.example"
	idPrefix = "spiffe://" + domain
)

// system is a server with one agent.
type system struct {
	name, dir     string
	server, agent *parts.Process
	// register gives an ID to this process. It returns when the clock starts, and a function that undoes it.
	register func(id string) (start time.Time, remove func() error, err error)
}

func newSystem(name, dir string) *system {
	s := &system{name: name, dir: filepath.Join(dir, name)}
	for _, sub := range []string{"server", "agent"} {
		parts.Check(os.MkdirAll(s.path(sub), 0o755))
	}
	return s
}

func (s *system) path(name string) string { return filepath.Join(s.dir, name) }

func (s *system) socket() string { return s.path("agent/api.sock") }

// write creates a file and returns its path.
func (s *system) write(name, format string, args ...any) string {
	parts.Check(os.WriteFile(s.path(name), fmt.Appendf(nil, format, args...), 0o600))
	return s.path(name)
}

func (s *system) stop() {
	for _, p := range []*parts.Process{s.agent, s.server} {
		if p != nil {
			p.Stop()
		}
	}
}

func output(ctx context.Context, binary string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", binary, args[0], err, &stderr)
	}
	return out, nil
}

func startChancery(ctx context.Context, s *system) {
	binary := parts.Must(parts.Binary(ctx, s.dir))
	config := s.write("server/server.yaml", `{trustDomain: %s, listen: "127.0.0.1:%d", metrics: "127.0.0.1:0",
  addrFile: addr, state: {sqlite: state.db}, auditLog: audit.jsonl, machines: {}, jwt: {}}`,
		domain, parts.Must(process.FreePort()))
	parts.Check(parts.MakeAuthority(ctx, binary, config))
	s.server = parts.Must(parts.Start(ctx, s.dir, binary, "server", "-c", config))
	metrics := parts.Must(s.server.Addresses(ctx, s.path("server/addr")))["metrics"]
	parts.Check(s.server.WaitFor(ctx, "readiness", func() bool {
		return parts.Get(ctx, "http://"+metrics+"/readyz") == nil
	}))
	token := parts.Must(output(ctx, binary, "join-token", "create", "-c", config, "--name", "host"))
	s.agent = parts.Must(parts.Start(ctx, s.dir, binary, "agent", "--join-file", s.write("token", "%s", token),
		"--state-dir", s.path("agent/state"), "--socket", s.socket(), "--metrics", "127.0.0.1:0"))

	admin := adminv1.NewRegistrationsClient(parts.Must(grpc.NewClient("unix:"+s.path("server/admin.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials()))))
	s.register = func(id string) (time.Time, func() error, error) {
		start := time.Now()
		resp, err := admin.CreateRegistration(ctx, &adminv1.CreateRegistrationRequest{
			SpiffeId: id, Machine: "host", Selectors: []string{fmt.Sprint("uid:", os.Getuid())},
		})
		return start, func() error {
			_, err := admin.DeleteRegistration(ctx,
				&adminv1.DeleteRegistrationRequest{Id: resp.GetRegistration().GetId()})
			return err
		}, err
	}
}

const spireServer = `server {
  bind_address = "127.0.0.1"
  bind_port = %[1]d
  trust_domain = %[2]q
  data_dir = "%[3]s"
  socket_path = "%[3]s/api.sock"
  ratelimit { signing = false }
}
plugins {
  DataStore "sql" { plugin_data { database_type = "sqlite3", connection_string = "%[3]s/data.sqlite3" } }
  KeyManager "disk" { plugin_data { keys_path = "%[3]s/keys.json" } }
  NodeAttestor "join_token" { plugin_data {} }
}
`

const spireAgent = `agent {
  server_address = "127.0.0.1"
  server_port = %[1]d
  trust_domain = %[2]q
  data_dir = "%[3]s"
  socket_path = "%[3]s/api.sock"
  trust_bundle_path = %[4]q
  join_token = %[5]q
}
plugins {
  KeyManager "disk" { plugin_data { directory = "%[3]s" } }
  NodeAttestor "join_token" { plugin_data {} }
  WorkloadAttestor "unix" { plugin_data {} }
}
`

func startSPIRE(ctx context.Context, s *system, tools string) {
	server := filepath.Join(tools, "spire-server")
	port := parts.Must(process.FreePort())
	admin := func(args ...string) ([]byte, error) {
		return output(ctx, server, append(args, "-socketPath", s.path("server/api.sock"))...)
	}
	s.server = parts.Must(parts.Start(ctx, s.path("server"), server, "run", "-config",
		s.write("server.conf", spireServer, port, domain, s.path("server"))))
	parts.Check(s.server.WaitFor(ctx, "health", func() bool { _, err := admin("healthcheck"); return err == nil }))
	var token struct{ Value string }
	parts.Check(json.Unmarshal(parts.Must(admin("token", "generate", "-output", "json")), &token))
	roots := s.write("roots.pem", "%s", parts.Must(admin("bundle", "show")))
	s.agent = parts.Must(parts.Start(ctx, s.path("agent"), filepath.Join(tools, "spire-agent"), "run", "-config",
		s.write("agent.conf", spireAgent, port, domain, s.path("agent"), roots, token.Value)))

	s.register = func(id string) (time.Time, func() error, error) {
		entry := filepath.Base(id)
		_, err := admin("entry", "create", "-entryID", entry, "-spiffeID", id,
			"-parentID", idPrefix+"/spire/agent/join_token/"+token.Value,
			"-selector", fmt.Sprint("unix:uid:", os.Getuid()))
		// The clock starts now, so that SPIRE is not charged for starting its command.
		return time.Now(), func() error { _, err := admin("entry", "delete", "-entryID", entry); return err }, err
	}
}
