package server

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent/parenttest"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/internal/machine/rows"
	"github.com/chancery-project/chancery/internal/server/stores"
	"github.com/chancery-project/chancery/sds/consumers"
)

// These tests set the wall clocks of whole servers and agents, each separately, in simulated time. The test's own
// goroutine always has the right time.

const (
	day  = 24 * time.Hour
	year = 365 * day
	// recovery is the time within which everything must work again after a correction.
	recovery = 3 * time.Minute
)

// eachJump runs a test for the quick jumps and, in the full suite, from minutes to beyond both ends of the root.
func eachJump(t *testing.T, quick []time.Duration, test func(*testing.T, time.Duration)) {
	t.Parallel()
	for _, size := range []time.Duration{5 * time.Minute, 2 * time.Hour, 4 * day, 8 * day, 2 * year, 20 * year} {
		for _, jump := range []time.Duration{size, -size} {
			t.Run(jump.String(), func(t *testing.T) {
				if !slices.Contains(quick, jump) {
					onlyInFullSuite(t)
				}
				inBubble(t, func(t *testing.T) { test(t, jump) })
			})
		}
	}
}

// clockMesh is an outageMesh in which each server, the agent and the store have a clock of their own.
type clockMesh struct {
	*outageMesh
	clocks                 []*clocktest.Clock
	agentClock, storeClock *clocktest.Clock // the store has none if it stands for SQLite
	apiClock               *clocktest.Clock // dates the agent's tokens
	stops                  []func()
	requests               atomic.Int64 // the agent's attempts to get an SVID
	roots                  []string
}

// storeWithClock stands for PostgreSQL or the API server.
type storeWithClock struct {
	*faultyStore
	clock *clocktest.Clock
}

func (s storeWithClock) Time(context.Context) (now time.Time, _ error) {
	s.clock.Do(func() { now = time.Now().Round(0) })
	return now, nil
}

// rotatesRoots would replace the root after a jump of two years.
const rotatesRoots = "rotation: {rootMaxAge: 8760h}\n"

// startClockMesh starts a CA whose root is a month old, so that some backward jumps stay within its validity.
func startClockMesh(t *testing.T, replicas int, witness bool, config string, parent *faultyParent) *clockMesh {
	m := &clockMesh{outageMesh: newOutageMesh(t, replicas, config, parent)}
	m.agentClock, m.apiClock = clocktest.New(t), clocktest.New(t)
	m.stops = make([]func(), replicas)
	if witness {
		m.storeClock = clocktest.New(t)
	}
	time.Sleep(30 * day)
	var addresses []netip.Addr
	for i := range replicas {
		m.clocks, addresses = append(m.clocks, clocktest.New(t)), append(addresses, clockAddress(i))
		m.startReplica(i)
		m.within(time.Minute, m.readyAt(i)) // so the first one leads
	}
	m.dns.addresses.Store(&addresses)
	m.agentClock.Do(func() {
		logger := m.logger("agent")
		table := must(consumers.Open(consumers.Config{File: filepath.Join(m.dir, "consumers"), Logger: logger}))
		t.Cleanup(func() { table.Close() })
		m.agent = agent.NewKeeper(agent.KeeperConfig{
			Client: m.clientConfig(), Logger: logger, Table: table, Observe: func(error) { m.requests.Add(1) },
		})
		m.background(m.agent.Run)
	})
	m.within(time.Minute, m.agentWorks, m.agentHasCRLs)
	time.Sleep(70 * time.Second)
	m.roots = m.ids(document.KindRoot)
	return m
}

func clockAddress(i int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(10 + i)}) }

func (m *clockMesh) clientConfig() client.Config {
	c := m.outageMesh.clientConfig()
	token := c.Token
	c.Token = func(ctx context.Context) (s string, err error) {
		m.apiClock.Do(func() { s, err = token(ctx) })
		return s, err
	}
	return c
}

func (m *clockMesh) startReplica(i int) {
	m.clocks[i].Do(func() {
		settings, logger := m.settings(i), m.logger(fmt.Sprint("ca-", i))
		if m.storeClock != nil {
			settings.stateStore = stores.Using(settings.stateStore, storeWithClock{&m.store, m.storeClock})
		}
		s, err := Open(m.t.Context(), settings, logger)
		m.check(err)
		if m.parent != nil {
			*s.parent = Renewer{renewer: renewal.New(renewal.Config{
				Name: "test", Parent: m.parent, Authority: s.authority, Domain: s.settings.domain,
				Asked: m.parent.lifetime, Logger: logger, Metrics: prometheus.NewRegistry(),
			})}
		}
		s.listener = m.network.listen(clockAddress(i).String() + ":8443")
		s.metrics, s.admin, m.servers[i] = bufconn.Listen(1), bufconn.Listen(1), s
		m.stops[i] = m.background(func(ctx context.Context) error {
			defer s.Close()
			return s.Run(ctx, nil)
		})
	})
}

func (m *clockMesh) restart(i int) {
	m.stops[i]()
	m.startReplica(i)
}

func (m *clockMesh) readyAt(i int) func() error {
	return func() (err error) {
		m.clocks[i].Do(func() { err = m.servers[i].ready() })
		return err
	}
}

func (m *clockMesh) leaders() (all []int) {
	for i, s := range m.servers {
		m.clocks[i].Do(func() {
			if s.authority.Drives() {
				all = append(all, i)
			}
		})
	}
	return all
}

func (m *clockMesh) state() *document.DomainState {
	return m.servers[0].authority.Document().Of(m.servers[0].settings.domain)
}

func (m *clockMesh) ids(kind document.AuthorityKind) (all []string) {
	for _, a := range m.state().Authorities {
		if a.Kind == kind {
			all = append(all, a.ID)
		}
	}
	return all
}

// findings returns what `status` reports about a replica, as ID and subject.
func (m *clockMesh) findings(i int) (all []string) {
	m.clocks[i].Do(func() {
		s := must(status.StateOf(must(m.servers[i].report.Status("test"))))
		for _, f := range checkup.Judge(s) {
			all = append(all, f.ID+": "+f.Subject)
		}
	})
	return all
}

// blames checks the findings of a replica about clocks and other replicas.
func (m *clockMesh) blames(i int, want ...string) {
	m.t.Helper()
	got := slices.DeleteFunc(m.findings(i), func(f string) bool {
		return !strings.HasPrefix(f, "clock.") && !strings.HasPrefix(f, "replica.")
	})
	if !slices.Equal(got, want) {
		m.t.Errorf("replica %d reports %q; want %q", i, got, want)
	}
}

// recoversUnaided checks that one replica leads, everything works, nothing is reported, and the root is the same.
func (m *clockMesh) recoversUnaided() {
	m.t.Helper()
	all := []func() error{m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs, func() error {
		if leaders := m.leaders(); len(leaders) != 1 {
			return fmt.Errorf("the leaders are %v", leaders)
		}
		return nil
	}}
	for i := range m.servers {
		all = append(all, m.readyAt(i), func() error {
			found := slices.DeleteFunc(m.findings(i), func(f string) bool {
				return strings.HasPrefix(f, "disk.") || strings.HasPrefix(f, "capacity.") // of the test's machine
			})
			if len(found) > 0 {
				return fmt.Errorf("replica %d reports %q", i, found)
			}
			return nil
		})
	}
	m.within(recovery, all...)
	m.throughout(time.Now().Add(2*time.Minute), all...)
	if roots := m.ids(document.KindRoot); !slices.Equal(roots, m.roots) {
		m.t.Errorf("the roots were %v and are %v", m.roots, roots)
	}
}

func TestOneWrongClockAmongReplicas(t *testing.T) {
	for _, c := range []struct {
		name            string
		replicas, wrong int
		quick           []time.Duration
	}{
		{"leader", 2, 0, []time.Duration{8 * day}},
		{"follower", 2, 1, []time.Duration{-2 * time.Hour}},
		{"leader of three", 3, 0, []time.Duration{-2 * time.Hour}},
		{"follower of three", 3, 2, []time.Duration{8 * day}},
	} {
		t.Run(c.name, func(t *testing.T) {
			eachJump(t, c.quick, func(t *testing.T, jump time.Duration) {
				outvote(startClockMesh(t, c.replicas, true, rotatesRoots, nil), c.wrong, jump)
			})
		})
	}
}

// outvote sets one replica's clock, and checks that the others go on without it until it is corrected.
func outvote(m *clockMesh, wrong int, jump time.Duration) {
	issuers, blamed := m.ids(document.KindIssuer), fmt.Sprint("clock.wrong: clock of replica ca-", wrong)
	m.clocks[wrong].Set(jump)
	holds := []func() error{func() error {
		if err := m.readyAt(wrong)(); err == nil || !strings.Contains(err.Error(), "clock is wrong") ||
			slices.Contains(m.leaders(), wrong) {
			return fmt.Errorf("the leaders are %v, and the readiness is %v", m.leaders(), err)
		}
		return nil
	}, m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs}
	for i := range m.servers {
		if i != wrong {
			holds = append(holds, m.readyAt(i))
		}
	}
	for range 2 {
		m.throughout(time.Now().Add(2*time.Minute), holds...)
		for i := range m.servers {
			m.blames(i, blamed)
		}
		m.restart(wrong) // it forgets that its clock has jumped
	}
	now, leaders := m.ids(document.KindIssuer), m.leaders()
	if !slices.Equal(now, issuers) || len(leaders) != 1 || leaders[0] == wrong {
		m.t.Errorf("the issuers were %v and are %v; the leaders are %v", issuers, now, leaders)
	}
	m.clocks[wrong].Set(0)
	m.recoversUnaided()
}

func TestWrongClockOfASingleServer(t *testing.T) {
	eachJump(t, []time.Duration{2 * year, -8 * day}, func(t *testing.T, jump time.Duration) {
		m := startClockMesh(t, 1, false, rotatesRoots, nil)
		peer := must(m.issue(0))
		m.clocks[0].Set(jump)
		m.throughout(time.Now().Add(4*time.Minute), m.agentWorks)
		if jump > 5*time.Minute {
			m.blames(0, "clock.jumped: clock of replica ca-0")
		}
		m.clocks[0].Set(0)
		m.recoversUnaided()
		id, _ := m.agent.Current()
		if err := id.Bundle.CRLs().Covers(peer, time.Now()); err != nil {
			t.Errorf("proxies reject a peer from before the jump: %v", err)
		}
	})
}

// Restarts lose the evidence of the monotonic clock. The wrong clock also outlasts every wait that follows a start.
func TestSingleServerStartsWithAWrongClock(t *testing.T) {
	eachJump(t, []time.Duration{8 * day}, func(t *testing.T, jump time.Duration) {
		m := startClockMesh(t, 1, false, rotatesRoots, nil)
		m.stops[0]()
		m.clocks[0].Set(jump)
		for range 2 {
			m.restart(0)
			time.Sleep(2 * time.Minute)
		}
		if jump == 2*year {
			time.Sleep(65 * time.Minute)
		}
		m.stops[0]()
		m.clocks[0].Set(0)
		m.startReplica(0)
		m.recoversUnaided()
	})
}

// A suspended machine wakes up with a clock that has jumped, and is right.
func TestSuspendedServerAndAgentRecover(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		m := startClockMesh(t, 1, false, "", nil)
		world := clocktest.New(t)
		for _, c := range []*clocktest.Clock{m.clocks[0], m.agentClock, m.apiClock, world} {
			c.Set(8 * day)
		}
		world.Do(func() { m.within(recovery, m.readyAt(0), m.agentWorks, m.agentHasCRLs, m.issues, m.signsJWTs) })
	})
}

// All clocks of one host are corrected together. Every certificate, CRL and JWT key is then dated in the future.
func TestWholeHostIsSetBack(t *testing.T) {
	eachJump(t, []time.Duration{2 * time.Hour}, func(t *testing.T, jump time.Duration) {
		m := startClockMesh(t, 2, true, rotatesRoots, nil)
		all := append([]*clocktest.Clock{m.agentClock, m.storeClock, m.apiClock}, m.clocks...)
		for _, offset := range []time.Duration{jump, 0} {
			time.Sleep(3 * time.Minute)
			for _, c := range all {
				c.Set(offset)
			}
		}
		m.recoversUnaided()
		if jump < 8*day {
			return
		}
		t.Log("no stored time delays a rotation")
		m.check(m.servers[0].rotation.Start(t.Context(), "admin", rotationOf(document.KindRoot)))
		m.within(3*time.Hour, func() error {
			if time.Sleep(time.Minute); m.phase() != "" {
				return errors.New("the rotation is in phase " + m.phase())
			}
			return nil
		})
	})
}

func TestWrongClockOfAnAgent(t *testing.T) {
	quick := []time.Duration{-2 * time.Hour}
	test := func(t *testing.T, jump time.Duration) {
		m := startClockMesh(t, 1, false, "", nil)
		before := m.requests.Load()
		m.agentClock.Set(jump)
		if jump == time.Hour-10*time.Second {
			m.agent.Renew(0)
		}
		time.Sleep(10 * time.Minute)
		if n := m.requests.Load() - before; n > 25 || n == 0 && jump != 5*time.Minute {
			t.Errorf("the agent requested %d SVIDs in ten minutes", n)
		}
		m.agentClock.Set(0)
		m.recoversUnaided()
	}
	t.Run("every new SVID seems about to expire", func(t *testing.T) {
		inBubble(t, func(t *testing.T) { test(t, time.Hour-10*time.Second) })
	})
	eachJump(t, quick, test)
}

func TestClocksWithoutAMajority(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		m := startClockMesh(t, 2, false, rotatesRoots, nil)
		issuers := m.ids(document.KindIssuer)
		m.clocks[0].Set(8 * day)
		time.Sleep(30 * time.Second)
		m.throughout(time.Now().Add(3*time.Minute), m.readyAt(1), m.agentWorks, m.agentHasCRLs, m.issues)
		m.blames(0, "clock.wrong: clock of replica ca-0") // it has seen its own clock jump
		m.blames(1, "clock.disputed: clock of replica ca-1")
		if now := m.ids(document.KindIssuer); len(m.leaders()) > 0 || !slices.Equal(now, issuers) {
			t.Errorf("the leaders are %v; the issuers were %v and are %v", m.leaders(), issuers, now)
		}
		m.clocks[0].Set(0)
		m.recoversUnaided()
	})
}

func TestWrongClockOfTheStore(t *testing.T) {
	t.Parallel()
	for replicas, want := range map[int]string{
		1: "clock.disputed: clock of replica ca-0", 2: "clock.wrong: clock of the store",
	} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				m := startClockMesh(t, replicas, true, "", nil)
				m.storeClock.Set(-year)
				m.throughout(time.Now().Add(2*time.Minute), m.ready, m.agentWorks, m.issues)
				if m.blames(0, want); len(m.leaders()) != replicas-1 {
					t.Errorf("the leaders are %v", m.leaders())
				}
				m.storeClock.Set(0)
				m.recoversUnaided()
			})
		})
	}
}

// The parent runs on the server's goroutine, so it shares the wrong clock and signs an issuer for the future.
func TestFutureIssuerFromAParentIsReplaced(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		inBubble(t, func(t *testing.T) {
			root := parenttest.NewCA(t, "root", nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(year) })
			parent := &faultyParent{root: root, lifetime: 7 * day}
			m := startClockMesh(t, 1, false, "parent: {lifetime: 168h, files: {tls: unused}}\n", parent)
			m.clocks[0].Set(8 * day)
			m.within(recovery, m.readyAt(0))
			if m.clocks[0].Set(0); restart {
				m.restart(0)
			} else if m.readyAt(0)() == nil {
				t.Error("the server is ready with an issuer that is not yet valid")
			}
			m.within(recovery, m.readyAt(0), m.agentWorks, m.issues)
		})
	}
}

// A root rotation that waits for an absent client must not take a jump for that client's expiry.
func TestJumpRemovesNoRoot(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		m := startClockMesh(t, 1, false, "", nil)
		m.check(m.issues())
		m.check(m.servers[0].rotation.Start(t.Context(), "admin", rotationOf(document.KindRoot)))
		time.Sleep(10 * time.Second)
		m.clocks[0].Set(3 * time.Hour)
		time.Sleep(3 * time.Minute)
		if phase := m.phase(); phase != string(document.PhaseDistribute) {
			t.Fatalf("the rotation is in phase %q", phase)
		}
		m.clocks[0].Set(0)
		m.within(recovery, m.readyAt(0), m.agentWorks, m.agentHasCRLs, m.issues)
	})
}

// Each item expires within the jump. It is deleted only once it has really expired.
func TestJumpPrunesNothingEarly(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		m := startClockMesh(t, 1, false, "logs: {retention: 48h}\n", nil)
		s, soon := m.servers[0], time.Now().UTC().Add(8*time.Minute)
		segment := s.settings.AuditLog + "." + soon.Add(-48*time.Hour).Format("20060102T150405.000Z") + ".zst"
		m.check(os.WriteFile(segment, nil, 0o600))
		token := strings.Repeat("a", 64)
		m.check(s.rows.Change(t.Context(), func(tx *rows.Tx) error {
			rows.JoinTokens.Put(tx, token, &document.JoinToken{Expires: soon})
			return nil
		}))
		revoke := func(serial string, until time.Time) {
			m.clocks[0].Do(func() {
				must(s.authority.Revoke(t.Context(), document.Revocation{
					Predicate: document.Predicate{Serial: serial}, Time: time.Now(), Until: &until, Actor: "test",
				}))
			})
		}
		revoke("01", soon.Add(-time.Hour)) // a revocation outlasts its certificate by an hour
		expect := func(serial string, want bool) {
			revoke(serial, soon.Add(day))
			_, err := os.Stat(segment)
			log, join := err == nil, rows.JoinTokens.Get(s.rows, token) != nil
			if revocation := m.state().Revocations[0].Serial == "01"; log != want || join != want || revocation != want {
				t.Errorf("log segment %t, join token %t, revocation %t; want %t", log, join, revocation, want)
			}
		}
		m.clocks[0].Set(10 * time.Minute)
		time.Sleep(7 * time.Minute)
		expect("02", true)
		time.Sleep(7 * time.Minute)
		expect("03", false)
	})
}

// A compromised root is replaced whatever the clock shows, so its successor must be valid after the correction.
func TestCompromiseDuringAJump(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{2 * time.Hour, 2 * year} {
		inBubble(t, func(t *testing.T) {
			m := startClockMesh(t, 1, false, "", nil)
			stolen := m.roots[0]
			m.clocks[0].Set(jump)
			m.within(recovery, m.readyAt(0))
			m.clocks[0].Do(func() {
				asked := rotationOf(document.KindRoot)
				asked.Reason = document.ReasonCompromised
				m.check(m.servers[0].rotation.Start(t.Context(), "admin", asked))
			})
			time.Sleep(2 * time.Minute)
			if slices.Equal(m.ids(document.KindRoot), m.roots) {
				t.Fatal("no root was created")
			}
			m.clocks[0].Set(0)
			m.within(recovery, m.readyAt(0), m.agentWorks, m.issues)
			m.within(3*time.Hour, func() error {
				if time.Sleep(time.Minute); slices.Contains(m.ids(document.KindRoot), stolen) {
					return errors.New("the compromised root is trusted in phase " + m.phase())
				}
				return nil
			}, m.readyAt(0), m.agentWorks, m.agentHasCRLs, m.issues)
		})
	}
}

// lateStore tells a time that is old when the server sees it, as after a pause of the process.
type lateStore struct{ *faultyStore }

func (lateStore) Time(context.Context) (time.Time, error) {
	defer time.Sleep(5 * time.Minute)
	return time.Now().Round(0), nil
}

func TestPauseWhileReadingTheStoresClock(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := &core{store: lateStore{}, clock: clock.NewMonitor()}
		if s.readStoreClock(t.Context()); s.clock.MayLead() != nil {
			t.Error(s.clock.MayLead())
		}
	})
}
