package compat

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// shortLived makes renewals, and so a rotation, take seconds.
const shortLived = "profile: {defaultTTL: 10s, maxTTL: 10s}"

// TestMixed runs released and current processes together, through issuance, renewal and a root rotation.
func TestMixed(t *testing.T) {
	t.Parallel()
	var wg sync.WaitGroup // the cases mostly wait, so they share one slot of -parallel
	defer wg.Wait()
	for name, run := range map[string]func(old, now site){
		"released agents": func(old, now site) { testAgents(now, old) },
		"released server": func(old, now site) { testAgents(old, now) },
		"released leader": func(old, now site) { testReplicas(old, old, now) },
		"current leader":  func(old, now site) { testReplicas(old, now, old) },
	} {
		wg.Go(func() { t.Run(name, func(t *testing.T) { run(newSite(t)) }) })
	}
}

// testAgents runs each mode of one version's agent, and that version's commands, against the other version's server.
func testAgents(server, client site) {
	server.configureServer("server", sqlite,
		shortLived+", rotation: {crossSign: true}, jwt: {}, "+client.configureNode("node"))
	server.run("authority init" + c)
	server.startServer()
	client.configureSidecar("agent", "")
	client.start("agent", "agent", "/readyz")
	client.startMachine()
	workloads := []*workload{client.watch("agent.sock"), client.watch("machine.sock")}
	client.write("jwt", server.await(fetchJWT))
	server.await("svid validate --audience test --socket machine.sock <jwt", billingID)
	client.start("agent", "node", "/readyz")
	client.awaitHTTP("node", "/metrics", nodeSVID)
	before := client.read("roots.pem")
	root := client.rotateRoot(c, workloads)
	client.checkNode(before, root)
	client.checkCrossSigned(before)
}

// checkCrossSigned checks that the agents and the writer pass on a chain that the retired root verifies.
func (s site) checkCrossSigned(formerRoots string) {
	for _, agent := range []string{"agent", "machine"} {
		s.await(fmt.Sprintf("svid fetch --socket %s.sock --write %[1]s-tls", agent))
		if err := s.verify(agent+"-tls", formerRoots); err != nil {
			s.Errorf("the old root does not verify the SVID from %s.sock: %v", agent, err)
		}
	}
}

// verify checks the SVID in a directory against some roots.
func (s site) verify(dir, roots string) error {
	text := []byte(s.read(dir + "/svid.pem"))
	chain, err := trust.ParseCertificates(text)
	check(s.T, err)
	options := x509.VerifyOptions{
		Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: chain[0].NotAfter,
	}
	options.Roots.AppendCertsFromPEM([]byte(roots))
	options.Intermediates.AppendCertsFromPEM(text)
	_, err = chain[0].Verify(options)
	return err
}

// checkNode checks a node agent after a rotation. Its socket serves only pods, so this relies on its metrics.
func (s site) checkNode(formerRoots string, root *x509.Certificate) {
	former, err := trust.ParseCertificates([]byte(formerRoots))
	check(s.T, err)
	metrics := s.awaitHTTP("node", "/metrics", nodeSVID, fmt.Sprintf("%x", root.SubjectKeyId))
	if strings.Contains(metrics, fmt.Sprintf("%x", former[0].SubjectKeyId)) {
		s.Errorf("the node agent still has the old root:\n%s", metrics)
	}
	s.awaitHTTP("node", "/readyz")
}

// testReplicas is the middle of a rolling upgrade: two versions share a store, each with an agent of the other. The
// leader's gates depend on the follower's status record.
func testReplicas(released, leader, follower site) {
	store := postgresStore(leader.T)
	follower.listen = process.FreeAddr(follower)
	leader.configureServer("server", "replica: a, "+store, shortLived)
	follower.configureServer("b/server", "replica: b, "+store, shortLived)
	leader.configureSidecar("agent", "")
	follower.configureSidecar("agent-b", "")
	released.run("authority init" + c)
	leader.startServer()
	leader.awaitHTTP("server", "/metrics", "chancery_ca_drives 1")
	follower.start("server", "b/server", "/readyz")
	follower.start("agent", "agent", "/readyz")
	leader.start("agent", "agent-b", "/readyz")
	workloads := []*workload{leader.watch("agent.sock"), leader.watch("agent-b.sock")}
	follower.rotateRoot(" -c b/server.yaml", workloads)

	// The leader revokes a certificate that only the follower's log has.
	serial := leader.field(leader.await("svid fetch -o json --socket agent-b.sock"), "serial")
	leader.await("revoke " + serial + c)
	follower.await("revoke list -c b/server.yaml", strings.TrimLeft(serial, "0"))
}

// rotateRoot waits for a renewal, rotates the root without an override, and returns the new root.
func (s site) rotateRoot(server string, workloads []*workload) *x509.Certificate {
	s.Helper()
	for _, w := range workloads {
		w.await("a renewal", func() bool { return len(w.serials) > 1 })
	}
	before := s.run(showRoots + server)
	s.await("rotate start --root" + server)
	s.Log(s.run("rotate status -w" + server))
	status := s.run("rotate status -o json" + server)
	var finished struct {
		Past []struct {
			Outcome   string
			Overrides []any
		}
	}
	check(s.T, json.Unmarshal([]byte(status), &finished))
	if len(finished.Past) != 1 || finished.Past[0].Outcome != "done" || len(finished.Past[0].Overrides) > 0 {
		s.Fatalf("the rotation did not finish by itself: %s", status)
	}
	after := s.run(showRoots + server)
	roots, err := trust.ParseCertificates([]byte(after))
	if err != nil || len(roots) != 1 || after == before {
		s.Fatalf("the root was not replaced: %v\n%s", err, after)
	}
	for _, w := range workloads {
		w.await("only the new root", func() bool { return slices.EqualFunc(w.roots, roots, (*x509.Certificate).Equal) })
	}
	return roots[0]
}

// workload follows the Workload API, and fails the test if an SVID does not verify against the roots sent with it.
type workload struct {
	*testing.T
	socket string

	mu      sync.Mutex
	serials map[string]bool // of its default SVIDs
	roots   []*x509.Certificate
	err     error // the stream's last
}

func (s site) watch(socket string) *workload {
	w := &workload{T: s.T, socket: socket, serials: map[string]bool{}}
	ctx, cancel := context.WithCancel(s.Context())
	var wg sync.WaitGroup
	wg.Go(func() { workloadapi.WatchX509Context(ctx, w, workloadapi.WithAddr("unix://"+s.Path(socket))) })
	s.Cleanup(func() {
		cancel()
		wg.Wait()
	})
	return w
}

func (w *workload) OnX509ContextUpdate(update *workloadapi.X509Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, svid := range update.SVIDs {
		at := x509svid.WithTime(svid.Certificates[0].NotAfter) // the update may have been delayed
		if _, _, err := x509svid.Verify(svid.Certificates, update.Bundles, at); err != nil {
			w.Errorf("%s served an SVID that does not verify: %v", w.socket, err)
		}
	}
	svid := update.DefaultSVID()
	w.serials[svid.Certificates[0].SerialNumber.String()] = true
	if bundle, ok := update.Bundles.Get(svid.ID.TrustDomain()); ok {
		w.roots = bundle.X509Authorities()
	}
}

func (w *workload) OnX509ContextWatchError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
}

func (w *workload) await(what string, done func() bool) {
	w.Helper()
	process.Eventually(w, timeout, w.socket+" serves "+what, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !done() {
			return errors.Join(fmt.Errorf("%d SVIDs so far, %d roots", len(w.serials), len(w.roots)), w.err)
		}
		return nil
	})
}
