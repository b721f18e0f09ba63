package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// These tests check what the docs promise for an outage: until when service continues, what happens then, and that
// everything recovers unaided. An hour of a replica costs about a second, so most of them run only in the full suite.

// eachFault runs a test against a dependency that refuses and, in the full suite, one that hangs.
func eachFault(t *testing.T, test func(*testing.T, *world.World, world.Fault)) {
	t.Parallel()
	for _, f := range []world.Fault{world.Refusing, world.Hanging} {
		t.Run(f.String(), func(t *testing.T) {
			if f == world.Hanging {
				onlyInFullSuite(t)
			}
			inWorld(t, func(t *testing.T, w *world.World) { test(t, w, f) })
		})
	}
}

// newOutageCA creates a CA whose keys are in a KMS. Nothing runs yet.
func newOutageCA(w *world.World, replicas int, config ...string) *simulatedCA {
	m := newCA(w, "ca", replicas, append(config, "jwt: {}")...)
	m.createFrom(w.NewSource("key-store", "kms"))
	return m
}

// start starts the replicas and a pod, and lets them settle.
func (m *simulatedCA) start() {
	m.T.Helper()
	m.startReplicas()
	m.startPod("web")
	m.Within(time.Minute, m.podsWork, m.podsHaveCRLs)
	time.Sleep(time.Minute)
}

// moveReplicas starts the replicas at new addresses.
func (m *simulatedCA) moveReplicas() {
	for i, r := range m.Replicas {
		r.Move()
		m.startReplica(i)
	}
}

func (m *simulatedCA) svidExpiry() time.Time { return m.svid().Leaf().NotAfter }

// recovers checks that everything works again within a time, and keeps working past the leases and heartbeats.
func (m *simulatedCA) recovers(limit time.Duration) {
	m.T.Helper()
	all := []func() error{m.ready, m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs}
	m.Within(limit, all...)
	m.Throughout(time.Now().Add(5*time.Minute), all...)
}

// shortIssuer is the shortest issuer lifetime that the default SVID lifetime allows.
const shortIssuer = 2 * time.Hour

// beforeRenewal starts a CA whose issuer is five minutes from its renewal: the worst time for an outage.
func beforeRenewal(w *world.World, replicas int, lifetime time.Duration) *simulatedCA {
	var config []string
	if lifetime != ca.DefaultIssuerTTL {
		config = append(config, fmt.Sprintf("lifetimes: {issuer: %s}", lifetime))
	}
	m := newOutageCA(w, replicas, config...)
	time.Sleep(lifetime/2 - 7*time.Minute)
	m.start()
	return m
}

// An outage can last only as long as the issuer, which must therefore be replaced promptly at half of its lifetime.
func TestOutageFindsHalfOfTheIssuerLifetimeLeft(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := beforeRenewal(w, 2, ca.DefaultIssuerTTL)
		m.Throughout(time.Now().Add(20*time.Minute), m.podsWork, func() error {
			if left := time.Until(m.issuerExpiry()); left < 84*time.Hour-10*time.Minute {
				return fmt.Errorf("the issuer has only %s left", left)
			}
			return nil
		})
	})
}

func TestOutageOfTheStore(t *testing.T) {
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		beforeRenewal(w, 2, shortIssuer+20*time.Minute).loseStore(f)
	})
}

// With the default lifetimes, the outage also outlasts the server's certificate and the renewal of CRLs and JWT keys.
func TestOutageOfTheStoreForDays(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := beforeRenewal(w, 1, ca.DefaultIssuerTTL)
		if left := time.Until(m.issuerExpiry()); left < 84*time.Hour {
			t.Fatalf("the issuer has only %s left", left)
		}
		m.loseStore(world.Refusing)
	})
}

// loseStore takes the store away until after the issuer has expired.
func (m *simulatedCA) loseStore(f world.Fault) {
	end := m.issuerExpiry()
	m.Database.Set(f)
	m.Throughout(time.Now().Add(5*time.Minute), m.ready, m.issues)
	leaf, err := m.issue(ca.DefaultMaxTTL)
	m.Check(err)
	if left := time.Until(leaf.NotAfter); left > ca.DefaultTTL || left < ca.DefaultTTL-time.Minute {
		m.T.Errorf("a certificate lasts %s; other replicas count on the default lifetime", left)
	}
	m.Throughout(end.Add(-2*time.Minute), m.ready, m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs)
	time.Sleep(time.Until(end) + time.Second)
	m.Throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
	m.Database.Set(world.Working)
	m.recovers(3 * time.Minute)
}

// The routine rotation of the issuer must not shorten the promise, whichever phase the outage interrupts.
func TestOutageOfTheStoreDuringAnIssuerRotation(t *testing.T) {
	onlyInFullSuite(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 1)
		m.start()
		m.Check(m.rotateAt(0, rotationOf(document.KindIssuer)))
		for phase := m.phase(); phase != ""; {
			t.Log("outage in phase", phase)
			m.Database.Set(world.Refusing)
			m.Throughout(time.Now().Add(70*time.Minute), m.ready, m.podsWork, m.issues)
			m.Database.Set(world.Working)
			for end, was := time.Now().Add(2*time.Hour), phase; phase == was; phase = m.phase() {
				select {
				case <-m.servers[0].state.authority.NextDocument():
				case <-time.After(time.Until(end)):
					t.Fatalf("the rotation stays in phase %s", phase)
				}
			}
		}
	})
}

// Other replicas might finish the rotation, so a server that is cut off stops before its root can be removed.
func TestOutageOfTheStoreDuringARootRotation(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := newOutageCA(w, 2)
		m.start()
		m.Check(m.issues()) // this client never gets the new root, so the rotation waits for it
		time.Sleep(10 * time.Second)
		m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		time.Sleep(10 * time.Second)
		if phase := m.phase(); phase != document.PhaseDistribute {
			t.Fatalf("the rotation is in phase %q", phase)
		}
		m.Database.Set(f)
		began := time.Now()
		m.Throughout(began.Add(29*time.Minute), m.ready, m.podsWork, m.issues)
		time.Sleep(time.Until(began.Add(time.Hour)))
		m.Throughout(began.Add(70*time.Minute), m.unready, m.issuesNothing)
		m.Database.Set(world.Working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfTheKMS(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := beforeRenewal(w, 2, shortIssuer)
		end := m.issuerExpiry()
		m.Source.Set(f)
		m.Within(95*time.Second, m.unready)
		m.Throughout(m.svidExpiry(), m.unready, m.podsWork, m.podsHaveCRLs, m.signsJWTs)
		m.Throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
		m.Source.Set(world.Working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfTheKMSForOneReplica(t *testing.T) {
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := newOutageCA(w, 2)
		m.start()
		m.Replicas[0].Keys.Set(f)
		m.Throughout(time.Now().Add(41*time.Minute), m.servers[1].readiness.ready, m.podsWork, m.podsHaveCRLs, m.issues)
		m.Replicas[0].Keys.Set(world.Working)
		m.Within(30*time.Second, m.ready)
	})
}

func TestOutageOfTheParent(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		const lifetime = shortIssuer
		m := newCA(w, "ca", 2, "jwt: {}")
		parent := w.NewSource("parent-without-root", "parent")
		parent.Lifetime = lifetime
		m.createFrom(parent)
		m.startReplicas()
		m.stopReplicas()
		time.Sleep(lifetime*4/10 - 5*time.Minute) // until shortly before the earliest renewal
		m.start()
		end := m.issuerExpiry()
		parent.Set(f)
		m.Throughout(end.Add(-2*time.Minute), m.ready, m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs)
		time.Sleep(time.Until(end) + time.Second)
		m.Throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
		parent.Set(world.Working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfAllServers(t *testing.T) {
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := beforeRenewal(w, 2, shortIssuer)
		end := m.issuerExpiry()
		if m.Network.Set(f); f == world.Refusing {
			m.stopReplicas()
		}
		m.Throughout(m.svidExpiry().Add(-2*time.Minute), m.podsWork, m.podsHaveCRLs)
		time.Sleep(time.Until(end) + 10*time.Minute)
		if m.podsWork() == nil {
			t.Fatal("the SVID outlasted its issuer")
		}
		if m.Network.Set(world.Working); f == world.Refusing {
			m.moveReplicas()
		}
		m.recovers(20 * time.Second)
	})
}

// Workloads ride out an outage with what is left of their certificates.
func TestOutageFindsTwentyMinutesOfTheSVIDLeft(t *testing.T) {
	onlyInFullSuite(t)
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 1)
		m.start()
		for range 2 * 60 {
			if left := time.Until(m.svidExpiry()); left < 20*time.Minute {
				t.Fatalf("the SVID has only %s left", left)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestOutageOfDNS(t *testing.T) {
	eachFault(t, func(t *testing.T, w *world.World, f world.Fault) {
		m := newOutageCA(w, 1)
		m.startReplica(0)

		t.Log("an agent that starts during the outage waits for its end")
		m.DNS.Set(f)
		m.startPod("web")
		time.Sleep(3 * time.Minute)
		if m.podsWork() == nil {
			t.Fatal("the agent got an SVID without DNS")
		}
		m.DNS.Set(world.Working)
		m.Within(20*time.Second, m.podsWork, m.podsHaveCRLs)

		t.Log("a running agent uses the last addresses, also for new connections")
		m.DNS.Set(f)
		m.startReplica(0)
		m.Throughout(m.svidExpiry().Add(time.Minute), m.podsWork, m.podsHaveCRLs)

		t.Log("it finds servers that have moved once DNS is back")
		m.moveReplicas()
		time.Sleep(time.Until(m.svidExpiry()) + time.Minute)
		if m.podsWork() == nil {
			t.Fatal("the agent found the servers without DNS")
		}
		m.DNS.Set(world.Working)
		m.Within(20*time.Second, m.podsWork, m.podsHaveCRLs)
	})
}

func TestOutageOfOneNameServer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 1)
		m.DNS.Set(world.Slow)
		m.start()
		m.Throughout(m.svidExpiry().Add(time.Minute), m.podsWork, m.podsHaveCRLs)
	})
}
