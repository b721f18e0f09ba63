package meshclient

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/trust"
)

// fakeServers are in-memory servers whose side of Sync the test controls.
type fakeServers struct {
	t       *testing.T
	config  client.Config
	streams chan *syncStream
}

// fakeServer is one of them.
type fakeServer struct {
	chanceryv1.UnimplementedIssuanceServer
	t       *testing.T
	address string
	streams chan<- *syncStream
}

// syncStream is the server's end of a stream.
type syncStream struct {
	chanceryv1.Issuance_SyncServer
	t      *testing.T
	server string     // its address
	end    chan error // closes the stream
}

func startServers(t *testing.T, n int) *fakeServers {
	signer := catest.NewSigner(t, catest.Domain)
	own := catest.Identity(t, signer.NewIssuer(1), ca.ServerProfile(), ca.Request{ID: trust.SystemID(catest.Domain, "server")})
	listeners := map[string]*bufconn.Listener{}
	s := &fakeServers{t: t, streams: make(chan *syncStream), config: client.Config{
		Domain: catest.Domain,
		Roots:  func() ([]*x509.Certificate, error) { return []*x509.Certificate{signer.Root}, nil },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return listeners[address].DialContext(ctx)
		},
	}}
	for i := range n {
		address := fmt.Sprintf("127.0.0.%d:443", i+1)
		listeners[address] = bufconn.Listen(1 << 20)
		s.config.Servers = append(s.config.Servers, address)
		g := grpc.NewServer(grpc.Creds(credentials.NewTLS(trust.ServerTLS(func() *trust.Identity { return own }))),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}))
		chanceryv1.RegisterIssuanceServer(g, &fakeServer{t: t, address: address, streams: s.streams})
		go g.Serve(listeners[address])
		t.Cleanup(g.Stop)
	}
	return s
}

func (s *fakeServer) Sync(stream chanceryv1.Issuance_SyncServer) error {
	st := &syncStream{stream, s.t, s.address, make(chan error, 1)}
	select {
	case s.streams <- st:
	case <-stream.Context().Done():
	}
	select {
	case err := <-st.end:
		return err
	case <-stream.Context().Done():
		return nil
	}
}

// sync runs an agent with a resource until the test ends, and returns its log.
func (s *fakeServers) sync(r client.Resource) *lockedLog {
	log := new(lockedLog)
	c := s.config
	c.Extensions = []client.Resource{r}
	c.Logger = slog.New(slog.NewTextHandler(log, nil))
	done := make(chan error, 1)
	go func() { done <- client.New(c).Sync(s.t.Context(), synchandler.Idle{}) }()
	s.t.Cleanup(func() {
		if err := <-done; err != nil {
			s.t.Error(err)
		}
	})
	return log
}

// next waits for the agent's next stream to any server.
func (s *fakeServers) next() *syncStream {
	s.t.Helper()
	select {
	case st := <-s.streams:
		return st
	case <-time.After(5 * time.Minute):
		s.t.Fatal("the agent opens no stream")
		return nil
	}
}

// request waits for the agent's next message.
func (s *syncStream) request() *chanceryv1.SyncRequest {
	s.t.Helper()
	r, err := s.Recv()
	if err != nil {
		s.t.Fatal(err)
	}
	return r
}
