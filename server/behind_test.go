package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/test/synchandler"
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
			if x, j := atB(); x == nil || j == nil || b.readiness.ready() == nil {
				return fmt.Errorf("X.509: %v, JWT: %v, readiness: %v", x, j, b.readiness.ready())
			}
			return nil
		}
		route.Set(f)
		time.Sleep(time.Minute)
		version, _, mac := b.state.authority.AgentMarks.Current()
		b.distributor.Agents().ObserveHighWaterMark(t.Context(), &chanceryv1.DocumentMark{Version: version + 100, Mac: mac},
			func() bool { return true })
		time.Sleep(time.Minute)
		m.Check(bIssues()) // neither the outage nor a forged mark stops it

		must(a.state.authority.Revoker.Revoke(t.Context(), document.Revocation{
			Predicate: document.Predicate{SPIFFEID: "spiffe://cluster.local/ns/foo/sa/db"}, Time: time.Now(), Actor: "test",
		}))
		time.Sleep(time.Minute)
		if p := a.distributor.Monitor.Problems(); len(p) != 1 || p[0].Subject != "replica ca-1" {
			t.Errorf("the status reports %v", p)
		}
		// A client that has synced with the first replica renews at the second.
		roaming := onlyB
		roaming.Servers = []string{m.Server()}
		c := client.New(roaming)
		synced := make(chan struct{})
		m.Publish(first)
		stop := m.Background(func(ctx context.Context) error {
			return c.Sync(ctx, firstUpdate{arrived: sync.OnceFunc(func() { close(synced) })})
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
		m.Throughout(time.Now().Add(10*time.Minute), bRefuses, a.readiness.ready, m.podsWork, m.issues, m.signsJWTs)
		route.Set(world.Working)
		m.recovers(3 * time.Minute)
		m.Check(bIssues())
		if p := a.distributor.Monitor.Problems(); len(p) > 0 {
			t.Errorf("after the outage the status reports %v", p)
		}
	})
}

// behind checks the severity of the finding replica.behind at a replica. It is empty for none.
func (m *simulatedCA) behind(at int, want health.Severity) func() error {
	return func() error {
		return m.on(at, func() error {
			all := health.Judge(must(status.StateOf(must(m.servers[at].report.Status("test")))))
			all = slices.DeleteFunc(all, func(f health.Finding) bool { return f.ID != "replica.behind" })
			if len(all) != min(1, len(want)) || (want != "" && all[0].Severity != want) {
				return fmt.Errorf("the findings are %v, want %q", all, want)
			}
			return nil
		})
	}
}

func (m *simulatedCA) revokeAnotherID(at int) {
	id := fmt.Sprint("spiffe://cluster.local/ns/foo/sa/db", time.Now().Unix())
	must(m.servers[at].state.authority.Revoker.Revoke(m.T.Context(), document.Revocation{
		Predicate: document.Predicate{SPIFFEID: id}, Time: time.Now(), Actor: "test",
	}))
}

// The follower loses its keys, so it keeps its heartbeat but acknowledges no version with a new issuer.
func TestAReplicaIsJudgedByWhatItServes(t *testing.T) {
	t.Parallel()
	for name, fallBehind := range map[string]func(m *simulatedCA, leader int){
		"while the document changes": func(m *simulatedCA, leader int) {
			m.Check(m.rotateAt(leader, rotationOf(document.KindIssuer)))
			for i := range 12 {
				m.Check(m.changeAt(leader, controller.Change{What: []string{"pause", "resume"}[i%2]}))
				time.Sleep(28 * time.Second)
				want := health.Warning
				if i < 4 {
					want = ""
				}
				m.Check(m.behind(leader, want)())
			}
			m.revokeAnotherID(leader)
			m.Check(m.behind(leader, health.Critical)())
		},
		"a revocation": func(m *simulatedCA, leader int) {
			m.Check(m.rotateAt(leader, rotationOf(document.KindIssuer)))
			m.Within(time.Minute, m.inPhase(document.PhaseDistribute))
			m.revokeAnotherID(leader)
			m.Within(100*time.Second, m.behind(leader, health.Critical))
		},
		"a taint": func(m *simulatedCA, leader int) {
			m.Check(m.rotateAt(leader, planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}))
			m.Within(100*time.Second, m.behind(leader, health.Critical))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				m := newOutageCA(w, 2)
				m.start()
				leader := m.leaders()[0]
				m.Replicas[1-leader].Keys.Set(world.Refusing)
				fallBehind(m, leader)
				m.Replicas[1-leader].Keys.Set(world.Working)
				m.Within(3*time.Minute, m.behind(leader, ""))
			})
		})
	}
}

func TestARestartingReplicaIsNotBehind(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 2)
		m.start()
		for _, end := range []func(){m.Replicas[1].Stop, m.Replicas[1].Kill} {
			end()
			m.revokeAnotherID(0)
			m.Throughout(time.Now().Add(110*time.Second), m.behind(0, ""))
			m.startReplica(1)
			for range 6 {
				m.revokeAnotherID(0)
				m.Throughout(time.Now().Add(30*time.Second), m.behind(0, ""))
			}
		}
	})
}

// firstUpdate is a client.Handler that only waits for a stream's first update.
type firstUpdate struct {
	synchandler.Idle
	arrived func()
}

func (h firstUpdate) Connected() { h.arrived() }
