package client_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/trust"
)

// TestStopsWithAnUpdateInHand: an agent that is told to stop while an update was read that it has not looked at yet, and that it has something to say
// itself, ends nevertheless.
func TestStopsWithAnUpdateInHand(t *testing.T) {
	synctest.Test(t, testStopsWithAnUpdateInHand)
}

func testStopsWithAnUpdateInHand(t *testing.T) {
	w := newOfflineWorld(t)
	l := bufconn.Listen(64 << 10)
	s := w.newSyncingOn(l)
	own := w.identity(web)
	c := w.config()
	c.Servers = []string{"127.0.0.1:1"}
	c.Current = func() *trust.Identity { return own }
	c.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var said atomic.Int32
	busy := make(chan struct{})
	free := make(chan struct{})
	ended := make(chan error, 1)
	go func() {
		ended <- client.New(c).Sync(ctx, client.SyncConfig{
			Served: func() ([]*trust.Identity, <-chan struct{}) { return []*trust.Identity{own}, nil },
			Apply:  func(*trust.Bundle) error { return nil },
			NotEnforcing: func() []string {
				if said.Add(1) != 2 {
					return nil
				}
				close(busy)
				<-free
				return []string{"something new"}
			},
		})
	}()
	st := s.next(t)
	st.request()
	for range 2 { // the second is read while the first is worked on
		if err := st.Send(&chanceryv1.SyncUpdate{}); err != nil {
			t.Fatal(err)
		}
	}
	<-busy
	synctest.Wait() // for the second to be read
	cancel()
	synctest.Wait() // and for its reader to see the end
	close(free)
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("it does not end")
	}
}
