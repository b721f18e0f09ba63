package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent/parenttest"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/test/process"
)

// These tests check what the docs promise for an outage: until when service continues, what happens then, and that
// everything recovers unaided. An hour of a replica costs about a second, so most of them run only in the full suite.

func onlyInFullSuite(t *testing.T) {
	if !process.Full() {
		t.Skip("set CHANCERY_FULL=1")
	}
}

// eachFault runs a test against a dependency that refuses and, in the full suite, one that hangs.
func eachFault(t *testing.T, test func(*testing.T, fault)) {
	t.Parallel()
	for _, f := range []fault{refusing, hanging} {
		t.Run(f.String(), func(t *testing.T) {
			if f == hanging {
				onlyInFullSuite(t)
			}
			inBubble(t, func(t *testing.T) { test(t, f) })
		})
	}
}

// shortIssuer is the shortest issuer lifetime that the default SVID lifetime allows.
const shortIssuer = 2 * time.Hour

// beforeRenewal starts a mesh whose issuer is five minutes from its renewal: the worst time for an outage.
func beforeRenewal(t *testing.T, replicas int, lifetime time.Duration) *outageMesh {
	config := ""
	if lifetime != ca.DefaultIssuerTTL {
		config = fmt.Sprintf("lifetimes: {issuer: %s}\n", lifetime)
	}
	m := newOutageMesh(t, replicas, config, nil)
	time.Sleep(lifetime/2 - 7*time.Minute)
	m.start()
	return m
}

// An outage can last only as long as the issuer, which must therefore be replaced promptly at half of its lifetime.
func TestOutageFindsHalfOfTheIssuerLifetimeLeft(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := beforeRenewal(t, 2, ca.DefaultIssuerTTL)
		m.throughout(time.Now().Add(20*time.Minute), m.agentWorks, func() error {
			if left := time.Until(m.issuerExpiry()); left < 84*time.Hour-10*time.Minute {
				return fmt.Errorf("the issuer has only %s left", left)
			}
			return nil
		})
	})
}

func TestOutageOfTheStore(t *testing.T) {
	eachFault(t, func(t *testing.T, f fault) { beforeRenewal(t, 2, shortIssuer+20*time.Minute).loseStore(f) })
}

// With the default lifetimes, the outage also outlasts the server's certificate and the renewal of CRLs and JWT keys.
func TestOutageOfTheStoreForDays(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		m := beforeRenewal(t, 1, ca.DefaultIssuerTTL)
		if left := time.Until(m.issuerExpiry()); left < 84*time.Hour {
			t.Fatalf("the issuer has only %s left", left)
		}
		m.loseStore(refusing)
	})
}

// loseStore takes the store away until after the issuer has expired.
func (m *outageMesh) loseStore(f fault) {
	end := m.issuerExpiry()
	m.store.set(f)
	m.throughout(time.Now().Add(5*time.Minute), m.ready, m.issues)
	leaf, err := m.issue(ca.DefaultMaxTTL)
	m.check(err)
	if left := time.Until(leaf.NotAfter); left > ca.DefaultTTL || left < ca.DefaultTTL-time.Minute {
		m.t.Errorf("a certificate lasts %s; other replicas count on the default lifetime", left)
	}
	m.throughout(end.Add(-2*time.Minute), m.ready, m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs)
	time.Sleep(time.Until(end) + time.Second)
	m.throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
	m.store.set(working)
	m.recovers(3 * time.Minute)
}

// The routine rotation of the issuer must not shorten the promise, whichever phase the outage interrupts.
func TestOutageOfTheStoreDuringAnIssuerRotation(t *testing.T) {
	onlyInFullSuite(t)
	inBubble(t, func(t *testing.T) {
		m := newOutageMesh(t, 1, "", nil)
		m.start()
		m.check(m.servers[0].rotation.Start(t.Context(), "admin", rotationOf(document.KindIssuer)))
		for phase := m.phase(); phase != ""; {
			t.Log("outage in phase", phase)
			m.store.set(refusing)
			m.throughout(time.Now().Add(70*time.Minute), m.ready, m.agentWorks, m.issues)
			m.store.set(working)
			for end, was := time.Now().Add(2*time.Hour), phase; phase == was; phase = m.phase() {
				select {
				case <-m.servers[0].authority.NextDocument():
				case <-time.After(time.Until(end)):
					t.Fatalf("the rotation stays in phase %s", phase)
				}
			}
		}
	})
}

func rotationOf(kind document.AuthorityKind) staged.Asked {
	return staged.Asked{Kind: kind, Reason: document.ReasonAsked}
}

// phase returns the phase of the current rotation, or nothing.
func (m *outageMesh) phase() string {
	s := m.servers[0]
	if r := s.authority.Document().Of(s.settings.domain).Rotation; r != nil {
		return string(r.Phase)
	}
	return ""
}

// Other replicas might finish the rotation, so a server that is cut off stops before its root can be removed.
func TestOutageOfTheStoreDuringARootRotation(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, f fault) {
		m := newOutageMesh(t, 2, "", nil)
		m.start()
		m.check(m.issues()) // this client never gets the new root, so the rotation waits for it
		time.Sleep(10 * time.Second)
		m.check(m.servers[0].rotation.Start(t.Context(), "admin", rotationOf(document.KindRoot)))
		time.Sleep(10 * time.Second)
		if phase := m.phase(); phase != string(document.PhaseDistribute) {
			t.Fatalf("the rotation is in phase %q", phase)
		}
		m.store.set(f)
		began := time.Now()
		m.throughout(began.Add(29*time.Minute), m.ready, m.agentWorks, m.issues)
		time.Sleep(time.Until(began.Add(time.Hour)))
		m.throughout(began.Add(70*time.Minute), m.unready, m.issuesNothing)
		m.store.set(working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfTheKMS(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, f fault) {
		m := beforeRenewal(t, 2, shortIssuer)
		end := m.issuerExpiry()
		set := func(f fault) { m.kms[0].set(f); m.kms[1].set(f) }
		set(f)
		m.within(95*time.Second, m.unready)
		m.throughout(m.svidExpiry(), m.unready, m.agentWorks, m.agentHasCRLs, m.signsJWTs)
		m.throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
		set(working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfTheKMSForOneReplica(t *testing.T) {
	eachFault(t, func(t *testing.T, f fault) {
		m := newOutageMesh(t, 2, "", nil)
		m.start()
		m.kms[0].set(f)
		m.throughout(time.Now().Add(41*time.Minute), m.servers[1].ready, m.agentWorks, m.agentHasCRLs, m.issues)
		m.kms[0].set(working)
		m.within(30*time.Second, m.ready)
	})
}

func TestOutageOfTheParent(t *testing.T) {
	onlyInFullSuite(t)
	eachFault(t, func(t *testing.T, f fault) {
		const lifetime = shortIssuer
		parent := &faultyParent{root: parenttest.NewCA(t, "root", nil, nil), lifetime: lifetime}
		m := newOutageMesh(t, 2, fmt.Sprintf("parent: {lifetime: %s, files: {tls: unused}}\n", lifetime), parent)
		m.startServers(1)
		m.within(time.Minute, m.ready)
		m.stopServers()
		time.Sleep(lifetime*4/10 - 5*time.Minute) // until shortly before the earliest renewal
		m.start()
		end := m.issuerExpiry()
		parent.set(f)
		m.throughout(end.Add(-2*time.Minute), m.ready, m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs)
		time.Sleep(time.Until(end) + time.Second)
		m.throughout(end.Add(10*time.Minute), m.unready, m.issuesNothing)
		parent.set(working)
		m.recovers(3 * time.Minute)
	})
}

func TestOutageOfAllServers(t *testing.T) {
	eachFault(t, func(t *testing.T, f fault) {
		m := beforeRenewal(t, 2, shortIssuer)
		end := m.issuerExpiry()
		if m.network.set(f); f == refusing {
			m.stopServers()
		}
		m.throughout(m.svidExpiry().Add(-2*time.Minute), m.agentWorks, m.agentHasCRLs)
		time.Sleep(time.Until(end) + 10*time.Minute)
		if m.agentWorks() == nil {
			t.Fatal("the SVID outlasted its issuer")
		}
		if m.network.set(working); f == refusing {
			m.startServers(2)
		}
		m.recovers(20 * time.Second)
	})
}

// Workloads ride out an outage with what is left of their certificates.
func TestOutageFindsTwentyMinutesOfTheSVIDLeft(t *testing.T) {
	onlyInFullSuite(t)
	inBubble(t, func(t *testing.T) {
		m := newOutageMesh(t, 1, "", nil)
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
	eachFault(t, func(t *testing.T, f fault) {
		m := newOutageMesh(t, 1, "", nil)
		m.startServers(1)

		t.Log("an agent that starts during the outage waits for its end")
		m.dns.set(f)
		m.startAgent()
		time.Sleep(3 * time.Minute)
		if m.agentWorks() == nil {
			t.Fatal("the agent got an SVID without DNS")
		}
		m.dns.set(working)
		m.within(20*time.Second, m.agentWorks, m.agentHasCRLs)

		t.Log("a running agent uses the last addresses, also for new connections")
		m.dns.set(f)
		m.stopServers()
		m.startServers(1)
		m.throughout(m.svidExpiry().Add(time.Minute), m.agentWorks, m.agentHasCRLs)

		t.Log("it finds servers that have moved once DNS is back")
		m.stopServers()
		m.startServers(2)
		time.Sleep(time.Until(m.svidExpiry()) + time.Minute)
		if m.agentWorks() == nil {
			t.Fatal("the agent found the servers without DNS")
		}
		m.dns.set(working)
		m.within(20*time.Second, m.agentWorks, m.agentHasCRLs)
	})
}

func TestOutageOfOneNameServer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := newOutageMesh(t, 1, "", nil)
		m.dns.set(slow)
		m.start()
		m.throughout(m.svidExpiry().Add(time.Minute), m.agentWorks, m.agentHasCRLs)
	})
}
