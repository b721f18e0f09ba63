package server

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/internal/server/distribution"
	"github.com/chancery-project/chancery/internal/server/siblings"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/rotate/stages"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/test/process"
)

const (
	eastAddress, westAddress = "192.0.2.100:8443", "192.0.2.101:8443"
	bothSiblings             = "siblings: [{name: east, server: '" + eastAddress + "'}, " +
		"{name: west, server: '" + westAddress + "'}]\n"
)

// siblingMesh is a cluster with two servers and two agents, whose issuer is plugged in under a shared root.
type siblingMesh struct {
	*sourceMesh
	all   map[string]*siblingMesh // by address
	links [2]faultyNetwork        // from each replica to the siblings
	calls atomic.Int64
}

func issuerUnder(t *testing.T, root *pkitest.CA, name string, options ...func(*pkitest.Spec)) *source {
	return &source{kind: "files", name: name, root: root, signer: pkitest.New(t, name, root, options...)}
}

// startSiblings starts two clusters that share one list of siblings, and revokes serial 1 in east.
func startSiblings(t *testing.T, eastIssuer, westIssuer *source) (east, west *siblingMesh) {
	all := map[string]*siblingMesh{}
	east = &siblingMesh{sourceMesh: startSourceMesh(t, eastIssuer, ""), all: all}
	west = &siblingMesh{sourceMesh: startSourceMesh(t, westIssuer, ""), all: all}
	all[eastAddress], all[westAddress] = east, west
	east.declare(bothSiblings)
	west.declare(bothSiblings)
	until := time.Now().Add(30 * day)
	must(east.servers[0].authority.Revoke(t.Context(), document.Revocation{
		Predicate: document.Predicate{Serial: "01"}, Time: time.Now(), Until: &until, Actor: "test",
	}))
	east.within(2*time.Minute, east.enforces(eastIssuer), west.enforces(eastIssuer), east.accepts(west), east.finds())
	return east, west
}

// declare restarts the replicas in turn with a list of siblings.
func (m *siblingMesh) declare(config string) {
	m.extra = config
	for i := range m.servers {
		m.stops[i]()
		s, err := Open(m.t.Context(), m.settings(i), m.logger(fmt.Sprint("ca-", i)))
		m.check(err)
		s.listener = m.network.listen(clockAddress(i).String() + ":8443")
		s.metrics, s.admin, m.servers[i] = bufconn.Listen(1), bufconn.Listen(1), s
		distribution.SiblingsOf(s.distributor).Exchange(siblings.Caller{
			Own: s.own, Dial: func(ctx context.Context, to string) (net.Conn, error) { return m.dial(ctx, i, to) },
		}, s.rotation.ReportForSiblings)
		m.stops[i] = m.background(func(ctx context.Context) error {
			defer s.Close()
			return s.Run(ctx, nil)
		})
		m.within(time.Minute, s.ready)
		time.Sleep(20 * time.Second)
	}
}

// dial connects a replica to the replicas of a sibling in turn.
func (m *siblingMesh) dial(ctx context.Context, from int, to string) (net.Conn, error) {
	l, _ := m.all[to].network.listeners.Load(clockAddress(int(m.all[to].calls.Add(1)%2)).String() + ":8443")
	m.links[from].listeners.Store(to, l)
	return m.links[from].dial(ctx, to)
}

// accepts returns a condition: the agents of both clusters accept each other, as Envoy would.
func (m *siblingMesh) accepts(other *siblingMesh) func() error {
	both := &sourceMesh{agents: append(m.agents[:2:2], other.agents...)}
	return both.peersAccept
}

// watch fails the test if a condition is false at any time until the returned function is called.
func (m *siblingMesh) watch(holds func() error) (stop func()) {
	return m.background(func(ctx context.Context) error {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			if err := holds(); err != nil {
				return fmt.Errorf("after %s: %w", time.Since(m.began), err)
			}
		}
		return nil
	})
}

// enforces returns a condition: the agents give proxies a CRL of an issuer that lists serial 1.
func (m *siblingMesh) enforces(issuer *source) func() error {
	return func() error {
		for _, a := range m.agents {
			if id, _ := a.Current(); !id.Bundle.CRLs().Lists(pki.KeyID(issuer.signer.Cert), big.NewInt(1)) {
				return errors.New("proxies accept the revoked certificate")
			}
		}
		return nil
	}
}

// waits returns a condition: the gate siblings holds a phase, with a line that has all parts.
func (m *siblingMesh) waits(phase document.Phase, parts ...string) func() error {
	return func() error {
		s := m.servers[0].rotation.Status()
		for _, g := range s.Gates {
			for _, line := range g.Waiting {
				if g.Name == stages.GateSiblings && !g.Passed && s.Rotation.Phase == phase && hasAll(line, parts) {
					return nil
				}
			}
		}
		return fmt.Errorf("phase %s does not wait for %q: %+v, gates %+v", phase, parts, s.Rotation, s.Gates)
	}
}

func hasAll(text string, parts []string) bool {
	return len(parts) == 0 || strings.Contains(text, parts[0]) && hasAll(text, parts[1:])
}

// finds returns a condition: the first replica's findings about siblings have all parts, or without parts are none.
func (m *siblingMesh) finds(parts ...string) func() error {
	return func() error {
		got := ""
		for _, f := range checkup.Judge(must(status.StateOf(must(m.servers[0].report.Status("test"))))) {
			if strings.HasPrefix(f.ID, "sibling.") {
				got += f.ID + " " + f.Subject + ": " + f.Problem + "\n"
			}
		}
		if !hasAll(got, parts) || len(parts) == 0 && got != "" {
			return fmt.Errorf("the findings are %q; want %q", got, parts)
		}
		return nil
	}
}

func (m *siblingMesh) signsWith(s *source) func() error {
	return func() error {
		for _, server := range m.servers {
			if !server.authority.InUse().Certificate().Equal(s.signer.Cert) {
				return fmt.Errorf("a server does not sign with %s", s.name)
			}
		}
		return nil
	}
}

func (m *siblingMesh) refuses(change, why string) {
	m.t.Helper()
	err := m.servers[1].rotation.Change(m.t.Context(), "test", staged.Change{What: change})
	if err == nil || !strings.Contains(err.Error(), why) {
		m.t.Fatalf("%s: %v; want %q", change, err, why)
	}
}

// leaveAnAgentBehind gives an SVID to an agent that then stops.
func (m *siblingMesh) leaveAnAgentBehind() {
	logger := m.logger("absent")
	table := must(consumers.Open(consumers.Config{File: filepath.Join(m.dir, "absent"), Logger: logger}))
	defer table.Close()
	a := agent.NewKeeper(agent.KeeperConfig{Client: m.clientConfig(), Logger: logger, Table: table})
	defer m.background(a.Run)()
	time.Sleep(10 * time.Second)
}

func (m *siblingMesh) lose() {
	m.stops[0]()
	m.stops[1]()
}

func simulatesSiblings(t *testing.T) {
	if !process.Full() {
		t.Skip("simulates four servers for many minutes; set CHANCERY_FULL=1")
	}
	t.Parallel()
}

func TestInvariants4And5HoldAcrossSiblings(t *testing.T) {
	simulatesSiblings(t)
	inBubble(t, func(t *testing.T) {
		old, next := pkitest.New(t, "old root", nil), pkitest.New(t, "new root", nil)
		east1, west1 := issuerUnder(t, old, "east 1"), issuerUnder(t, old, "west 1")
		east2, west2 := issuerUnder(t, next, "east 2"), issuerUnder(t, next, "west 2")
		east, west := startSiblings(t, east1, west1)
		defer east.watch(east.accepts(west))()

		t.Log("east does all three steps at once, and west none")
		east.supply(east2, 0, 1)
		lacksRoot := east.waits(document.PhaseDistribute, "sibling west", "add root "+pki.ID(next.Cert))
		east.within(time.Minute, lacksRoot)
		east.throughout(time.Now().Add(2*sourceTTL), lacksRoot, east.signsWith(east1))

		t.Log("west adds the root, and one of its agents is away")
		west.leaveAnAgentBehind()
		west.supplyWith(west1, west2, 0, 1)
		east.within(time.Minute, east.waits(document.PhaseDistribute, "sibling west", "ns/foo/sa/web", "disconnected"))
		east.within(2*sourceTTL, east.signsWith(east2))
		time.Sleep(5 * time.Second)
		west.refuses("abort", "siblings may have certificates under root "+pki.ID(next.Cert))

		t.Log("east keeps the old root while west signs under it")
		usesRoot := east.waits(document.PhaseReissue, "sibling west", "is still in phase distribute")
		east.within(time.Minute, usesRoot)
		east.throughout(time.Now().Add(2*sourceTTL), usesRoot)

		t.Log("east does not wait for west's last step")
		west.supplyWith(west2, west1, 0, 1)
		east.within(4*sourceTTL, east.inPhase(""), east.trustsOnly(pki.ID(next.Cert)))
		west.refuses("rollback", "sibling east no longer trusts root")
		west.supply(west2, 0, 1)
		west.within(2*sourceTTL, west.inPhase(""), west.trustsOnly(pki.ID(next.Cert)), west.finds(), east.finds())
	})
}

func TestANewIssuerWaitsForEveryReplicaOfASibling(t *testing.T) {
	simulatesSiblings(t)
	inBubble(t, func(t *testing.T) {
		root := pkitest.New(t, "root", nil)
		first, next := issuerUnder(t, root, "east 1"), issuerUnder(t, root, "east 2")
		east, west := startSiblings(t, first, issuerUnder(t, root, "west"))
		defer east.watch(east.accepts(west))()
		west.links[1].set(hanging)
		east.supply(next, 0, 1)
		east.throughout(time.Now().Add(2*sourceTTL), east.signsWith(first))
		east.check(east.finds("sibling.awaited", "sibling west", "the CRL of issuer "+pki.ID(next.signer.Cert))())
		west.links[1].set(working)
		east.within(2*time.Minute, east.signsWith(next), east.finds())
		time.Sleep(sourceTTL)
	})
}

func TestALostSiblingNeverLiftsRevocations(t *testing.T) {
	simulatesSiblings(t)
	start := func(t *testing.T, life time.Duration) (east *siblingMesh, enforced func() error) {
		root := pkitest.New(t, "root", nil)
		issuer := issuerUnder(t, root, "east")
		east, west := startSiblings(t, issuer,
			issuerUnder(t, root, "west", func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(life) }))
		east.declare("siblings: [{name: west, server: '" + westAddress + "'}]\n")
		west.lose()
		west.stopAgents()
		return east, east.enforces(issuer)
	}
	t.Run("its issuer expires", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			east, enforced := start(t, 15*time.Minute)
			defer east.watch(enforced)()
			time.Sleep(15 * time.Minute)
			east.check(east.finds("sibling.lost sibling west")())

			t.Log("the servers lose their caches")
			for _, s := range east.servers {
				for _, file := range must(filepath.Glob(filepath.Join(s.settings.State.Dir, "sibling-*"))) {
					east.check(os.Remove(file))
				}
			}
			east.declare(east.extra)
			east.check(east.finds("sibling.rejected sibling west")())
			east.declare("")
			east.check(east.finds()())
		})
	})
	t.Run("its CRL expires", func(t *testing.T) {
		inBubble(t, func(t *testing.T) {
			east, enforced := start(t, 30*day)
			east.lose() // days pass quickly while nothing runs
			east.stopAgents()
			time.Sleep(7*day - 20*time.Minute)
			east.declare(east.extra)
			east.startAgents()
			east.within(3*time.Minute, east.peersAccept, enforced, east.finds())
			east.throughout(time.Now().Add(20*time.Minute), enforced)
			east.check(east.finds("sibling.rejected sibling west", "due for its next update")())
		})
	})
}

func TestALostSiblingIsPassedOrForgotten(t *testing.T) {
	simulatesSiblings(t)
	for name, pass := range map[string]func(*siblingMesh){
		"removed from the config": func(m *siblingMesh) { m.declare("") },
		"by a deadline": func(m *siblingMesh) {
			m.check(m.servers[0].rotation.Start(m.t.Context(), "test", staged.Asked{
				Kind: document.KindRoot, Reason: document.ReasonCompromised, Deadline: time.Second,
				NewRoot: staged.NewRoot{Certificate: m.current.root.Cert},
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				old, next := pkitest.New(t, "old root", nil), pkitest.New(t, "new root", nil)
				east, west := startSiblings(t, issuerUnder(t, old, "east 1"), issuerUnder(t, old, "west"))
				west.lose()
				east.current = issuerUnder(t, next, "east 2")
				east.supply(east.current, 0, 1)
				time.Sleep(sourceTTL)
				east.check(east.waits(document.PhaseDistribute, "sibling west: does not answer", "`siblings`")())
				pass(east)
				east.within(3*sourceTTL, east.inPhase(""), east.trustsOnly(pki.ID(next.Cert)))
			})
		})
	}
}
