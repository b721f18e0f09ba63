package evidence_test

import (
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// eachRestart runs a test with a replica that restarts from its snapshot, and with one that does from its journal.
func eachRestart(t *testing.T, test func(r *replica, restart func() *replica)) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprint("crash=", crash), func(t *testing.T) {
			dir := t.TempDir()
			withReplicas(t, func(w *replicaSet) {
				files := func(c *evidence.Config) {
					c.File = filepath.Join(dir, "snapshot")
					c.Journal = filepath.Join(dir, "journal")
					c.Sealer = w.sealer
				}
				r := w.start("a", files)
				test(r, func() *replica {
					if crash {
						r.kill()
					}
					r.stop()
					return w.start("a", files)
				})
			})
		})
	}
}

// expectOnly checks the names of the lagging consumers, once the status record is written.
func (r *replica) expectOnly(when string, names ...string) {
	r.t.Helper()
	sleep(time.Minute)
	e := r.expect(when, consumerCounts{behind: len(names), settled: 0})
	for _, name := range names {
		if !named(e, name, "") {
			r.t.Errorf("%s: %s is not among %+v", when, name, e.Sample)
		}
	}
}

func TestGivenUpAndRevokedNodesAreReleased(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		connect := func(n int, node string) *evidence.Stream {
			o := evidence.Origin{Cluster: "east", Node: node, NodeAgent: true}
			r.Recorder.ToAgentFrom(identityOf(n), agentID(n), nil, o, leaf(oldIssuer, 1, time.Hour))
			s := r.openAgent(n)
			s.From(o)
			r.report(s, reportOf(testAgent{number: n, generation: 1}, oldIssuer))
			return s
		}
		connect(1, "gone").Close()
		connect(2, "revoked").Close()
		connect(3, "silent").Close()
		ztunnel := pod(4)
		ztunnel.Location = "east/gone"
		r.Recorder.ToClient(ztunnel, leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("at first", "node east/gone", "revoked", "silent", identityOf(4))

		revokedAt := time.Now()
		r.Liveness.WatchNodes(nodes{givenUp: func(node string) bool { return node == "gone" }, revokedAt: revokedAt})
		r.expectOnly("released", "silent")
		if absent := r.Inventory.AbsentAgents(time.Now()); len(absent) != 1 {
			r.t.Errorf("the absent agents are %v", absent)
		}
		back := connect(1, "gone")
		connect(2, "revoked").Close()
		r.expectOnly("they have reconnected", "gone", "revoked", "silent")
		back.Close()
		sleep(time.Minute)

		r = restart()
		r.acknowledge(3, leaveOldIssuer)
		r.expectOnly("after a restart, with Nodes unknown", "revoked", "silent", identityOf(4))
	})
}

// watchNodes gives up every node while the flag is set.
func (r *replica) watchNodes(givenUp *atomic.Bool) {
	r.Liveness.WatchNodes(nodes{givenUp: func(string) bool { return givenUp.Load() }})
}

// nodes implements evidence.Nodes. Only the node "revoked" can be revoked.
type nodes struct {
	givenUp   func(node string) bool // may be nil
	gone      uint32                 // the key of a Node that is gone, with all its pods but "survivor"
	revokedAt time.Time
}

func (n nodes) GivenUp(_, node string) bool { return n.givenUp != nil && n.givenUp(node) }

func (n nodes) Gone(at evidence.Placement) bool {
	return at.NodeKey == n.gone && at.PodKey != evidence.PodKey([]byte("survivor"))
}

func (n nodes) Revoked(_, node string, issued time.Time) bool {
	return node == "revoked" && issued.Before(n.revokedAt)
}

func TestAReusedNodeNameBringsNoLostConsumerBack(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		const unseen, old, next = 0, 1, 2
		for n, at := range []struct {
			node uint32
			pod  string
		}{{old, "lost pod"}, {old, "survivor"}, {next, "next pod"}, {unseen, "other pod"}} {
			c := pod(n + 1)
			c.Pod = []byte(at.pod)
			c.Location = "east/n1"
			c.NodeKey = at.node
			r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		}
		o := evidence.Origin{Cluster: "east", Node: "n1", NodeAgent: true, NodeKey: old, PodName: "agents/b"}
		for _, pod := range []string{"first pod", "second pod"} { // as after an upgrade of the DaemonSet
			r.Recorder.ToAgentFrom(identityOf(5), agentID(5), []byte(pod), o, leaf(oldIssuer, 1, time.Hour))
		}
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("at first", identityOf(1), identityOf(2), identityOf(3), identityOf(4), "node east/n1")

		r = restart() // the Node is replaced meanwhile, so the name is never given up
		r.Liveness.WatchNodes(nodes{gone: old})
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("with a new Node", identityOf(2), identityOf(3), identityOf(4))
		r = restart()
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("after a restart, with Nodes unknown", identityOf(2), identityOf(3), identityOf(4))
	})
}

func TestDirectClientsCountAgainWhenTheirNodeReturns(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		var givenUp atomic.Bool
		r.watchNodes(&givenUp)
		hashOf := func(n int) []byte { return fmt.Appendf(nil, "pod-%04d", n) }
		// The third is a certificate request, which names only its cluster.
		for n, place := range []string{"east/n1", "east/n1", "east", ""} {
			c := pod(n + 1)
			c.Pod = hashOf(n + 1)
			c.Location = place
			r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		}
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("at first", identityOf(1), identityOf(2), identityOf(3), identityOf(4))
		givenUp.Store(true)
		r.Liveness.PodTerminated(hashOf(2), false)
		r.expectOnly("given up", identityOf(3), identityOf(4))
		if all, _ := r.Lagging.Laggards(time.Now(), 10); len(all) != 2 {
			r.t.Errorf("the laggards are %+v", all)
		}
		givenUp.Store(false)
		r.expectOnly("the node is back", identityOf(1), identityOf(3), identityOf(4))

		givenUp.Store(true)
		sleep(time.Minute)
		r = restart()
		r.watchNodes(&givenUp)
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("after a restart", identityOf(3), identityOf(4))
		givenUp.Store(false)
		r.expectOnly("the node is back after a restart", identityOf(1), identityOf(3), identityOf(4))
	})
}

func TestAGivenUpNodeReleasesAClientThatThePreviousProcessListed(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		c := pod(1)
		c.Location = "east/n1"
		r := w.start("a")
		r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("at first", identityOf(1))
		r.stop()

		r = w.start("a") // without a journal
		var givenUp atomic.Bool
		r.watchNodes(&givenUp)
		r.Recorder.ToClient(c, leaf(oldIssuer, 1, time.Hour))
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("after a restart", identityOf(1))
		givenUp.Store(true)
		r.expectOnly("given up")
	})
}

func TestRecordedAdminsAreExcluded(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		var records []document.AdminCertificate
		add := func(n int, api, hash string, laterThanRecord time.Duration) {
			c := pod(n)
			c.API = api
			c.Certificate = hash
			x := leaf(oldIssuer, 1, time.Hour)
			r.Recorder.ToClient(c, x)
			records = append(records, document.AdminCertificate{
				Hash: "recorded", Path: document.IdentityPath(c.Identity), NotAfter: x.NotAfter.Add(-laterThanRecord),
			})
		}
		add(1, "admin-cert", "recorded", 0)
		add(2, "admin-cert", "another", 0)
		add(3, "admin-cert", "", 0) // stored without the hash
		add(4, "admin-cert", "", time.Second)
		add(5, "mint", "", 0)
		r = restart()
		r.Exclusions.WatchAdmins(func() []document.AdminCertificate { return records })
		r.acknowledge(2, trustNewBundle)
		r.expectOnly("with records", identityOf(2), identityOf(4), identityOf(5))
	})
}

func TestANewAgentHasTheRootsOfItsFirstSVID(t *testing.T) {
	withReplicas(t, func(w *replicaSet) {
		a := w.start("a")
		b := w.start("b")
		issue := func(n int, generation uint64) {
			a.Recorder.ToAgent(identityOf(n), agentID(n), leaf(oldIssuer, generation, time.Hour))
		}
		leave := func(r *replica, n int, m *chanceryv1.ConsumersState) {
			s := r.openAgent(n)
			r.report(s, m)
			s.Close()
		}
		issue(1, 2)
		leave(a, 2, &chanceryv1.ConsumersState{Agent: agentID(2)})
		issue(2, 2)

		// A renewal says nothing about an agent's consumers, at any replica.
		leave(a, 3, &chanceryv1.ConsumersState{Agent: agentID(3)})
		issue(3, 1)
		issue(3, 2)
		leave(a, 4, reportOf(testAgent{number: 4, generation: 1}, oldIssuer))
		issue(4, 2)
		leave(b, 5, reportOf(testAgent{number: 5, generation: 1}, oldIssuer))
		issue(5, 2)
		// A report overrules the first SVID.
		issue(6, 2)
		leave(a, 6, reportOf(testAgent{number: 6, generation: 0}, oldIssuer))

		a.acknowledge(2, trustNewBundle)
		b.acknowledge(2, trustNewBundle)
		a.expectOnly("in distribute", identityOf(3), identityOf(4), identityOf(5), identityOf(6))
		if e := a.stored(); named(e, "", "1970") {
			t.Errorf("%+v", e.Sample)
		}
	})
}

func TestAnAgentIsAbsentAfterARestartUntilItReports(t *testing.T) {
	eachRestart(t, func(r *replica, restart func() *replica) {
		r.Recorder.ToAgent(identityOf(1), agentID(1), leaf(oldIssuer, 1, time.Hour))
		r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		sleep(time.Minute)
		r = restart()
		start := time.Now()
		if !r.Inventory.HasAgentAbsentSince(start, start) {
			r.t.Error("no agent is absent")
		}
		r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 1}, oldIssuer))
		if r.Inventory.HasAgentAbsentSince(start, time.Now()) {
			r.t.Error("a connected agent is absent")
		}
	})
}
