package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
)

const (
	// clustersTTL lets SVIDs outlast the loss of a leader. $RING_TTL replaces it.
	clustersTTL = 40 * time.Second
	// clustersLimit is how long a rotation of all clusters may take. A phase may wait for three lost leaders in turn.
	clustersLimit = 10 * time.Minute
)

// TestRingClusters runs a parent CA and two downstream CAs, each with two servers, a store and an API server of its
// own. The Envoys of the ring are in different clusters, and every request has a full handshake. All commands go to the
// parent. The test logs how long a stolen key and a revocation take; test/bench/downstream compares them with targets.
func TestRingClusters(t *testing.T) {
	t.Parallel()
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	Tool(t, "envoy")
	kubes := []*Kube{StartKube(t), StartKube(t), StartKube(t)}
	for _, c := range []struct {
		name    string
		cfg     ringConfig
		history func(*ringClusters)
	}{
		{"rotation", ringConfig{Nodes: 3}, (*ringClusters).rotatesWithoutLeaders},
		{"migration", ringConfig{Nodes: 3, Also: otherDomain}, (*ringClusters).migratesWithoutLeaders},
		// These SVIDs last an hour, so the test times out if a gate waits for an expiry.
		{"theft and revocation", ringConfig{Nodes: 3, TTL: time.Hour}, (*ringClusters).replacesStolenKeys},
		{"partition", ringConfig{Nodes: 4, TTL: time.Hour}, (*ringClusters).passesAPartition},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := startRingClusters(t, kubes, c.cfg)
			c.history(r)
			r.noneLost()
			r.allHadHandshakes()
		})
	}
}

var rootPhases = []document.Phase{
	document.PhasePrepare, document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue,
	document.PhaseRetire,
}

func (r *ringClusters) rotatesWithoutLeaders() {
	r.enforcesCRLs()
	old := r.east.steal()
	r.presents(old, true, "before the rotation")
	walks := r.holdPhases(rootPhases)
	id := r.begin("--root")
	r.killsLeaders(walks, func() bool { return false })
	r.allMoved(id, old)
	r.allHealthy()
}

// migratesWithoutLeaders first moves the namespace of east's Envoy, so that calls cross both clusters and domains.
func (r *ringClusters) migratesWithoutLeaders() {
	r.enforcesCRLs()
	old := r.west.steal()
	r.presents(old, true, "before the migration")
	walks := r.holdPhases(slices.Insert(slices.Clone(rootPhases), 2, document.PhaseIssue))
	id := r.migrates(otherDomain, "--namespace", r.nodes[1].pod.Namespace)
	r.killsLeaders(walks, func() bool {
		return !slices.ContainsFunc(walks, func(w *phaseWalk) bool { return !w.passed(document.PhaseIssue) })
	})
	r.gets()
	r.migrate("issue", "--share", "100")
	r.killsLeaders(walks, func() bool { return false })
	r.allMoved(id, old)
	r.gets()
	r.allAreCurrent()
}

// replacesStolenKeys replaces the root while proxies have no CRLs, and a cluster's issuer while they have some.
func (r *ringClusters) replacesStolenKeys() {
	r.west.visitor("silent") // never calls again, so only the deadline lets the rotation go on
	past := r.replaces("the stolen root", r.stealKey(document.KindRoot), "cluster west", "/silent on")
	if len(past.Overrides) == 0 {
		r.t.Error("the deadline skipped no gate")
	}
	r.revokesEverywhere()
	issuer := r.east.steal()
	r.isUnder(r.replaces("east's stolen issuer", issuer).ToRoot, issuer)
}

// replaces runs the command in docs/clusters/downstream.md for a stolen key. If words are given, the gate's status
// must contain them.
func (r *ringClusters) replaces(what string, key stolen, words ...string) *document.PastRotation {
	r.presents(key, true, "before the compromise")
	var let func()
	if len(words) > 0 {
		let = r.hold(document.PhaseActivate) // a busy machine must not miss the gate
	}
	began := time.Now()
	id := r.begin("--root", "--reason", "compromised", "--deadline", "20s")
	if let != nil {
		r.gateNames(id, words...)
		let()
	}
	r.until(id, clustersLimit, "every Envoy refuses "+what, func(document.Phase) error {
		return r.refuse(r.nodes, key.leaf(r.t, r.visitorID()))
	})
	r.t.Logf("%s is gone from every cluster %v after the command", what, time.Since(began).Round(time.Millisecond))
	past := r.ends(id, "done", clustersLimit)
	// Avoid isUnder: its SDS client would lag in the next rotation, so that each phase would wait out the grace period
	// for its agent.
	r.allHaveOnly(past.ToRoot)
	r.holds(past.ToRoot)
	r.presents(key, false, "after its root was retired")
	r.passes(10, "under the new root")
	return past
}

// revokesEverywhere revokes an identity that has a certificate from each CA.
func (r *ringClusters) revokesEverywhere() {
	var certs []tls.Certificate
	for _, s := range r.sites {
		certs = append(certs, s.visitor("revoked"))
		r.admit(r.nodes, certs[len(certs)-1])
	}
	began := time.Now()
	// The command may run out of time on a busy machine, which it reports with code 2.
	stdout, stderr, err := r.run(r.admin, "revoke", r.visitorID())
	if err != nil && exitCode(err) != 2 {
		r.t.Fatalf("revoke: %v: %s", err, stderr)
	}
	r.t.Logf("revoke returned after %v: %v\n%s%s", time.Since(began).Round(time.Millisecond), err, stdout, stderr)
	for _, cert := range certs {
		refused := func() error { return r.refuse(r.nodes, cert) }
		process.Within(r.t, 2*time.Minute, "every Envoy refuses the revoked identity", refused)
	}
	r.t.Logf("the revocation stops new handshakes in every cluster %v after the command",
		time.Since(began).Round(time.Millisecond))
	for _, s := range r.sites {
		if _, err := s.requestSVID("late"); status.Code(err) != codes.PermissionDenied {
			r.t.Errorf("the revoked identity asks %s for a certificate: %v", s.name, err)
		}
	}
	r.passes(10, "after the revocation")
}

// passesAPartition cuts west off from the parent, and revokes an identity and replaces a stolen issuer meanwhile. Only
// the calls between west and the other clusters may fail, and only after the deadline.
func (r *ringClusters) passesAPartition() {
	connected := r.nodes[:2]
	cutOff := r.nodes[2:]
	key := r.east.steal()
	revoked := r.east.visitor("revoked")
	forged := key.leaf(r.t, r.visitorID())
	r.admit(r.nodes, revoked)
	r.west.link.partition()

	stdout, stderr, err := r.run(r.admin, "revoke", r.visitorID())
	if exitCode(err) != 2 || !strings.Contains(stdout+stderr, "cluster west has not confirmed") {
		r.t.Errorf("revoke does not name the partitioned cluster: %v\n%s%s", err, stdout, stderr)
	}
	process.Within(r.t, 2*time.Minute, "the connected clusters refuse the revoked identity", func() error {
		return r.refuse(connected, revoked)
	})

	id := r.begin("--root", "--reason", "compromised")
	r.gateNames(id, "cluster west", "downstream forget west")
	r.passes(10, "while the gate waits for west")
	crossing := []*ringLoad{r.loads[1], r.loads[3]}
	for _, l := range crossing {
		if report := l.Report(); report.Failed > 0 {
			r.t.Errorf("%s lost requests before the deadline: %v", l.name, report)
		}
	}
	r.mustRotate("deadline", "1s")
	past := r.ends(id, "done", clustersLimit)
	process.Within(r.t, time.Minute, "the connected clusters refuse the stolen issuer", func() error {
		return r.refuse(connected, forged)
	})
	r.admit(cutOff, forged)
	if _, err := Request(r.nodes[1].Listen, true); err == nil {
		r.t.Error("east calls west, which has missed the rotation")
	}
	_, late := r.west.member(r.nodes[0].pod.Namespace, "meanwhile")
	late.WaitFor(r.t, waitTimeout, "has an SVID from west", func() error { return readyAgent(r.t, late) })
	r.west.link.heal()
	began := time.Now()
	Eventually(r.t, clustersLimit, "west has recovered", func() error {
		wait(r.t.Context(), 200*time.Millisecond)
		_, in := Request(r.nodes[1].Listen, true)
		_, out := Request(r.nodes[3].Listen, true)
		return errors.Join(in, out, r.refuse(cutOff, forged))
	})
	r.t.Logf("west has recovered %v after the partition", time.Since(began).Round(time.Millisecond))
	r.allAreUnder(past.ToRoot, key)
	if _, err := r.west.requestSVID("late"); status.Code(err) != codes.PermissionDenied {
		r.t.Errorf("the identity that was revoked during the partition asks west for a certificate: %v", err)
	}
	for _, l := range crossing {
		r.t.Logf("%s lost %d requests between the deadline and the recovery", l.name, l.Stop().Failed)
	}
	r.loads = slices.DeleteFunc(r.loads, func(l *ringLoad) bool { return slices.Contains(crossing, l) })
}

// gateNames waits until the parent's gate "issuers" has exactly one pending item, which contains all the words.
func (r *ringClusters) gateNames(id string, words ...string) {
	r.t.Helper()
	r.until(id, 2*time.Minute, fmt.Sprintf("the gate issuers names %q", words), func(document.Phase) error {
		s, err := r.status()
		if err != nil {
			return err
		}
		g := s.Rotation.gate("issuers")
		lacks := func(word string) bool { return !strings.Contains(g.Waiting[0], word) }
		if len(g.Waiting) != 1 || slices.ContainsFunc(words, lacks) {
			wait(r.t.Context(), 500*time.Millisecond) // each check starts a process
			return fmt.Errorf("it is %+v", g)
		}
		r.t.Logf("%s: the gate issuers waits for %q", r.at(), g.Waiting)
		return nil
	})
}

// admit requires that some Envoys accept a client's certificate.
func (r *ringClusters) admit(nodes []*ringNode, cert tls.Certificate) {
	r.t.Helper()
	for _, n := range nodes {
		if err := n.call(cert); err != nil {
			r.t.Errorf("%s refuses a certificate of %s: %v", n.Name, cert.Leaf.Issuer, err)
		}
	}
}

// refuse returns an error unless each Envoy rejects a client's certificate in the handshake.
func (r *ringClusters) refuse(nodes []*ringNode, cert tls.Certificate) error {
	const stat = "listener.inbound.ssl.fail_verify_error"
	for _, n := range nodes {
		before := n.Stats(r.t, stat)[stat]
		if err := n.call(cert); err == nil || n.Stats(r.t, stat)[stat] == before {
			wait(r.t.Context(), 100*time.Millisecond)
			return fmt.Errorf("%s answers the handshake with %v", n.Name, err)
		}
	}
	return nil
}

// enforcesCRLs revokes a serial. From then on, an Envoy rejects every issuer whose CRL it lacks.
func (r *ringClusters) enforcesCRLs() {
	r.t.Helper()
	if _, stderr, err := r.run(r.admin, "revoke", "0badc0de"); err != nil && exitCode(err) != 2 {
		r.t.Fatalf("revoke: %v: %s", err, stderr)
	}
	for _, n := range r.nodes {
		n.agent.WaitFor(r.t, waitTimeout, "serves CRLs", func() error {
			crls, err := n.agent.CRLs(r.t)
			if err == nil && len(crls) < len(r.sites) {
				err = fmt.Errorf("it has %d", len(crls))
			}
			return err
		})
	}
}

// allMoved waits until a planned rotation has passed every gate in every cluster.
func (r *ringClusters) allMoved(id string, old stolen) {
	r.t.Helper()
	r.allAreUnder(r.ends(id, "done", clustersLimit).ToRoot, old)
	for _, s := range r.sites {
		_, past, err := s.rotation()
		if err != nil || past.ID != id || past.Outcome != "done" || len(past.Overrides) > 0 {
			r.t.Errorf("the rotation in %s has finished as %+v: %v", s.name, past, err)
		}
	}
}

// allAreUnder is isUnder for every cluster.
func (r *ringClusters) allAreUnder(root string, old stolen) {
	r.t.Helper()
	r.allHaveOnly(root)
	r.isUnder(root, old)
}

// allHaveOnly waits until every CA has finished its rotation, and requires that it has only this root.
func (r *ringClusters) allHaveOnly(root string) {
	r.t.Helper()
	for _, s := range r.sites {
		Eventually(r.t, clustersLimit, s.name+" has finished its rotation", func() error {
			now, _, err := s.rotation()
			if now != nil {
				wait(r.t.Context(), 200*time.Millisecond)
				return fmt.Errorf("it is in phase %s", now.Phase)
			}
			return err
		})
		if have := s.authorities().roots; !slices.Equal(have, []string{root}) {
			r.t.Errorf("%s has the roots %v; want %s", s.name, have, root)
		}
	}
}

func (r *ringClusters) allHealthy() {
	r.t.Helper()
	r.allAreCurrent()
	for _, s := range r.sites {
		s.healthy()
	}
}

// phaseWalk takes one CA through the phases of a rotation. The store holds each phase until the leader has been killed
// in it, the other server has taken over, and the killed one is back.
type phaseWalk struct {
	*ringSite
	ahead  []document.Phase // the phases without a kill so far, and "" for the end
	let    func()           // allows the second of them
	killed *Server          // nil while both run
}

// holdPhases prepares killsLeaders. It must precede the start of the rotation.
func (r *ringClusters) holdPhases(phases []document.Phase) (walks []*phaseWalk) {
	for _, s := range r.sites {
		walks = append(walks, &phaseWalk{ringSite: s, ahead: append(slices.Clone(phases), ""), let: s.hold(phases[1])})
	}
	return walks
}

func (w *phaseWalk) passed(phase document.Phase) bool { return !slices.Contains(w.ahead, phase) }

// killsLeaders advances the walks, each at its own pace, until all have finished or pause returns true.
func (r *ringClusters) killsLeaders(walks []*phaseWalk, pause func() bool) {
	r.t.Helper()
	err := process.Poll(clustersLimit, func() (stop bool, _ error) {
		var errs []error
		for _, w := range walks {
			errs = append(errs, w.step())
		}
		if pause() {
			return true, nil
		}
		wait(r.t.Context(), 200*time.Millisecond)
		return r.t.Failed(), errors.Join(errs...)
	})
	if err != nil {
		r.t.Fatalf("killing the leaders in each phase: %v", err)
	}
}

// step does what is due, and returns nil once the leader has been killed in every phase.
func (w *phaseWalk) step() error {
	if len(w.ahead) == 1 {
		return nil
	}
	waiting := fmt.Errorf("%s has yet to pass phase %s", w.name, w.ahead[0])
	now, _, err := w.rotation()
	if err != nil || now == nil || now.Phase != w.ahead[0] {
		if w.killed != nil && err == nil {
			w.t.Fatalf("%s has left phase %s, although its store holds it: %+v", w.name, w.ahead[0], now)
		}
		return errors.Join(waiting, err)
	}
	switch leader := w.leader(); {
	case leader == nil || leader == w.killed:
	case w.killed == nil:
		w.t.Logf("%s: kill -9 of the leader of %s in phase %s", w.at(), w.name, now.Phase)
		w.killed = leader
		leader.Kill()
	default:
		w.killed.Start(w.t)
		w.killed.WaitReady(w.t)
		release := w.let
		w.killed = nil
		w.ahead = w.ahead[1:]
		if len(w.ahead) > 1 {
			w.let = w.hold(w.ahead[1])
		}
		release()
	}
	return waiting
}
