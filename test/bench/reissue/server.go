package main

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// pollEvery is how often the rotation's phase is looked at, which is how exactly its begin is known.
const pollEvery = 100 * time.Millisecond

// server is the server under test.
type server struct {
	process        *parts.Process
	binary, config string
	addr, roots    string
	trusted        func() ([]*x509.Certificate, error) // its roots, read again each time
	conn           *grpc.ClientConn
	admin          chanceryv1.AdminClient
}

func startServer(ctx context.Context, dir, text string, c config) (*server, error) {
	binary, err := parts.Binary(ctx, dir)
	if err != nil {
		return nil, err
	}
	s := &server{binary: binary, config: filepath.Join(dir, "server.yaml")}
	text += fmt.Sprintf("issuanceLog: log\nrotation: {reissueRate: %d}\nadmission: {%s}\n", c.rate, c.admission)
	if err := os.WriteFile(s.config, []byte(text), 0o600); err != nil {
		return nil, fmt.Errorf("writing server config: %w", err)
	}
	if err := parts.MakeAuthority(ctx, binary, s.config); err != nil {
		return nil, err
	}
	s.roots = filepath.Join(dir, "roots.pem")
	s.trusted = client.RootsFile(s.roots)
	if s.process, err = parts.Start(ctx, dir, binary, "server", "-c", s.config); err != nil {
		return nil, err
	}
	addrs, err := s.process.Addresses(ctx, filepath.Join(dir, "server.addr"))
	if err == nil {
		err = s.process.WaitFor(ctx, "readiness", func() bool { return parts.Get(ctx, "http://"+addrs["metrics"]+"/readyz") == nil })
	}
	if err == nil {
		s.addr = addrs["listen"]
		s.conn, err = grpc.NewClient("unix:"+filepath.Join(dir, "admin.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	if err != nil {
		s.process.Stop()
		return nil, err
	}
	s.admin = chanceryv1.NewAdminClient(s.conn)
	return s, nil
}

func (s *server) stop() {
	_ = s.conn.Close()
	s.process.Stop()
}

// awaitSync waits until so many agents have a stream and all that there is.
func (s *server) awaitSync(ctx context.Context, agents int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		got, err := s.admin.ListRevocations(ctx, &chanceryv1.ListRevocationsRequest{})
		if err != nil {
			return fmt.Errorf("waiting for each agent's stream: %w", err)
		}
		if got.GetAgents() == uint32(agents) && got.GetAcknowledged() == got.GetAgents() {
			return nil
		}
		time.Sleep(10 * pollEvery)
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
		got, err := s.admin.GetRotation(ctx, &chanceryv1.GetRotationRequest{})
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

// awaitRetired waits until this many agents have confirmed the bundle without the old root. The gate remembers them,
// unlike the count of streams, which reconnect in the minute after the server's certificate changes. The new pods do
// not call again, so they confirm nothing.
func (s *server) awaitRetired(ctx context.Context, agents int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	confirmed := func(g *chanceryv1.Gate) bool { return g.GetName() == "consumers" && g.GetHave() >= uint64(agents) }
	for {
		got, err := s.admin.GetRotation(ctx, &chanceryv1.GetRotationRequest{})
		if err != nil {
			return err
		}
		r := got.GetRotation()
		if r == nil || r.GetPhase() == "retire" && slices.ContainsFunc(r.GetGates(), confirmed) {
			return nil
		}
		time.Sleep(pollEvery)
	}
}
