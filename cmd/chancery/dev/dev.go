package dev

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/cmd/chancery/doctor"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/meshserver"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/server"
)

const (
	domainName  = "cluster.local"
	clusterName = "dev"
	namespace   = "dev"
	socketName  = "agent.sock"
	keyName     = "tokens.key"
)

// dev is one run of `chancery dev`.
type dev struct {
	flags                   flags
	extensions              []server.Extension // they include the mesh
	begun                   time.Time
	out                     io.Writer
	logger                  *slog.Logger
	pickListen, pickMetrics bool // the flag was not given, so any port is acceptable
}

func (d *dev) say(format string, args ...any) { fmt.Fprintf(d.out, format+"\n", args...) }

func (d *dev) path(name string) string { return filepath.Join(d.flags.dir, name) }

// run sets up the directory, then runs the server and the agent until ctx is canceled.
func (d *dev) run(ctx context.Context) error {
	d.begun = time.Now()
	if d.flags.ttl < ca.MinTTL || d.flags.ttl > ca.DefaultMaxTTL {
		return fmt.Errorf("--svid-ttl %s is out of range (%s to %s)", text.FlagValue(d.flags.ttl),
			text.FlagValue(ca.MinTTL), text.FlagValue(ca.DefaultMaxTTL))
	}
	if d.flags.dir == "" { // probably an unset variable; it would mean the current directory
		return errors.New("--dir must not be empty")
	}
	abs, err := filepath.Abs(d.flags.dir)
	if err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	d.flags.dir = abs
	if err := d.findPolicies(); err != nil {
		return err
	}
	sys.KeepOwner(abs)
	if err := sys.MkdirAll(abs, 0o755); err != nil { // other users must reach the socket; files are 0600
		return fmt.Errorf("--dir: %w", err)
	}
	lock, err := lockDir(abs)
	if err != nil {
		return err
	}
	defer sys.Unlock(lock)
	if d.flags.policies == "" {
		d.flags.policies = d.path("manifests")
		if err := sys.MkdirAll(d.flags.policies, 0o700); err != nil {
			return err
		}
	}
	d.say("Using directory %s (remove it to start over).", abs)
	tokens, err := openTokens(d.path(keyName), d.path("jwks.json"))
	if err != nil {
		return err
	}
	d.say("Token issuer ready: it signs Kubernetes-style service account tokens.")
	s, err := d.open(ctx)
	if errors.Is(err, store.ErrLocked) { // for example, `chancery server` is running with this config
		return inUse(abs, err)
	} else if err != nil {
		return err
	}
	defer s.Close()
	return d.serve(ctx, s, tokens)
}

// findPolicies checks --policies.
func (d *dev) findPolicies() error {
	if d.flags.policies == "" {
		return nil
	}
	abs, err := filepath.Abs(d.flags.policies)
	if err == nil {
		_, err = os.Stat(abs)
	}
	if err != nil {
		return fmt.Errorf("--policies: %w", err)
	}
	d.flags.policies = abs
	return nil
}

// open opens the server, and creates the CA on the first run.
func (d *dev) open(ctx context.Context) (*server.Server, error) {
	settings, err := d.settings()
	if err != nil {
		return nil, err
	}
	err = server.Init(ctx, settings, io.Discard)
	switch {
	case err == nil:
		d.say("Created a certificate authority (a root and an issuer) in %s.", settings.State.SQLite)
	case errors.Is(err, store.ErrConflict):
		d.say("Using the existing certificate authority in %s.", settings.State.SQLite)
	default:
		return nil, err
	}
	settings.Doctor = doctor.Inside
	meshserver.SetFileNamespace(settings, namespace)
	return server.Open(ctx, settings, d.logger)
}

// settings writes the server's config as a file, so that every command that takes -c works on a dev server too.
func (d *dev) settings() (*server.Settings, error) {
	manifests := []string{d.flags.policies}
	data, err := yaml.Marshal(config.Tree(&server.Config{
		Extensions: []server.ExtensionConfig{&meshserver.Config{
			Policy: &policyserver.Config{Files: manifests, DefaultNamespace: namespace},
			Mesh:   &control.Config{Files: manifests},
		}},
		JWT:         new(jwtkeys.Config),
		TrustDomain: domainName, Listen: d.pick(d.flags.listen, d.pickListen),
		Metrics: d.pick(d.flags.metrics, d.pickMetrics),
		State:   backends.Config{SQLite: "state.db"}, AuditLog: "audit.jsonl", IssuanceLog: "log",
		// A rotation waits for up to the maximum TTL, so keep that short too.
		Profile: ca.ProfileConfig{DefaultTTL: d.flags.ttl.String(), MaxTTL: d.flags.ttl.String()},
		Clusters: []clusters.Config{{
			Name: clusterName, Issuer: tokenIssuer, Audiences: audiences, JWKSFile: "jwks.json",
		}},
	}))
	if err != nil {
		return nil, fmt.Errorf("generating the server config: %w", err)
	}
	file := d.path("server.yaml")
	if err := d.writeConfig(file, data); err != nil {
		return nil, err
	}
	return server.Load(file, d.extensions)
}

// writeConfig replaces the config file, and keeps the previous one if it may have edits. A file without edits still
// matches the checksum in its first line, even if this run's flags give another config.
func (d *dev) writeConfig(file string, config []byte) error {
	const header = "# `chancery dev` replaces this file at each start. Checksum: %08x\n%s"
	stamped := func(body []byte) []byte { return fmt.Appendf(nil, header, crc32.ChecksumIEEE(body), body) }
	old, err := os.ReadFile(file)
	_, body, _ := bytes.Cut(old, []byte("\n"))
	if err == nil && !bytes.Equal(old, stamped(body)) && !bytes.Equal(old, config) {
		if err := process.ReplaceFile(file+".edited", old, 0o600); err != nil {
			return err
		}
		d.say("Edits to %s do not apply, because each start replaces it. The previous file is now %[1]s.edited.", file)
	}
	return process.ReplaceFile(file, stamped(config), 0o600)
}

// pick returns addr, or an address with port 0 if addr is in use and anyPort is set.
func (d *dev) pick(addr string, anyPort bool) string {
	l, err := net.Listen("tcp", addr)
	if err == nil {
		l.Close()
	}
	if !anyPort || !errors.Is(err, syscall.EADDRINUSE) {
		return addr
	}
	d.say("Address %s is in use; choosing another port.", addr)
	return "127.0.0.1:0"
}

// serve runs the server and, once that is ready, the agent.
func (d *dev) serve(ctx context.Context, s *server.Server, tokens *tokens) error {
	listen, metrics, err := s.Listen()
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	started := make(chan struct{})
	g.Go(func() error { return s.Run(ctx, func() { close(started) }) })
	g.Go(func() error {
		if !clock.Await(ctx, started) {
			return nil
		}
		d.say("Server listens on %s (gRPC, TLS 1.3) and serves metrics on http://%s/metrics.", listen, metrics)
		a := &agents{dev: d, server: s, address: listen.String(), tokens: tokens, owner: uint32(os.Getuid())}
		return a.run(ctx)
	})
	return g.Wait()
}
