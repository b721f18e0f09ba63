package machine

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	adminclient "github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/cmd/chancery/join"
	machinejoin "github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// testServer is a real server without a Kubernetes cluster, in this process.
type testServer struct {
	t        *testing.T
	settings *server.Settings
	addr     string
}

// start initializes and starts a server with further lines of config.
func start(t *testing.T, config string) *testServer {
	s := configure(t, "state: {sqlite: state.db}\n"+config)
	check(t, server.Init(t.Context(), s.settings, io.Discard))
	return s.serve()
}

func configure(t *testing.T, config string) *testServer {
	dir, err := os.MkdirTemp("", "ca") // short enough for a socket
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	file := filepath.Join(dir, "server.yaml")
	check(t, os.WriteFile(file, []byte("trustDomain: example.org\nlisten: 127.0.0.1:0\nmetrics: 127.0.0.1:0\n"+
		"auditLog: audit.jsonl\n"+config), 0o600))
	settings, err := server.Load(file, nil)
	check(t, err)
	return &testServer{t: t, settings: settings}
}

func (s *testServer) serve() *testServer {
	srv, err := server.Open(s.t.Context(), s.settings, slog.New(slog.DiscardHandler))
	check(s.t, err)
	s.t.Cleanup(srv.Close)
	addr, _, err := srv.Listen()
	check(s.t, err)
	s.addr = addr.String()
	ready := make(chan struct{})
	done := make(chan error, 1)
	go func() { done <- srv.Run(s.t.Context(), func() { close(ready) }) }()
	select {
	case <-ready:
	case err := <-done:
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { <-done })
	wait.Until(s.t, "the CA has a bundle key", func() bool { _, err := s.try("machine ca-pin"); return err == nil })
	return s
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// execute runs a command line, and returns its standard output.
func execute(ctx context.Context, line string) (string, error) {
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(Command(), TokenCommand(), join.Command())
	var out strings.Builder
	root.SetArgs(strings.Fields(line))
	root.SetOut(&out)
	root.SetErr(io.Discard)
	err := root.ExecuteContext(ctx)
	return strings.TrimSpace(out.String()), err
}

// try runs an admin command.
func (s *testServer) try(line string) (string, error) {
	return execute(s.t.Context(), line+" --admin "+s.settings.Storage.AdminSocket())
}

// run runs an admin command that must succeed.
func (s *testServer) run(line string) string {
	s.t.Helper()
	out, err := s.try(line)
	check(s.t, err)
	return out
}

func (s *testServer) admin(f func(context.Context, chanceryv1.AdminClient) error) {
	s.t.Helper()
	check(s.t, adminclient.With(s.t.Context(), s.settings.Storage.AdminSocket(), time.Minute, f))
}

func (s *testServer) machines() (all []enrolled) {
	var out struct{ Machines []enrolled }
	check(s.t, json.Unmarshal([]byte(s.run("machine list -o json")), &out))
	return out.Machines
}

// method returns the flags that select the server and one of its methods.
func (s *testServer) method(name string) string {
	return fmt.Sprintf("--method %s --server %s --ca-pin %s ", name, s.addr, s.run("machine ca-pin"))
}

func joinIn(t *testing.T, dir, args string) (*machinejoin.Machine, error) {
	if _, err := execute(t.Context(), "join --state-dir "+dir+" "+args); err != nil {
		return nil, err
	}
	return machinejoin.Load(dir)
}

func mustJoin(t *testing.T, args string) *machinejoin.Machine {
	t.Helper()
	m, err := joinIn(t, t.TempDir(), args)
	check(t, err)
	return m
}

// records returns the audit records of an event, with a reason unless that is empty.
func (s *testServer) records(event audit.Event, reason string) (found []audit.Record) {
	data, err := os.ReadFile(s.settings.AuditLog)
	check(s.t, err)
	for line := range bytes.Lines(data) {
		var r audit.Record
		if json.Unmarshal(line, &r) == nil && r.Event == event && (reason == "" || r.Reason == reason) {
			found = append(found, r)
		}
	}
	return found
}

func reasonOf(err error) string {
	if r, ok := errors.AsType[*client.Refused](err); ok {
		return r.Reason
	}
	return fmt.Sprint(err)
}

// refuses checks that a call fails with a reason, and returns the audit record that it adds.
func (s *testServer) refuses(reason string, call func() error) audit.Record {
	s.t.Helper()
	before := len(s.records(audit.Denied, reason))
	if err := call(); reasonOf(err) != reason {
		s.t.Fatalf("got %v; want %s", err, reason)
	}
	wait.Until(s.t, reason+" is audited", func() bool { return len(s.records(audit.Denied, reason)) > before })
	return s.records(audit.Denied, reason)[before]
}

func (s *testServer) refusesJoin(reason, args string) audit.Record {
	s.t.Helper()
	return s.refuses(reason, func() error { _, err := joinIn(s.t, s.t.TempDir(), args); return err })
}

func (s *testServer) refusesSVID(reason string, m *machinejoin.Machine, edits ...func(*client.Config)) {
	s.t.Helper()
	s.refuses(reason, func() error { _, err := s.svid(m, edits...); return err })
}

// client returns a client that starts from a machine's state directory, as an agent does.
func (s *testServer) client(m *machinejoin.Machine, edits ...func(*client.Config)) *client.Client {
	c := client.Config{
		Servers: []string{s.addr}, Domain: m.Domain, ID: m.ID, Cluster: m.Cluster, Token: m.Token,
		Roots:       client.RootsFile(m.RootsFile()),
		PinnedTrust: client.OpenPinnedTrust(client.PinnedTrustConfig{File: m.BundleFile(), Domain: m.Domain}),
	}
	for _, edit := range edits {
		edit(&c)
	}
	return client.New(c)
}

// svid requests the machine's own SVID, and verifies it.
func (s *testServer) svid(m *machinejoin.Machine, edits ...func(*client.Config)) (*trust.Identity, error) {
	key := pkitest.Must(ca.GenerateKey(ca.P256))
	chain, bundle, err := s.client(m, edits...).Issue(s.t.Context(), key)
	if err != nil {
		return nil, err
	}
	return trust.NewIdentity(m.ID.WithDomain(bundle.Domain()), chain, key, bundle, time.Now())
}

func (s *testServer) mustSVID(m *machinejoin.Machine) *trust.Identity {
	s.t.Helper()
	id, err := s.svid(m)
	check(s.t, err)
	return id
}

func sharesRoot(a, b []*x509.Certificate) bool {
	return slices.ContainsFunc(a, func(c *x509.Certificate) bool { return slices.ContainsFunc(b, c.Equal) })
}
