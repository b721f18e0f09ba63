package sds

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/trust"
)

func TestOnlyALastingLackIsUndelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newCA(t, "cluster.local")
		renewed := func() View {
			return View{Identities: []*trust.Identity{ca.identity("/ns/foo/sa/web")}, Bundles: []*trust.Bundle{ca.bundle()}}
		}
		box := newBox(new(renewed()))
		dir := t.TempDir()
		table := openTable(t, dir)
		a := startInBubble(t, withTable(box, table))
		open := func(name string) *sotw { // without a deadline
			stream, err := secretv3.NewSecretDiscoveryServiceClient(a.conn).StreamSecrets(t.Context())
			must(t, err)
			c := &sotw{t: t, stream: stream, names: []string{name}}
			c.send(&discoveryv3.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: c.names})
			return c
		}
		after := func(d time.Duration, when, kind string) {
			t.Helper()
			synctest.Wait()
			a.server.Streams.Undelivered()
			time.Sleep(d)
			got := ""
			for _, p := range a.server.Streams.Undelivered() {
				got += p.GetFailure()
			}
			want(t, when, got, kind)
		}
		open("ROOTCA").next()
		open("default").next() // never acknowledges
		c := open("default")
		c.next()
		c.ack()
		after(time.Minute, "idle", "")
		box.set(renewed())
		c.next()
		after(20*time.Second, "slow", "")
		after(20*time.Second, "hanging", syncwire.Undelivered)
		c.ack()
		after(0, "caught up", "")

		defer durable.Inject(dir, func(durable.Step, func(int) error) error { return syscall.EROFS })()
		next := renewed()
		box.set(next)
		after(time.Minute, "without a disk or a server", syncwire.Undelivered)
		newcomer := open("default")
		after(time.Minute, "without a first SVID", syncwire.Unserved)
		_, number := table.Unrecorded()
		table.Journaled(number)
		wantIdentity(t, newcomer.next()["default"], next.Identities[0])
		wantIdentity(t, c.next()["default"], next.Identities[0])
		c.ack()
		after(time.Minute, "journaled", "")
	})
}
