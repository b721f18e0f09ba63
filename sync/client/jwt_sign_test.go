package client_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/sync/hub"
)

type fixedJWTKey struct{}

func (fixedJWTKey) Await(context.Context) error { return nil }

func (fixedJWTKey) Active() (*csr.JWTKey, error) {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.HS256, Key: make([]byte, 32)}, nil)
	return &csr.JWTKey{ID: "k", Signer: signer}, err
}

// serveJWT starts a server that signs JWT-SVIDs.
func (w *issuanceServer) serveJWT() (addr string, stop func()) {
	service := must(csr.NewService(w.base))
	s := csr.NewServer(service, w.own.Load, service.JWTService(fixedJWTKey{}))
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); s.Run(ctx, l) }()
	stop = func() { cancel(); <-done }
	w.t.Cleanup(stop)
	return l.Addr().String(), stop
}

func signJWT(t *testing.T, c *client.Client, times int) {
	t.Helper()
	for range times {
		resp, err := c.SignJWT(t.Context(), &chanceryv1.SignJWTRequest{SpiffeId: web.String(), Audiences: []string{"a"}})
		if err != nil || resp.GetSpiffeId() != web.String() {
			t.Fatalf("got %v, %v", resp.GetSpiffeId(), err)
		}
	}
}

func TestSignJWTReusesItsConnectionAndToken(t *testing.T) {
	const calls = 30
	for _, withSync := range []bool{true, false} {
		hub := hub.New(hub.Config{})
		w := startServer(t, func(c *csr.Config) { c.Agents = hub })
		server, _ := w.serveJWT()
		addr, connections := counting(t, server)
		cfg := w.config()
		var reads atomic.Int32
		read := cfg.Token
		cfg.Servers = []string{addr}
		cfg.Token = func(ctx context.Context) (string, error) { reads.Add(1); return read(ctx) }
		// the first call's connection, and the spare one
		c := client.New(cfg)
		most := int32(2)
		if withSync {
			c = w.startSync(cfg, w.identity(web)).Client
			most = 1
			if err := hub.Publish(w.update(1, 1)); err != nil {
				t.Fatal(err)
			}
			waitUntil(t, "the stream is open", func() bool { _, acknowledged := hub.Counts(); return acknowledged == 1 })
		}
		signJWT(t, c, calls)
		if connections.Load() > most || reads.Load() > calls/5 {
			t.Errorf("Sync %t: %d connections and %d reads of the token", withSync, connections.Load(), reads.Load())
		}
	}
}

func TestSignJWTFailsOver(t *testing.T) {
	w := startServer(t)
	first, stopFirst := w.serveJWT()
	second, _ := w.serveJWT()
	first, used := counting(t, first)
	cfg := w.config()
	cfg.Servers = []string{first, second}
	var c *client.Client
	for used.Load() == 0 { // until a client chooses the first
		c = client.New(cfg)
		signJWT(t, c, 2)
	}
	stopFirst()
	signJWT(t, c, 3)
}
