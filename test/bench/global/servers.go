package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// fleet is the servers, of which the first is the parent and the last the baseline.
type fleet struct {
	dir, binary, tools string
	api                *apiserver.Server
	tokens             *parts.Tokens // of the clusters without an API server
	servers            []*server
	stops              []func()
}

type server struct {
	*parts.Process
	dir, listen string
}

func (s *server) config() string { return filepath.Join(s.dir, "server.yaml") }

func (f *fleet) stop() {
	for _, stop := range slices.Backward(f.stops) {
		stop()
	}
}

func (f *fleet) start(ctx context.Context, dir, binary string, args ...string) *parts.Process {
	p := parts.Must(parts.Start(ctx, dir, binary, args...))
	f.stops = append(f.stops, p.Stop)
	return p
}

func (f *fleet) command(ctx context.Context, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, f.binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("chancery %s: %w: %s", strings.Join(args, " "), err, &stderr)
	}
	return out, err
}

func write(dir, name, text string) string {
	parts.Check(os.MkdirAll(dir, 0o700))
	parts.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	return filepath.Join(dir, name)
}

// await repeats a check until it passes, for as long as a process runs.
func await(ctx context.Context, p *parts.Process, pause time.Duration, check func() error) {
	for err := check(); err != nil; err = check() {
		parts.Check(p.Ended())
		if ctx.Err() != nil {
			panic(err)
		}
		time.Sleep(pause)
	}
}

func clusterName(i int) string { return fmt.Sprint("cluster-", i) }

func listenAddress(i int) string { return fmt.Sprint("127.0.0.1:", 18000+i) }

const (
	serverConfig = `{trustDomain: cluster.local, listen: %q, metrics: "127.0.0.1:0", state: {sqlite: state.db},
 auditLog: audit.jsonl, issuanceLog: log, policy: {files: [strict.yaml]},
 clusters: [{name: %s, issuer: %q, audiences: [%s, chancery], %s}], mesh: {%s}, %s}`
	strict = `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
 metadata: {name: default, namespace: istio-system}, spec: {mtls: {mode: STRICT}}}`
)

func (f *fleet) startServers(ctx context.Context) {
	jwks := filepath.Join(f.dir, "jwks.json")
	f.tokens = parts.Must(parts.NewTokens(jwks))
	var list strings.Builder
	for i := range *clusters {
		fmt.Fprintf(&list, "{name: %s, podRanges: [10.%d.0.0/16], server: %q}, ", clusterName(i), i+1, listenAddress(i))
	}
	for i := range *clusters + 1 {
		s := &server{dir: filepath.Join(f.dir, clusterName(i)), listen: listenAddress(i)}
		write(s.dir, "strict.yaml", strict)
		tokens := fmt.Sprintf("kubeconfig: %q", f.api.AdminKubeconfig)
		mesh := "clusters: [{name: cluster-0}]"
		parent := ""
		init := []string{"authority", "init", "-c", s.config()}
		if i > 0 {
			write(s.dir, "services.yaml", manifests(i))
			tokens = fmt.Sprintf("jwksFile: %q, tokenReview: never", jwks)
			mesh = "files: [services.yaml]"
			parent = f.invite(ctx, s, clusterName(i))
			init = append(init, "--root", filepath.Join(s.dir, "parent.pem"))
		}
		if i < *clusters {
			mesh += ", global: {clusters: [" + list.String() + "]}"
		}
		write(s.dir, "server.yaml", fmt.Sprintf(serverConfig,
			s.listen, clusterName(i), parts.TokenIssuer, parts.TokenAudience, tokens, mesh, parent))
		parts.Must(f.command(ctx, init...))
		s.Process = f.start(ctx, s.dir, f.binary, "server", "-c", s.config())
		f.servers = append(f.servers, s)
	}
	f.awaitEndpoints(ctx, f.servers[*clusters], 0)
}

// invite adds a cluster at the parent, and returns the config with which its server joins.
func (f *fleet) invite(ctx context.Context, s *server, name string) string {
	var invitation struct{ BundleKey, Root, JoinToken string }
	parent := f.servers[0]
	await(ctx, parent.Process, 200*time.Millisecond, func() error {
		// The server of the invitation is not used, and may not be a loopback address.
		out, err := f.command(ctx, "downstream", "add", name, "--server", "ca.example.org:8443", "-o", "json",
			"-c", parent.config())
		if err != nil {
			return err
		}
		return json.Unmarshal(out, &invitation)
	})
	write(s.dir, "parent.pem", invitation.Root)
	write(s.dir, "join-token", invitation.JoinToken)
	return fmt.Sprintf("parent: {chancery: {server: %q, cluster: %s, bundleKey: %q, joinTokenFile: join-token}}",
		parent.listen, name, invitation.BundleKey)
}

// awaitEndpoints waits until a server has all its Services, and uses this many endpoints of other clusters.
func (f *fleet) awaitEndpoints(ctx context.Context, s *server, remote int) {
	await(ctx, s.Process, 500*time.Millisecond, func() error {
		var status struct{ Services, RemoteEndpoints int }
		out, err := f.command(ctx, "mesh", "status", "-o", "json", "-c", s.config())
		if err == nil {
			err = json.Unmarshal(out, &status)
		}
		if err == nil && (status.Services <= *services || status.RemoteEndpoints != remote) {
			err = fmt.Errorf("the server in %s lacks Services or endpoints: %s", s.dir, out)
		}
		return err
	})
}
