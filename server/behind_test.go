package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// One replica loses the store and misses a revocation. It is named until it has caught up, and it stops issuing when
// an agent shows it a newer mark.
func TestCutOffReplicaStopsOnceItIsBehind(t *testing.T) {
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := newOutageCA(w, 2)
		first := m.Replicas[0]
		second := m.Replicas[1]
		m.Publish(first) // for the pod
		m.start()
		m.Publish()
		a := m.servers[0]
		b := m.servers[1]
		route := &second.Store
		// atB asks only the second replica, like a new pod that has no mark.
		onlyB := m.clientConfig()
		onlyB.Servers = []string{second.Server()}
		atB := func() (x509Err, jwtErr error) {
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()
			_, jwtErr = client.New(onlyB).SignJWT(ctx, &chanceryv1.SignJWTRequest{Audiences: []string{"db"}})
			_, _, x509Err = client.New(onlyB).Issue(ctx, must(ca.GenerateKey(ca.P256)))
			return x509Err, jwtErr
		}
		bIssues := func() error { return errors.Join(atB()) }
		bRefuses := func() error {
			if x, j := atB(); x == nil || j == nil || b.ready() == nil {
				return fmt.Errorf("X.509: %v, JWT: %v, readiness: %v", x, j, b.ready())
			}
			return nil
		}
		route.Set(f)
		time.Sleep(time.Minute)
		version, _, mac := b.authority.HighWaterMark()
		b.distributor.Agents().ObserveHighWaterMark(t.Context(), &chanceryv1.DocumentMark{Version: version + 100, Mac: mac},
			func() bool { return true })
		time.Sleep(time.Minute)
		m.Check(bIssues()) // neither the outage nor a forged mark stops it

		must(a.authority.Revoke(t.Context(), document.Revocation{
			Predicate: document.Predicate{SPIFFEID: "spiffe://cluster.local/ns/foo/sa/db"}, Time: time.Now(), Actor: "test",
		}))
		time.Sleep(time.Minute)
		if p := a.distributor.Problems(); len(p) != 1 || p[0].Subject != "replica ca-1" {
			t.Errorf("the status reports %v", p)
		}
		// A client that has synced with the first replica renews at the second.
		roaming := onlyB
		roaming.Servers = []string{m.Server()}
		c := client.New(roaming)
		synced := make(chan struct{})
		m.Publish(first)
		stop := m.Background(func(ctx context.Context) error {
			return c.Sync(ctx, client.SyncConfig{
				Apply: func(*trust.Bundle) error { return nil }, Connected: sync.OnceFunc(func() { close(synced) }),
				Served: func() ([]*trust.Identity, <-chan struct{}) { return nil, nil },
			})
		})
		<-synced
		time.Sleep(time.Second)
		stop()
		m.Publish(second)
		m.Check(bIssues())
		time.Sleep(time.Minute) // for the client to resolve the name again
		if _, _, err := c.Issue(t.Context(), must(ca.GenerateKey(ca.P256))); err == nil {
			t.Error("the call that brought the newer mark was served")
		}
		m.Publish()
		m.Throughout(time.Now().Add(10*time.Minute), bRefuses, a.ready, m.podsWork, m.issues, m.signsJWTs)
		route.Set(world.Working)
		m.recovers(3 * time.Minute)
		m.Check(bIssues())
		if p := a.distributor.Problems(); len(p) > 0 {
			t.Errorf("after the outage the status reports %v", p)
		}
	})
}
