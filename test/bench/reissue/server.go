package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// pollEvery is how often the rotation's phase is looked at, which is how exactly its begin is known.
const pollEvery = 50 * time.Millisecond

// server is the CA under test.
type server struct {
	binary      string
	replicas    []*replica // the first gets the commands
	balancer    *balancer  // nil for one replica
	addr, roots string
	trusted     func() ([]*x509.Certificate, error) // its roots, read again each time
}

// replica is one server process.
type replica struct {
	process      *parts.Process
	config, addr string
	conn         *grpc.ClientConn
	admin        chanceryv1.AdminClient
}

// startServer creates a CA in dir and starts its replicas. text returns the config of each.
func startServer(ctx context.Context, binary, dir string, text func(replica int) string, c config) (*server, error) {
	s := &server{binary: binary, roots: filepath.Join(dir, "0", "roots.pem")}
	s.trusted = client.RootsFile(s.roots)
	more := fmt.Sprintf("issuanceLog: log\nrotation: {reissueRate: %d}\nadmission: {%s}\n", c.rate, c.admission)
	var addrs []string
	for i := range c.servers {
		r, err := startReplica(ctx, binary, filepath.Join(dir, fmt.Sprint(i)), text(i)+more, i == 0)
		if err != nil {
			s.stop()
			return nil, err
		}
		s.replicas = append(s.replicas, r)
		addrs = append(addrs, r.addr)
	}
	s.addr = addrs[0]
	if len(addrs) > 1 {
		s.balancer = startBalancer(addrs)
		s.addr = s.balancer.listener.Addr().String()
	}
	return s, nil
}

func startReplica(ctx context.Context, binary, dir, text string, first bool) (_ *replica, err error) {
	r := &replica{config: filepath.Join(dir, "server.yaml")}
	parts.Check(os.Mkdir(dir, 0o700))
	parts.Check(os.WriteFile(r.config, []byte(text), 0o600))
	if first {
		if err := parts.MakeAuthority(ctx, binary, r.config); err != nil {
			return nil, err
		}
	}
	r.process, err = parts.Start(ctx, dir, binary, "server", "-c", r.config)
	if err != nil {
		return nil, err
	}
	addrs, err := r.process.Addresses(ctx, filepath.Join(dir, "server.addr"))
	if err == nil {
		ready := func() bool { return parts.Get(ctx, "http://"+addrs["metrics"]+"/readyz") == nil }
		err = r.process.WaitFor(ctx, "readiness", ready)
	}
	if err == nil {
		r.conn, err = grpc.NewClient("unix:"+filepath.Join(dir, "admin.sock"),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	if err != nil {
		r.process.Stop()
		return nil, err
	}
	r.addr = addrs["listen"]
	r.admin = chanceryv1.NewAdminClient(r.conn)
	return r, nil
}

func (s *server) stop() {
	if s.balancer != nil {
		s.balancer.stop()
	}
	var all sync.WaitGroup
	for _, r := range s.replicas {
		_ = r.conn.Close()
		all.Go(r.process.Stop)
	}
	all.Wait()
}

// awaitSync waits until so many agents have a stream and all that there is.
func (s *server) awaitSync(ctx context.Context, agents int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		time.Sleep(10 * pollEvery)
		var streams, current uint32
		for _, r := range s.replicas {
			got, err := r.admin.ListRevocations(ctx, &chanceryv1.ListRevocationsRequest{})
			if err != nil {
				return fmt.Errorf("waiting for each agent's stream: %w", err)
			}
			streams += got.GetAgents()
			current += got.GetAcknowledged()
		}
		if streams == uint32(agents) && current == streams {
			return nil
		}
	}
}

// awaitPhase waits until the rotation's phase is the wanted one. It calls mark before each query.
func (s *server) awaitPhase(ctx context.Context, limit time.Duration, want func(string) bool, mark func()) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var last string
	var gates []*chanceryv1.Gate
	for {
		mark()
		got, err := s.replicas[0].admin.GetRotation(ctx, &chanceryv1.GetRotationRequest{})
		if err != nil {
			return fmt.Errorf("the rotation is in phase %s, behind %v: %w", last, gates, err)
		}
		r := got.GetRotation()
		if want(r.GetPhase()) {
			return nil
		}
		if gates = r.GetGates(); r.GetPhase() != last {
			last = r.GetPhase()
			fmt.Fprintf(os.Stderr, "%s rotation in phase %q\n", time.Now().UTC().Format("15:04:05.000"), last)
		}
		time.Sleep(pollEvery)
	}
}

// awaitRetired waits until the gates show that the agents have confirmed the bundle without the old root. The gates
// remember them, unlike the count of streams, which reconnect in the minute after the server's certificate changes. The
// new pods do not call again, so they confirm nothing.
func (s *server) awaitRetired(ctx context.Context, newPods int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	waits := func(g *chanceryv1.Gate) bool {
		return !g.GetPassed() && (g.GetName() != "consumers" || g.GetWant()-g.GetHave() > uint64(newPods))
	}
	for {
		got, err := s.replicas[0].admin.GetRotation(ctx, &chanceryv1.GetRotationRequest{})
		if err != nil {
			return err
		}
		if r := got.GetRotation(); r == nil || (r.GetPhase() == "retire" && !slices.ContainsFunc(r.GetGates(), waits)) {
			return nil
		}
		time.Sleep(pollEvery)
	}
}
