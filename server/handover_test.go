package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// handoverTime is how long a revocation may take to reach the agents of a replica that cannot publish it.
const handoverTime = 25 * time.Second

// A cause keeps a replica from publishing until it is repaired.
type cause func(*world.Replica) (repair func())

func switching(of func(*world.Replica) *world.Switch, f world.Fault) cause {
	return func(r *world.Replica) func() {
		of(r).Set(f)
		return func() { of(r).Set(world.Working) }
	}
}

func storeOf(r *world.Replica) *world.Switch { return &r.Store }
func keysOf(r *world.Replica) *world.Switch  { return &r.Keys }

var causes = map[string]cause{
	"full disk": func(r *world.Replica) func() {
		return durable.Inject(r.Dir, func(s durable.Step, do func(int) error) error {
			if s.Kind == durable.Write {
				return &fs.PathError{Op: "write", Path: s.Path, Err: syscall.ENOSPC}
			}
			return do(-1)
		})
	},
	"refusing key store": switching(keysOf, world.Refusing),
	"hanging key store":  switching(keysOf, world.Hanging), // Refresh hangs with it
	"refusing store":     switching(storeOf, world.Refusing),
	"hanging store":      switching(storeOf, world.Hanging),
}

// eachCause runs a test for each cause. If some are named, it runs the others only in the full suite.
func eachCause(t *testing.T, causes map[string]cause, test func(*testing.T, *simulatedCA, cause), always ...string) {
	t.Parallel()
	for name, c := range causes {
		t.Run(name, func(t *testing.T) {
			if len(always) > 0 && !slices.Contains(always, name) {
				onlyInFullSuite(t)
			}
			inWorld(t, func(t *testing.T, w *world.World) { test(t, newHandoverCA(w), c) })
		})
	}
}

// newHandoverCA starts three replicas. Each has one agent that knows their DNS name, and one that knows only the load
// balancer.
func newHandoverCA(w *world.World) *simulatedCA {
	m := newOutageCA(w, 3, "issuanceLog: log")
	m.startReplicas()
	for _, r := range m.Replicas {
		m.Publish(r)
		m.startPodAt("")
		m.startPodAt(m.Balanced(""))
	}
	m.Publish()
	time.Sleep(15 * time.Second) // each reads the others' status records
	return m
}

func (m *simulatedCA) startPodAt(server string) {
	pod := m.NewPod(fmt.Sprint("pod-", len(m.pods)), "foo/web")
	pod.Server = server
	pod.Start()
	m.pods = append(m.pods, pod)
	m.Within(time.Minute, m.podsWork, m.podsHaveCRLs)
}

// impair applies a cause to some replicas.
func (m *simulatedCA) impair(c cause, replicas ...*world.Replica) (repair func()) {
	var repairs []func()
	for _, r := range replicas {
		repairs = append(repairs, c(r))
	}
	repair = sync.OnceFunc(func() {
		for _, f := range repairs {
			f()
		}
	})
	m.T.Cleanup(repair)
	return repair
}

// streams returns the replica of each Sync stream, by the stream's remote address, which no later stream has.
func (m *simulatedCA) streams() map[string]int {
	all := map[string]int{}
	for i, s := range m.servers {
		for _, a := range s.distributor.Agents().Agents() {
			all[a.Remote] = i
		}
	}
	return all
}

// streamsStay holds while the current streams of some replicas, or of all, are open.
func (m *simulatedCA) streamsStay(replicas ...int) func() error {
	before := m.streams()
	maps.DeleteFunc(before, func(_ string, i int) bool { return len(replicas) > 0 && !slices.Contains(replicas, i) })
	if len(before) == 0 {
		m.T.Fatal("there are no streams")
	}
	return func() error {
		now := m.streams()
		for remote, i := range before {
			if _, open := now[remote]; !open {
				return fmt.Errorf("replica %d has closed the stream of %s", i, remote)
			}
		}
		return nil
	}
}

// hasAgents holds if a replica has a number of streams.
func (m *simulatedCA) hasAgents(i, want int) func() error {
	return func() error {
		if n, _ := m.servers[i].distributor.Agents().Counts(); n != want {
			return fmt.Errorf("replica %d has %d agents; want %d", i, n, want)
		}
		return nil
	}
}

func (m *simulatedCA) noneBehind() error {
	for i, s := range m.servers {
		if s.distributor.Agents().Standing().Behind() {
			return fmt.Errorf("replica %d turns agents away", i)
		}
	}
	return nil
}

// victim returns a certificate for revokeAt.
func (m *simulatedCA) victim(account string) *x509.Certificate {
	chain, err := m.issueTo(account)
	m.Check(err)
	return chain[0]
}

// tryRevokeAt stores the revocation of a certificate's serial through a replica.
func (m *simulatedCA) tryRevokeAt(i int, leaf *x509.Certificate) error {
	return m.on(i, func() error {
		_, err := m.servers[i].state.authority.Revoker.Revoke(m.T.Context(), document.Revocation{
			Predicate: document.Predicate{Serial: fmt.Sprintf("%x", leaf.SerialNumber.Bytes())}, Time: time.Now(),
			Until: &leaf.NotAfter, Actor: "test",
		})
		return err
	})
}

func TestAReplicaThatCannotPublishHandsOver(t *testing.T) {
	eachCause(t, causes, func(t *testing.T, m *simulatedCA, c cause) {
		first, second := m.victim("db"), m.victim("cache")
		othersStay := m.streamsStay(1, 2)
		repair := m.impair(c, m.Replicas[0])
		m.Check(m.tryRevokeAt(1, first))
		m.Within(handoverTime, m.revokes(first), m.hasAgents(0, 0))
		m.Check(errIf(m.readyAt(0)() == nil, "the replica is ready, so a load balancer would use it"))
		allStay := m.streamsStay()
		m.Check(m.tryRevokeAt(2, second))
		m.Within(5*time.Second, m.revokes(second))
		m.Throughout(time.Now().Add(time.Minute), othersStay, allStay, m.podsWork, m.issues, m.readyAt(1), m.readyAt(2))

		repair()
		m.Within(time.Minute, m.noneBehind, m.ready, allStay)
		m.Publish(m.Replicas[0])
		m.startPodAt("")
		m.Within(time.Second, m.hasAgents(0, 1), m.revokes(second))
	})
}

func errIf(wrong bool, text string) error {
	if wrong {
		return errors.New(text)
	}
	return nil
}

// One replica may store the revocation before the outage stops them all.
func TestNoReplicaHandsOverInAnOutageOfAll(t *testing.T) {
	eachCause(t, causes, func(t *testing.T, m *simulatedCA, c cause) {
		leaf := m.victim("db")
		stop := m.Always(m.noneBehind)
		stay := m.streamsStay()
		repair := m.impair(c, m.Replicas...)
		stored := m.tryRevokeAt(1, leaf) == nil
		m.Throughout(time.Now().Add(2*time.Minute), stay, m.podsWork)
		stop()
		repair()
		if !stored {
			m.Within(time.Minute, func() error { return m.tryRevokeAt(1, leaf) })
		}
		m.Within(time.Minute, m.revokes(leaf), m.noneBehind)
	}, "hanging store", "hanging key store")
}

func TestABrieflySlowReplicaKeepsItsAgents(t *testing.T) {
	brief := maps.Clone(causes)
	delete(brief, "hanging store") // a call that hangs outlasts a brief fault
	delete(brief, "hanging key store")
	brief["slow store"] = switching(storeOf, world.Slow)
	brief["slow key store"] = switching(keysOf, world.Slow)
	eachCause(t, brief, func(t *testing.T, m *simulatedCA, c cause) {
		defer m.Always(m.noneBehind)()
		stay := m.streamsStay()
		for i := range 3 {
			leaf := m.victim(fmt.Sprint("db-", i))
			m.Within(time.Minute, m.ready)
			repair := m.impair(c, m.Replicas[0])
			m.Check(m.tryRevokeAt(1, leaf))
			time.Sleep(5 * time.Second)
			repair()
			m.Within(10*time.Second, m.revokes(leaf), stay)
		}
	}, "full disk", "slow store")
}

// Its streams stay open through changes that follow each other closely, and through the restart of another replica.
func TestAHealthyReplicaKeepsItsAgents(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newHandoverCA(w)
		defer m.Always(m.noneBehind)()
		stay := m.streamsStay(0, 1)
		for i := range 25 {
			m.Check(m.tryRevokeAt(i%3, m.victim(fmt.Sprint("db-", i))))
			time.Sleep(700 * time.Millisecond)
		}
		m.Check(m.rotateAt(0, rotationOf(document.KindIssuer)))
		m.startReplica(2)
		m.Throughout(time.Now().Add(2*time.Minute), stay, m.podsWork)
	})
}

// The status records suffice between replicas that cannot reach each other.
func TestHandoverWithoutCallsBetweenReplicas(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newHandoverCA(w)
		for _, r := range m.Replicas {
			r.Divert(m.CA, m.visitor)
		}
		leaf := m.victim("db")
		m.impair(causes["full disk"], m.Replicas[0])
		m.Check(m.tryRevokeAt(1, leaf))
		m.Within(handoverTime, m.revokes(leaf), m.hasAgents(0, 0))
		m.Check(m.servers[0].handover.Err()) // it does not know whether the others are ready
	})
}

// The replica never learns the new root, and the others no longer trust its certificate.
func TestHandoverWhenAStolenRootIsReplaced(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newHandoverCA(w)
		stolen := m.activeRoot()
		m.impair(causes["hanging store"], m.Replicas[2])
		q := rotationOf(document.KindRoot)
		q.Reason, q.Deadline = document.ReasonCompromised, 10*time.Second
		m.Check(m.rotateAt(0, q))
		m.Within(handoverTime, m.hasAgents(2, 0))
		m.Within(2*time.Minute, m.inPhase(""), func() error { return errIf(m.activeRoot() == stolen, "no new root") })
		m.Within(time.Minute, m.podsTrustOnly(m.activeRoot()))
		m.Throughout(time.Now().Add(2*time.Minute), m.hasAgents(2, 0), func() error {
			return errIf(m.on(2, m.servers[2].handover.Err) == nil, "the replica has stopped hearing from the others")
		})
	})
}

// An agent that reaches no other replica is served. It looks for one less and less often, and no longer once the others
// have stopped.
func TestAgentsWithoutABetterReplicaStay(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newHandoverCA(w)
		leaf := m.victim("db")
		m.Publish(m.Replicas[0])
		m.impair(causes["hanging store"], m.Replicas[0])
		m.Check(m.tryRevokeAt(1, leaf))
		opened := map[string]bool{}
		for end := time.Now().Add(110 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
			for remote, i := range m.streams() {
				if i == 0 {
					opened[remote] = true
				}
			}
		}
		if n := len(opened); n < 2*3 || n > 2*5 {
			t.Errorf("two agents have opened %d streams", n)
		}
		m.Check(errors.Join(m.hasAgents(0, 2)(), m.podsWork()))

		stay := m.streamsStay(0)
		m.Replicas[1].Kill()
		m.Replicas[2].Kill()
		m.Within(20*time.Second, m.noneBehind, m.servers[0].handover.Err)
		m.Throughout(time.Now().Add(2*time.Minute), stay)
	})
}

func TestOnlyAReplicaCanCauseAHandover(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		future := m.document().Version + 100
		tell := func(sealer *keys.Sealer) (lacks bool) {
			relay := *m.servers[0].relay
			relay.Sealer = sealer
			m.Check(m.on(0, func() (err error) {
				lacks, err = relay.Tell(t.Context(), m.Replicas[1].Name, future)
				return err
			}))
			return lacks
		}
		other := newCA(w, "other", 1)
		other.create()
		for range 15 {
			m.Check(errIf(tell(other.sealer), "a statement with another key counts"))
			time.Sleep(time.Second)
		}
		m.Check(m.noneBehind())
		m.Check(errIf(!tell(m.sealer), "a replica's statement does not count"))
	})
}
