package main

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

// fleet is the parent with its clusters.
type fleet struct {
	config
	out          io.Writer
	binary, jwks string
	tokens       *parts.Tokens // all clusters share the key, and differ by their names
	pin          string

	parent     *server
	conn       *grpc.ClientConn
	admin      chanceryv1.AdminClient
	downstream adminv1.DownstreamClient
	clusters   []*cluster
	rejected   map[string]bool // the clusters whose agents rejected a peer after this measurement's deadline
}

// server is a running server.
type server struct {
	*parts.Process
	dir, addr, metrics string
}

// cluster is a downstream server with its agent.
type cluster struct {
	*server
	name      string
	agent     *agent.IdentityManager
	stopAgent func()
	checked   [2]*trust.Identity // its own and the next agent's, at the last check
	rejection error              // the result of that check
}

func clusterName(i int) string { return fmt.Sprintf("cluster-%d", i) }

func (s *server) config() string { return filepath.Join(s.dir, "server.yaml") }
func (s *server) roots() string  { return filepath.Join(s.dir, "roots.pem") }

func (s *server) dialAdmin() *grpc.ClientConn {
	return parts.Must(grpc.NewClient("unix:"+filepath.Join(s.dir, "admin.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
}

func startParent(ctx context.Context, c config, dir string, out io.Writer) *fleet {
	f := &fleet{config: c, out: out, binary: parts.Must(parts.Binary(ctx, dir)), jwks: filepath.Join(dir, "jwks.json")}
	f.tokens = parts.Must(parts.NewTokens(f.jwks))
	var more strings.Builder
	for i := range c.servers {
		fmt.Fprintf(&more, "- {name: %s, issuer: %q, audiences: [%s], jwksFile: %q, tokenReview: never}\n",
			clusterName(i), parts.TokenIssuer, parts.TokenAudience, f.jwks)
	}
	fmt.Fprintf(&more, "issuers: [{identity: %q, maxLifetime: 168h}]\n", f.workload("chancery", "chancery").ID)
	f.parent = parts.Must(f.startServer(ctx, dir, more.String(), 0))
	parts.Must(f.command(ctx, f.parent, "downstream", "defaults", "--share-jwt-keys"))
	f.conn = f.parent.dialAdmin()
	f.admin = chanceryv1.NewAdminClient(f.conn)
	f.downstream = adminv1.NewDownstreamClient(f.conn)
	return f
}

func (f *fleet) workload(namespace, account string) parts.Workload {
	return parts.Must(f.tokens.Pod(namespace, account, account+"-0", "node-0"))
}

// startServer creates a CA, with more config and flags for `authority init`, and waits until its server is ready.
func (f *fleet) startServer(ctx context.Context, dir, more string, nice int, init ...string) (*server, error) {
	s := &server{dir: dir}
	text := fmt.Sprintf(parts.ServerConfig, "sqlite: state.db", f.jwks) + more + "issuanceLog: log\njwt: {}\n"
	parts.Check(os.WriteFile(s.config(), []byte(text), 0o600))
	if _, err := f.command(ctx, s, append([]string{"authority", "init"}, init...)...); err != nil {
		return nil, err
	}
	s.Process = parts.Must(parts.Start(ctx, dir, "nice", "-n", fmt.Sprint(nice), f.binary, "server", "-c", s.config()))
	s.Name = "the server in " + dir
	for end := time.Now().Add(f.limit); ; time.Sleep(time.Second) { // rarely, because all servers start at once
		err := s.ready(ctx)
		if err == nil {
			return s, nil
		}
		if failed := errors.Join(s.Ended(), ctx.Err()); failed != nil || time.Now().After(end) {
			s.Stop()
			return nil, fmt.Errorf("%s is not ready: %w", s.Name, errors.Join(err, failed))
		}
	}
}

// ready sets the server's address, and returns an error unless the server is ready.
func (s *server) ready(ctx context.Context) error {
	file := filepath.Join(s.dir, "server.addr")
	if _, err := os.Stat(file); err != nil {
		return err
	}
	addrs, err := s.Addresses(ctx, file)
	if err != nil {
		return err
	}
	s.addr = addrs["listen"]
	s.metrics = addrs["metrics"]
	return parts.Get(ctx, "http://"+s.metrics+"/readyz")
}

// command runs the binary for a server.
func (f *fleet) command(ctx context.Context, s *server, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, f.binary, append(args, "-c", s.config())...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("chancery %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// startCluster starts a downstream server and its agent in a new directory below dir.
func (f *fleet) startCluster(ctx context.Context, dir, name string) (*cluster, error) {
	c := &cluster{name: name}
	dir = filepath.Join(dir, c.name)
	parts.Check(os.Mkdir(dir, 0o700))
	parts.Check(os.WriteFile(filepath.Join(dir, "token"), []byte(f.workload("chancery", "chancery").Token), 0o600))
	more := fmt.Sprintf("parent: {chancery: {server: %q, cluster: %s, tokenFile: token, bundleKey: %q}}\n",
		f.parent.addr, c.name, f.pin)
	var err error
	c.server, err = f.startServer(ctx, dir, more, f.nice, "--root", f.parent.roots())
	if err != nil {
		return nil, err
	}
	logger := slog.New(slog.DiscardHandler)
	table := parts.Must(consumers.Open(consumers.Config{File: filepath.Join(dir, "agent.consumers"), Logger: logger}))
	config := c.clientConfig(f.workload("bench", c.name))
	config.PinnedTrust = client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: config.Domain, Logger: logger})
	c.agent = agent.NewIdentityManager(agent.IdentityConfig{Client: config, Logger: logger, Table: table})
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = c.agent.Run(ctx) }) // a measurement times out if it stops
	c.stopAgent = func() { cancel(); running.Wait(); table.Close() }
	return c, nil
}

// clientConfig returns the config of a workload's client, with the server's current roots.
func (s *server) clientConfig(w parts.Workload) client.Config {
	roots := parts.Must(client.RootsFile(s.roots())())
	return client.Config{
		Servers: []string{s.addr}, Domain: parts.Must(trust.ParseDomain(parts.TrustDomain)),
		ID: parts.Must(trust.ParseID(w.ID)), Cluster: parts.ClusterName,
		Roots: func() ([]*x509.Certificate, error) { return roots, nil },
		Token: func(context.Context) (string, error) { return w.Token, nil },
	}
}

func (f *fleet) stop() {
	var all sync.WaitGroup
	for _, c := range f.clusters {
		all.Go(func() { c.stopAgent(); c.Stop() })
	}
	all.Wait()
	_ = f.conn.Close()
	f.parent.Stop()
}
