package e2e

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestProgramsThatAResumeRescues rotates with default settings beside a Node.js client that keeps the old root.
func TestProgramsThatAResumeRescues(t *testing.T) {
	t.Parallel()
	Tool(t, "nodejs")
	s := startCrossSite(t, nil, []setup{nodeCallerSetup}, true)
	node := s.programs[0]
	check(t, contains(s.admin(t, "rotate", "plan", "--root"), "`chancery rotate cross-certificate resume` rescues it"))
	s.changeRoot("start", "--root", "--now")
	if node.call(s.files("client")) == nil {
		t.Fatal("the client works without the cross-certificate, so it has the new root")
	}
	began := time.Now()
	check(t, contains(s.admin(t, "rotate", "cross-certificate", "resume"), "makes java-spiffe fail"))
	check(t, node.awaitAnswer())
	t.Logf("the client works again after %s", time.Since(began).Round(time.Millisecond))
}

var withCrossSigning = map[string]any{"crossSign": true}

// TestProgramsWithOnlyTheOldRoot rotates the root beside programs that have no probe and never load the new root.
func TestProgramsWithOnlyTheOldRoot(t *testing.T) {
	t.Parallel()
	setups := []setup{grpcHealthSetup}
	if process.Full() {
		setups = append(setups, natsPingSetup, postgresSetup.withoutCRLs(), nodeCallerSetup, javaSetup)
	}
	s := startCrossSite(t, withCrossSigning, setups, true)
	finish := s.startTraffic()
	old := rootsOf(t, s.server)[0]
	s.changeRoot("start", "--root", "--now")
	s.awaitCrossCertificate(old)
	s.admin(t, "rotate", "commit")
	finish()

	// The control: each program depends on the cross-certificate.
	s.admin(t, "rotate", "cross-certificate", "stop")
	s.awaitCrossCertificate(nil)
	for _, p := range s.programs {
		err := p.call(s.files("client"))
		if err == nil {
			t.Errorf("%s works without the cross-certificate, so it has the new root", p.id)
		}
		t.Logf("%s without the cross-certificate: %v", p.id, err)
	}
	s.admin(t, "rotate", "cross-certificate", "resume")
	s.awaitCrossCertificate(old)
	for _, p := range s.programs {
		if err := p.awaitAnswer(); err != nil {
			t.Errorf("%s after the resume: %v", p.id, err)
		}
	}
}

// TestProgramsThroughTwoRotationsAndARollback shows that cross-certificates harm none of these programs.
func TestProgramsThroughTwoRotationsAndARollback(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	withCRLs := []setup{nginxWithCRLs, envoyWithCRLs}
	others := []setup{gnutlsWithRootCRLs, grpcHealthSetup, natsPingSetup, postgresSetup, nodeCallerSetup, javaSetup}
	s := startCrossSite(t, withCrossSigning, append(withCRLs, others...), false)
	longestChain := s.watchChains()
	finish := s.startTraffic()

	first := rootsOf(t, s.server)[0]
	second := s.changeRoot("start", "--root", "--now")
	s.awaitCrossCertificate(first)
	s.changeRoot("start", "--root", "--now")
	s.awaitCrossCertificate(second)
	if !s.changeRoot("rollback").Equal(second) {
		t.Error("the rollback did not return to the second root")
	}
	s.rollBackHalfway(second)
	finish()

	// The control: the CRLs are in use, also for a chain with a cross-certificate.
	s.changeRoot("start", "--root", "--now")
	s.awaitCrossCertificate(second)
	revoked := s.files("client")
	s.replaceSVID("client")
	for _, p := range s.programs[:len(withCRLs)] {
		Eventually(t, waitTimeout, p.id+" refuses a revoked SVID", func() error {
			return contains(fmt.Sprint(p.call(revoked)), "revoked")
		})
		check(t, p.awaitAnswer())
	}
	if n := longestChain(); n != 3 {
		t.Errorf("the longest chain had %d certificates; want the leaf, its issuer and one cross-certificate", n)
	}
}

// TestProgramsWithGnuTLSNeedOnlyTheRootsCRLs checks a limit that docs/identities/files.md states.
func TestProgramsWithGnuTLSNeedOnlyTheRootsCRLs(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	s := startCrossSite(t, nil, []setup{gnutlsWithRootCRLs}, false)
	p := s.programs[0]
	port, stop := s.files("client").servePeer()
	defer stop()
	check(t, requestWithGnuTLS(t.Context(), p, "crl.pem", port))
	check(t, contains(fmt.Sprint(requestWithGnuTLS(t.Context(), p, "tls/crl.pem", port)), "Error in the CRL verification"))
}

// TestProgramsThatDoNotReadTheNewRoots follows a stale reader from its writer to the status and the next plan.
func TestProgramsThatDoNotReadTheNewRoots(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	s := startCrossSite(t, withCrossSigning, nil, true)
	s.enroll("stale")
	s.watch("stale", "--format", "combined", "--", "true")
	s.files("stale") // the program starts
	s.changeRoot("start", "--root", "--now")

	s.awaitFinding("program.stale-roots", true)
	plan := s.admin(t, "rotate", "plan", "--root")
	_, unread, _ := strings.Cut(plan, "Not seen to open the current roots: ")
	unread, _, _ = strings.Cut(unread, ". Not verified")
	check(t, contains(unread, "/stale/tls"))
	check(t, contains(plan, "Verdict: it can start"))
	s.changeRoot("start", "--root", "--now") // a guess refuses nothing

	s.files("stale") // it restarts
	s.awaitFinding("program.stale-roots", false)
}

// awaitFinding waits until `status` has a finding, or lacks it.
func (s *crossSite) awaitFinding(id string, want bool) {
	s.t.Helper()
	tick := time.Tick(time.Second)
	Eventually(s.t, waitTimeout, fmt.Sprint(id, " is ", want), func() error {
		<-tick
		status, _, err := Run(s.t, "", "status", "-o", "json", "-c", s.server.Config) // a finding changes the exit code
		if status == "" || strings.Contains(status, id) != want {
			return errors.Join(err, errors.New(status))
		}
		return nil
	})
}

// crossSite has programs without probes. In a full run it has three replicas.
type crossSite struct {
	*programSite
	programs []*program
	calling  bool
}

func startCrossSite(t *testing.T, rotation map[string]any, setups []setup, mistaken bool) *crossSite {
	s := new(crossSite)
	if process.Full() {
		s.programSite = startReplicatedSite(t, rotation)
	} else {
		s.programSite = startProgramSite(t, serverYAML{Rotation: rotation})
	}
	for _, how := range setups {
		s.programs = append(s.programs, s.startProgram(how, mistaken, false))
	}
	s.awaitHealthy()
	return s
}

// startReplicatedSite is startProgramSite with three replicas. The machine joins one that is not the leader.
func startReplicatedSite(t *testing.T, rotation map[string]any) *programSite {
	var last *Server
	Tool(t, "postgresql")
	store := postgresStore(t)
	store.state["sealingKey"] = filepath.Join(SocketDir(t), "key")
	for i := range 3 {
		state := maps.Clone(store.state)
		state["replica"] = fmt.Sprint("chancery-", i)
		last = writeServer(t, serverYAML{State: state, IssuanceLog: "log", Rotation: rotation})
		if i == 0 {
			MustRun(t, "authority", "init", "-c", last.Config)
		}
		last.Start(t)
		last.WaitReady(t)
	}
	s := &programSite{machineAgent: joinMachineAgent(t, last, "vm"), t: t}
	s.startClient("client")
	return s
}

// startTraffic calls every program until finish, which fails the test if a request was lost.
func (s *crossSite) startTraffic() (finish func()) {
	var stops []func()
	for _, p := range s.programs {
		stops = append(stops, p.keepCalling())
	}
	s.calling = true
	s.awaitRequests()
	return func() {
		s.awaitRequests()
		s.calling = false
		for i, p := range s.programs {
			stops[i]()
			s.t.Logf("%s: %d requests, %d lost", p.id, p.ok+len(p.lost), len(p.lost))
			if len(p.lost) > 0 {
				s.t.Errorf("%s lost these requests:\n%v", p.id, errors.Join(p.lost...))
			}
		}
	}
}

// awaitRequests waits for three more requests to each program.
func (s *crossSite) awaitRequests() {
	made := func(p *program) int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.ok + len(p.lost)
	}
	for _, p := range s.programs {
		want := made(p) + 3
		Eventually(s.t, waitTimeout, p.id+" gets requests", func() error {
			if n := made(p); n < want {
				return fmt.Errorf("%d of %d", n, want)
			}
			return nil
		})
	}
}

// changeRoot runs a rotate command, waits for the rotation's end, and returns the only root that the client then has.
func (s *crossSite) changeRoot(args ...string) (root *x509.Certificate) {
	s.t.Helper()
	before := pkitest.Must(parseCerts(s.files("client").roots))[0]
	s.admin(s.t, append([]string{"rotate"}, args...)...)
	Eventually(s.t, waitTimeout, "the client has only another root", func() error {
		roots := pkitest.Must(parseCerts(s.files("client").roots))
		root = roots[0]
		if len(roots) != 1 || root.Equal(before) {
			return errors.New("it has the previous root")
		}
		return nil
	})
	s.awaitIdle()
	check(s.t, s.files("client").isUnder(root))
	if s.calling {
		s.awaitRequests()
	}
	return root
}

// rollBackHalfway rolls back while half of the identities are under a new root. The hashes of their paths put the
// client into that half, and leave nginx, Envoy and GnuTLS out.
func (s *crossSite) rollBackHalfway(current *x509.Certificate) {
	s.admin(s.t, "rotate", "start", "--root", "--now", "--share", "50")
	s.awaitCrossCertificate(current)
	s.awaitRequests()
	s.admin(s.t, "rotate", "rollback")
	s.awaitIdle()
	check(s.t, s.files("client").isUnder(current))
}

func (s *crossSite) awaitIdle() {
	s.t.Helper()
	s.awaitStatus("the rotation has ended", func(status *programStatus) error {
		if status.Rotation != nil {
			return errors.New("it is in progress")
		}
		return nil
	})
}

// awaitCrossCertificate waits until the client's SVID has one cross-certificate from a root, or none if that is nil.
func (s *crossSite) awaitCrossCertificate(signer *x509.Certificate) {
	s.t.Helper()
	Eventually(s.t, waitTimeout, "the client has the expected chain", func() error {
		switch chain := s.files("client").pair.Certificate; {
		case signer == nil && len(chain) == 2:
			return nil
		case signer != nil && len(chain) == 3:
			return pkitest.Must(x509.ParseCertificate(chain[2])).CheckSignatureFrom(signer)
		default:
			return fmt.Errorf("it has %d certificates", len(chain))
		}
	})
}

// watchChains follows all SVIDs of the machine until stop, which returns the length of the longest chain.
func (s *crossSite) watchChains() (stop func() int) {
	ctx, cancel := context.WithCancel(s.t.Context())
	w := new(chainWatcher)
	var wg sync.WaitGroup
	wg.Go(func() { workloadapi.WatchX509Context(ctx, w, workloadapi.WithAddr("unix://"+s.socket)) })
	return func() int {
		cancel()
		wg.Wait()
		return w.longest
	}
}

type chainWatcher struct{ longest int }

func (w *chainWatcher) OnX509ContextUpdate(update *workloadapi.X509Context) {
	for _, svid := range update.SVIDs {
		w.longest = max(w.longest, len(svid.Certificates))
	}
}

// OnX509ContextWatchError has nothing to do: the client reconnects, and rotations wait for it.
func (*chainWatcher) OnX509ContextWatchError(error) {}
