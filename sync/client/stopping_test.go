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
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/trust"
)

// TestStopsWithAnUpdateInHand checks that Sync returns when it is canceled while it has both an unprocessed update and
// a request to send.
func TestStopsWithAnUpdateInHand(t *testing.T) {
	synctest.Test(t, testStopsWithAnUpdateInHand)
}

func testStopsWithAnUpdateInHand(t *testing.T) {
	w := newOfflineServer(t)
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
		ended <- client.New(c).Sync(ctx, noticesAgent{own: own, notices: func() []string {
			if said.Add(1) != 2 {
				return nil
			}
			close(busy)
			<-free
			return []string{"something new"}
		}})
	}()
	st := s.next(t)
	st.request()
	for range 2 { // the second update is received while the first is being processed
		if err := st.Send(&chanceryv1.SyncUpdate{}); err != nil {
			t.Fatal(err)
		}
	}
	<-busy
	synctest.Wait() // until the second update has been received
	cancel()
	synctest.Wait() // until the receiving goroutine has seen the cancellation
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

// noticesAgent is a client.Handler with one SVID, whose notices the test controls.
type noticesAgent struct {
	synchandler.Idle
	own     *trust.Identity
	notices func() []string
}

func (a noticesAgent) Served() ([]*trust.Identity, <-chan struct{}) {
	return []*trust.Identity{a.own}, nil
}
func (a noticesAgent) Notices() []string { return a.notices() }
