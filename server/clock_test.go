package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// These tests set the wall clocks of whole servers and agents, each separately, in simulated time. The test's own
// goroutine always has the right time.

// recoveryTime is the time within which everything must work again after a correction.
const recoveryTime = 3 * time.Minute

// eachJump runs a test for the clock jumps in quick and, in the full suite, for jumps in both directions that range
// from minutes to beyond the root's validity period.
func eachJump(t *testing.T, quick []time.Duration, test func(*testing.T, *world.World, time.Duration)) {
	t.Parallel()
	for _, size := range []time.Duration{5 * time.Minute, 2 * time.Hour, 4 * day, 8 * day, 2 * year, 20 * year} {
		for _, jump := range []time.Duration{size, -size} {
			t.Run(jump.String(), func(t *testing.T) {
				if !slices.Contains(quick, jump) {
					onlyInFullSuite(t)
				}
				inWorld(t, func(t *testing.T, w *world.World) { test(t, w, jump) })
			})
		}
	}
}

// rotatesRoots would replace the root after a jump of two years.
const rotatesRoots = "rotation: {rootMaxAge: 8760h}"

// startAged starts a CA whose root is a month old, so that some backward jumps stay within its validity. If witness is
// false, the store has no clock of its own, like SQLite.
func startAged(w *world.World, replicas int, witness bool, config ...string) *simulatedCA {
	m := newOutageCA(w, replicas, config...)
	if witness {
		m.Database.Clock = clocktest.New(w.T)
	}
	m.runAged()
	return m
}

func (m *simulatedCA) runAged() {
	time.Sleep(30 * day)
	m.start()
	time.Sleep(10 * time.Second)
	m.firstRoots = m.ids(document.KindRoot)
}

// setAllClocks sets the clocks of the replicas, the store, the pod and the API server.
func (m *simulatedCA) setAllClocks(offset time.Duration) {
	all := []*clocktest.Clock{m.pods[0].Clock, m.APIClock}
	if m.Database.Clock != nil {
		all = append(all, m.Database.Clock)
	}
	for _, r := range m.Replicas {
		all = append(all, r.Clock)
	}
	for _, c := range all {
		c.Set(offset)
	}
	m.Check(m.RefreshTokens())
}

// requests returns how often the pod's agent has tried to get an SVID, by its metrics.
func (m *simulatedCA) requests() (n int) {
	transport := &http.Transport{DialContext: m.visitor.Dial, DisableKeepAlives: true}
	resp := must((&http.Client{Transport: transport}).Get("http://" + m.pods[0].Metrics() + "/metrics"))
	defer resp.Body.Close()
	for line := range strings.Lines(string(must(io.ReadAll(resp.Body)))) {
		if strings.HasPrefix(line, "chancery_agent_renewals_total{") {
			n += must(strconv.Atoi(strings.Fields(line)[1]))
		}
	}
	return n
}

func (m *simulatedCA) ids(kind document.AuthorityKind) (all []string) {
	for _, a := range m.state().Authorities {
		if a.Kind == kind {
			all = append(all, a.ID)
		}
	}
	return all
}

// blames checks a replica's findings about clocks and other replicas.
func (m *simulatedCA) blames(i int, want ...string) {
	m.T.Helper()
	got := m.findings(i, "clock.", "replica.")
	for n, finding := range got {
		got[n], _, _ = strings.Cut(finding, ": ")
	}
	if !slices.Equal(got, want) {
		m.T.Errorf("replica %d reports %q; want %q", i, got, want)
	}
}

// recoversUnaided checks that one replica leads, everything works, nothing is reported, and the root is the same.
func (m *simulatedCA) recoversUnaided() {
	m.T.Helper()
	all := []func() error{m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs, func() error {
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
	m.Within(recoveryTime, all...)
	m.Throughout(time.Now().Add(2*time.Minute), all...)
	if roots := m.ids(document.KindRoot); !slices.Equal(roots, m.firstRoots) {
		m.T.Errorf("the roots were %v and are %v", m.firstRoots, roots)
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
			eachJump(t, c.quick, func(t *testing.T, w *world.World, jump time.Duration) {
				outvote(startAged(w, c.replicas, true, rotatesRoots), c.wrong, jump)
			})
		})
	}
}

// outvote sets one replica's clock, and checks that the others go on without it until it is corrected.
func outvote(m *simulatedCA, wrong int, jump time.Duration) {
	issuers := m.ids(document.KindIssuer)
	blamed := fmt.Sprint("clock.wrong clock of replica ca-", wrong)
	m.Replicas[wrong].Clock.Set(jump)
	holds := []func() error{func() error {
		if err := m.readyAt(wrong)(); err == nil || !strings.Contains(err.Error(), "clock is wrong") ||
			slices.Contains(m.leaders(), wrong) {
			return fmt.Errorf("the leaders are %v, and the readiness is %v", m.leaders(), err)
		}
		return nil
	}, m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs}
	for i := range m.servers {
		if i != wrong {
			holds = append(holds, m.readyAt(i))
		}
	}
	for range 2 {
		m.Throughout(time.Now().Add(2*time.Minute), holds...)
		for i := range m.servers {
			m.blames(i, blamed)
		}
		m.startReplica(wrong) // it forgets that its clock has jumped
	}
	now := m.ids(document.KindIssuer)
	leaders := m.leaders()
	if !slices.Equal(now, issuers) || len(leaders) != 1 || leaders[0] == wrong {
		m.T.Errorf("the issuers were %v and are %v; the leaders are %v", issuers, now, leaders)
	}
	m.Replicas[wrong].Clock.Set(0)
	m.recoversUnaided()
}

func TestWrongClockOfASingleServer(t *testing.T) {
	eachJump(t, []time.Duration{2 * year, -8 * day}, func(t *testing.T, w *world.World, jump time.Duration) {
		m := startAged(w, 1, false, rotatesRoots)
		peer := must(m.issueTo("web"))
		m.Replicas[0].Clock.Set(jump)
		m.Throughout(time.Now().Add(4*time.Minute), m.podsWork)
		if jump > 5*time.Minute {
			m.blames(0, "clock.jumped clock of replica ca-0")
		}
		m.Replicas[0].Clock.Set(0)
		m.recoversUnaided()
		if err := m.svid().Accepts(peer); err != nil {
			t.Errorf("proxies reject a peer from before the jump: %v", err)
		}
	})
}

// After a restart, the monotonic clock cannot reveal the jump. The clock also stays wrong beyond every startup delay.
func TestSingleServerStartsWithAWrongClock(t *testing.T) {
	eachJump(t, []time.Duration{8 * day}, func(t *testing.T, w *world.World, jump time.Duration) {
		m := startAged(w, 1, false, rotatesRoots)
		m.Replicas[0].Stop()
		m.Replicas[0].Clock.Set(jump)
		for range 2 {
			m.startReplica(0)
			time.Sleep(2 * time.Minute)
		}
		if jump == 2*year {
			time.Sleep(65 * time.Minute)
		}
		m.Replicas[0].Stop()
		m.Replicas[0].Clock.Set(0)
		m.startReplica(0)
		m.recoversUnaided()
	})
}

// A suspended machine wakes up with a clock that has jumped, and is right.
func TestSuspendedServerAndAgentRecover(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startAged(w, 1, false)
		outside := clocktest.New(t)
		outside.Set(8 * day)
		m.setAllClocks(8 * day)
		outside.Do(func() { m.Within(recoveryTime, m.readyAt(0), m.podsWork, m.podsHaveCRLs, m.issues, m.signsJWTs) })
	})
}

// All clocks of one host are corrected together. Every certificate, CRL and JWT key is then dated in the future.
func TestWholeHostIsSetBack(t *testing.T) {
	eachJump(t, []time.Duration{2 * time.Hour}, func(t *testing.T, w *world.World, jump time.Duration) {
		m := startAged(w, 2, true, rotatesRoots)
		for _, offset := range []time.Duration{jump, 0} {
			time.Sleep(3 * time.Minute)
			m.setAllClocks(offset)
		}
		m.recoversUnaided()
		if jump < 8*day {
			return
		}
		t.Log("no stored time delays a rotation")
		m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		m.Within(3*time.Hour, func() error {
			if time.Sleep(time.Minute); m.phase() != "" {
				return fmt.Errorf("the rotation is in phase %s", m.phase())
			}
			return nil
		})
	})
}

func TestWrongClockOfAnAgent(t *testing.T) {
	quick := []time.Duration{-2 * time.Hour}
	test := func(t *testing.T, w *world.World, jump time.Duration) {
		m := startAged(w, 1, false)
		before := m.requests()
		m.pods[0].Clock.Set(jump)
		time.Sleep(10 * time.Minute)
		if n := m.requests() - before; n > 25 || (n == 0 && jump != 5*time.Minute) {
			t.Errorf("the agent requested %d SVIDs in ten minutes", n)
		}
		m.pods[0].Clock.Set(0)
		m.recoversUnaided()
	}
	t.Run("every new SVID seems about to expire", func(t *testing.T) {
		inWorld(t, func(t *testing.T, w *world.World) { test(t, w, time.Hour-10*time.Second) })
	})
	eachJump(t, quick, test)
}

func TestClocksWithoutAMajority(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startAged(w, 2, false, rotatesRoots)
		issuers := m.ids(document.KindIssuer)
		m.Replicas[0].Clock.Set(8 * day)
		time.Sleep(30 * time.Second)
		m.Throughout(time.Now().Add(3*time.Minute), m.readyAt(1), m.podsWork, m.podsHaveCRLs, m.issues)
		m.blames(0, "clock.wrong clock of replica ca-0") // it has seen its own clock jump
		m.blames(1, "clock.disputed clock of replica ca-1")
		if now := m.ids(document.KindIssuer); len(m.leaders()) > 0 || !slices.Equal(now, issuers) {
			t.Errorf("the leaders are %v; the issuers were %v and are %v", m.leaders(), issuers, now)
		}
		m.Replicas[0].Clock.Set(0)
		m.recoversUnaided()
	})
}

func TestWrongClockOfTheStore(t *testing.T) {
	t.Parallel()
	for replicas, want := range map[int]string{
		1: "clock.disputed clock of replica ca-0", 2: "clock.wrong clock of the store",
	} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				m := startAged(w, replicas, true)
				m.Database.Clock.Set(-year)
				m.Throughout(time.Now().Add(2*time.Minute), m.ready, m.podsWork, m.issues)
				if m.blames(0, want); len(m.leaders()) != replicas-1 {
					t.Errorf("the leaders are %v", m.leaders())
				}
				m.Database.Clock.Set(0)
				m.recoversUnaided()
			})
		})
	}
}

// The parent runs on the server's goroutine, so it shares the wrong clock and signs an issuer for the future.
func TestFutureIssuerFromAParentIsReplaced(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world.World) {
			m := newCA(w, "ca", 1, "jwt: {}")
			m.createFrom(w.NewSource("parent-without-root", "parent"))
			m.runAged()
			m.Replicas[0].Clock.Set(8 * day)
			m.Within(recoveryTime, m.readyAt(0))
			if m.Replicas[0].Clock.Set(0); restart {
				m.startReplica(0)
			} else if m.readyAt(0)() == nil {
				t.Error("the server is ready with an issuer that is not yet valid")
			}
			m.Within(recoveryTime, m.readyAt(0), m.podsWork, m.issues)
		})
	}
}

// A root rotation that waits for an absent client must not take a jump for that client's expiry.
func TestJumpRemovesNoRoot(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startAged(w, 1, false)
		m.Check(m.issues())
		m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		time.Sleep(10 * time.Second)
		m.Replicas[0].Clock.Set(3 * time.Hour)
		time.Sleep(3 * time.Minute)
		if phase := m.phase(); phase != document.PhaseDistribute {
			t.Fatalf("the rotation is in phase %q", phase)
		}
		m.Replicas[0].Clock.Set(0)
		m.Within(recoveryTime, m.readyAt(0), m.podsWork, m.podsHaveCRLs, m.issues)
	})
}

// Each item expires within the jump. It is deleted only once it has really expired.
func TestJumpPrunesNothingEarly(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := startAged(w, 1, false, "logs: {retention: 48h}")
		s := m.servers[0]
		soon := time.Now().UTC().Add(8 * time.Minute)
		segment := s.state.settings.AuditLog + "." + soon.Add(-48*time.Hour).Format("20060102T150405.000Z") + ".zst"
		m.Check(os.WriteFile(segment, nil, 0o600))
		token := strings.Repeat("a", 64)
		m.Check(s.state.rows.Change(t.Context(), func(tx *rows.Tx) error {
			rows.JoinTokens.Put(tx, token, &document.JoinToken{Expires: soon})
			return nil
		}))
		revoke := func(serial string, until time.Time) {
			m.Replicas[0].Do(func() {
				must(s.state.authority.Revoker.Revoke(t.Context(), document.Revocation{
					Predicate: document.Predicate{Serial: serial}, Time: time.Now(), Until: &until, Actor: "test",
				}))
			})
		}
		revoke("01", soon.Add(-time.Hour)) // a revocation outlasts its certificate by an hour
		expect := func(serial string, want bool) {
			revoke(serial, soon.Add(day))
			_, err := os.Stat(segment)
			log := err == nil
			join := rows.JoinTokens.Get(s.state.rows, token) != nil
			if revocation := m.state().Revocations[0].Serial == "01"; log != want || join != want || revocation != want {
				t.Errorf("log segment %t, join token %t, revocation %t; want %t", log, join, revocation, want)
			}
		}
		m.Replicas[0].Clock.Set(10 * time.Minute)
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
		inWorld(t, func(t *testing.T, w *world.World) {
			m := startAged(w, 1, false)
			stolen := m.firstRoots[0]
			m.Replicas[0].Clock.Set(jump)
			m.Within(recoveryTime, m.readyAt(0))
			m.Check(m.rotateAt(0, planner.Request{Kind: document.KindRoot, Reason: document.ReasonCompromised}))
			time.Sleep(2 * time.Minute)
			if slices.Equal(m.ids(document.KindRoot), m.firstRoots) {
				t.Fatal("no root was created")
			}
			m.Replicas[0].Clock.Set(0)
			m.Within(recoveryTime, m.readyAt(0), m.podsWork, m.issues)
			m.Within(3*time.Hour, func() error {
				if time.Sleep(time.Minute); slices.Contains(m.ids(document.KindRoot), stolen) {
					return fmt.Errorf("the compromised root is trusted in phase %s", m.phase())
				}
				return nil
			}, m.readyAt(0), m.podsWork, m.podsHaveCRLs, m.issues)
		})
	}
}

// lateStore returns a time that is stale when the server receives it, as after a pause of the process.
type lateStore struct{ store.Store }

func (lateStore) Time(context.Context) (time.Time, error) {
	defer time.Sleep(5 * time.Minute)
	return time.Now().Round(0), nil
}

func TestPauseWhileReadingTheStoresClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &clockWatch{store: lateStore{}, monitor: clock.NewMonitor()}
		if s.readStoreClock(t.Context()); s.monitor.MayLead() != nil {
			t.Error(s.monitor.MayLead())
		}
	})
}
