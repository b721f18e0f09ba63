package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/pki"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/rotate/staged"
)

// These tests change a source, or the config, while nobody has asked for a rotation.

func sourceTest(t *testing.T, quick bool, f func(*testing.T)) {
	t.Parallel()
	if !quick {
		onlyInFullSuite(t)
	}
	inBubble(t, f)
}

func (m *sourceMesh) rotateTo(with string) error {
	return m.servers[1].rotation.Start(m.t.Context(), "test", staged.Asked{
		Kind: document.KindRoot, Reason: document.ReasonAsked, NewRoot: must(staged.ParseNewRoot(with)),
	})
}

func (m *sourceMesh) change(what string) {
	m.t.Helper()
	m.check(m.servers[1].rotation.Change(m.t.Context(), "test", staged.Change{What: what}))
}

// The follower's files change first, and it restarts long before the leader's do. The state is that of 0.3.0.
func TestFilesReplacedAtDifferentTimes(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		old, next := newSource(t, "root-in-files", "old"), newSource(t, "root-in-files", "new")
		m := startSourceMesh(t, old, "")
		defer m.watchPeers()()
		m.check(m.servers[0].authority.Change(t.Context(), func(d *document.Document) error {
			d.DropOptional(document.FollowedFormat)
			d.SetFormat(document.FollowedFormat, "the test")
			return nil
		}))
		m.check(m.keeps(old, false)())
		m.supply(next, 1)
		m.within(10*time.Second, m.keeps(old, true))
		m.restart()
		m.throughout(time.Now().Add(5*time.Minute), m.ready, m.inPhase(document.PhaseDistribute))
		m.supply(next, 0)
		m.within(3*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)), m.inPhase(""), m.keeps(old, false),
			m.keeps(next, false), m.reports())
		if format := m.servers[0].authority.Document().Format; format != document.FollowedFormat {
			t.Errorf("the state has format %d", format)
		}
	})
}

// A new pod has the new files at once, and never had the old key. It gets that key from the other replica.
func TestReplicaStartsWithReplacedFiles(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		old, next := newSource(t, "files", "old"), newSource(t, "files", "new")
		m := startSourceMesh(t, old, "")
		defer m.watchPeers()()
		m.stops[1]()
		m.supply(next, 1)
		m.startReplica(1)
		m.within(time.Minute, m.ready, m.keeps(old, true))
		m.supply(next, 0)
		m.within(3*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)))
	})
}

// The files are replaced again in each phase. The last ones win, and no restart loses a key that still signs.
func TestFilesReplacedTwice(t *testing.T) {
	t.Parallel()
	for _, phase := range []document.Phase{"distribute", "activate", "reissue", "retire"} {
		t.Run(string(phase), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T) {
				m := startSourceMesh(t, newSource(t, "root-in-files", "first"), "")
				defer m.watchPeers()()
				m.holdPhases()
				m.supply(newSource(t, "root-in-files", "second"), 0, 1)
				m.within(3*sourceTTL, func() error {
					err := m.inPhase(phase)()
					if err != nil {
						m.release()
					}
					return err
				})
				third := newSource(t, "root-in-files", "third")
				m.supply(third, 0, 1)
				time.Sleep(10 * time.Second)
				m.restart()
				m.within(6*sourceTTL, func() error { m.release(); return m.trustsOnly(pki.ID(third.root.Cert))() })
			})
		})
	}
}

// If the files are replaced while no server runs, nothing can sign under the old root, so the gates are not waited for.
func TestFilesReplacedWhileStopped(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		next := newSource(t, "files", "new")
		m := startSourceMesh(t, newSource(t, "files", "old"), "")
		must(m.issue(time.Hour))
		m.stops[0]()
		m.stops[1]()
		m.supply(next, 0, 1)
		m.startReplica(0)
		m.startReplica(1)
		m.throughout(time.Now().Add(110*time.Second), m.unready)
		m.within(time.Minute, m.ready, m.issues)
		if r := m.state().Rotation; len(r.Overrides) == 0 || r.Overrides[0].Actor != "policy" {
			t.Errorf("the rotation is %+v", r)
		}
	})
}

// During the first manual step the key stays out of the state. An aborted rotation removes it again.
func TestKeyIsKeptOnlyAsLongAsNeeded(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		old, next := newSource(t, "files", "old"), newSource(t, "files", "new")
		m := startSourceMesh(t, old, "")
		defer m.watchPeers()()
		must(m.issue(time.Hour)) // holds the phase distribute
		m.supplyWith(old, next, 0, 1)
		m.within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.throughout(time.Now().Add(5*time.Minute), m.keeps(old, false))
		m.supplyWith(next, old, 0, 1)
		m.within(10*time.Second, m.keeps(old, true))
		m.restart()
		m.change("abort")
		m.throughout(time.Now().Add(20*time.Minute), m.keeps(old, true), m.ready, m.inPhase(""))
		m.check(m.reports("source.unused", "restore the previous files")())
		m.supply(old, 0, 1)
		m.within(time.Minute, m.keeps(old, false), m.reports())
		m.restart()
	})
}

// After an abort, the files get another issuer under the old root. The kept key goes when its SVIDs have expired, even
// if no running server has seen it in the files.
func TestKeptKeyOfAReplacedIssuerIsRemoved(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		old := newSource(t, "files", "old")
		m := newSourceMesh(t, old, "cluster.local", "")
		m.startReplicas()
		m.holdPhases()
		m.supply(newSource(t, "files", "new"), 0, 1)
		m.within(time.Minute, m.keeps(old, true))
		m.release()
		m.change("abort")
		renewed := *old
		renewed.signer = pkitest.New(t, "another middle", old.root)
		m.supply(&renewed, 0, 1)
		m.within(2*sourceTTL, func() error {
			if m.servers[1].authority.InUse().SKI() != pki.ID(renewed.signer.Cert) {
				return errors.New("the new issuer does not sign")
			}
			return nil
		})
		m.stops[0]()
		m.stops[1]()
		time.Sleep(ca.DefaultMaxTTL - 5*time.Minute)
		m.startReplicas()
		m.throughout(time.Now().Add(5*time.Minute), m.keeps(old, true))
		m.within(15*time.Minute, m.keeps(old, false))
	})
}

// Files that stay in the config after a move to another source never take the CA back.
func TestLeftoverFilesOnlyOfferTheirRoot(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		m := startSourceMesh(t, newSource(t, "root-in-files", "old"), "")
		defer m.watchPeers()()
		m.check(m.rotateTo("")) // the root's key is on the server, so the default is to generate one
		m.within(3*sourceTTL, m.inPhase(""), m.reports("source.unused", "issuer"))
		root, renewed := m.activeRoot(), newSource(t, "root-in-files", "renewed")
		m.supply(renewed, 0, 1)
		m.within(time.Minute, m.reports("root.offered", pki.Fingerprint(renewed.root.Cert)))
		m.restart()
		m.throughout(time.Now().Add(10*time.Minute), m.trustsOnly(root))
	})
}

// A parent that moves to a new root changes nothing, even beyond its issuer's expiry, until an admin accepts the root.
func TestParentAloneAddsNoRoot(t *testing.T) {
	t.Parallel()
	for _, late := range []bool{false, true} {
		t.Run(fmt.Sprint("expired=", late), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T) {
				parent := newSource(t, "parent-files", "parent")
				parent.lifetime = time.Hour
				m := startSourceMesh(t, parent, "")
				stop, old := m.watchPeers(), m.activeRoot()
				defer stop()
				next := newSource(t, "parent-files", "parent")
				m.supply(next)
				fingerprint := pki.Fingerprint(next.root.Cert)
				m.within(35*time.Minute, m.reports("root.offered", "--new-root "+fingerprint))
				if err := m.rotateTo(""); err == nil || !strings.Contains(err.Error(), "--new-root "+fingerprint) {
					t.Errorf("without a new root: %v", err)
				}
				if err := m.rotateTo(pki.Fingerprint(next.signer.Cert)); err == nil {
					t.Error("a rotation started with a wrong fingerprint")
				}
				m.check(m.trustsOnly(old)())
				if late {
					stop()
					time.Sleep(time.Hour)
					if m.check(m.unready()); len(m.state().Authorities) != 2 || m.activeRoot() != old {
						t.Fatalf("the state has %+v", m.state().Authorities)
					}
				}
				m.check(m.rotateTo(fingerprint))
				m.within(3*time.Minute, m.ready)
				m.within(3*sourceTTL, m.inPhase(""), m.trustsOnly(pki.ID(next.root.Cert)), m.reports())
			})
		})
	}
}

// Both sides keep renewing while a migration waits for longer than their issuers live. The config steers it.
func TestBothSourcesRenewWhileAMigrationWaits(t *testing.T) {
	t.Parallel()
	for _, kinds := range [][2]string{{"parent", "parent-files"}, {"key-store", "parent"}, {"parent", "sealed"}} {
		t.Run(kinds[0]+"/"+kinds[1], func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T) {
				const lifetimes = "lifetimes: {issuer: 30m}\n"
				from, to := newSource(t, kinds[0], "old"), newSource(t, kinds[1], "new")
				from.lifetime, to.lifetime = 30*time.Minute, 30*time.Minute
				m := startSourceMesh(t, from, lifetimes)
				defer m.watchPeers()()
				with, root := staged.Generate, m.activeRoot()
				if to.root != nil {
					with = pki.Fingerprint(to.root.Cert)
				}
				steer := func(more string) {
					m.extra = lifetimes + fmt.Sprintf("rotation: {replace: {root: %q, with: %q, trustDomain: mesh.example, %s}}\n",
						root, with, more)
					m.roll()
				}
				m.supply(to)
				m.current, m.previous = to, from
				steer("share: 0, paused: true")
				m.within(time.Minute, m.inPhase(document.PhasePrepare))
				m.throughout(time.Now().Add(70*time.Minute), m.ready, m.inPhase(document.PhasePrepare))
				steer("share: 0")
				m.within(2*sourceTTL, m.inPhase(document.PhaseIssue))
				m.throughout(time.Now().Add(70*time.Minute), m.ready, m.inPhase(document.PhaseIssue))
				steer("share: 100")
				m.within(4*sourceTTL, func() error {
					if m.state().Domain != "mesh.example" {
						return errors.New("the trust domain has not changed")
					}
					return nil
				})
				m.throughout(time.Now().Add(70*time.Minute), m.ready)
				m.check(m.trustsOnly(m.activeRoot())())
			})
		})
	}
}

// A rotation from the config starts once, even after more rotations than the state remembers.
func TestAbortedReplacementStaysAborted(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		const lifetimes = "lifetimes: {issuer: 10m}\n"
		m := startSourceMesh(t, newSource(t, "sealed", "old"), lifetimes+"rotation: {replace: {root: abcd, with: generate}}\n")
		root := m.activeRoot()
		m.within(time.Minute, m.reports("rotation.config", "the active root is "+root))
		m.extra = lifetimes + fmt.Sprintf("rotation: {replace: {root: %q, with: generate, paused: true}}\n", root)
		m.roll()
		m.within(time.Minute, m.inPhase(document.PhasePrepare))
		m.change("abort")
		m.throughout(time.Now().Add(2*time.Hour), m.trustsOnly(root))
		if past := m.state().Past; len(past) != document.MaxPast+1 || past[document.MaxPast].Outcome != "aborted" {
			t.Errorf("the state remembers %+v", past)
		}
	})
}

// An edit of the sources does not stop a server that can still sign, and a finding names the key.
func TestEditedSourcesDoNotStopTheServer(t *testing.T) {
	sourceTest(t, true, func(t *testing.T) {
		m := startSourceMesh(t, newSource(t, "sealed", "old"), "")
		defer m.watchPeers()()
		root := m.activeRoot()
		for _, c := range []struct{ edit, id, part string }{
			{"issuer: {tls: nowhere}", "issuer-files.unusable", "nowhere"},
			{"parent: {files: {tls: nowhere}}", "source.unused parent", "nowhere"},
			{"parent: {certManager: {kubeconfig: nowhere, namespace: a, issuer: b}}", "source.missing parent", "nowhere"},
			{"keys: {secrets: {kubeconfig: nowhere, namespace: a}}", "source.missing keys", "nowhere"},
			{"previous: {keys: {secrets: {kubeconfig: nowhere, namespace: a}}}", "source.missing previous.keys", "nowhere"},
		} {
			m.extra = c.edit + "\n"
			m.restart()
			m.within(time.Minute, m.reports(c.id, c.part), m.trustsOnly(root))
		}
	})
}

// With the files lost for good, the servers start unready, and one command gives them a root of their own.
func TestLostFilesAreReplaced(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		m := startSourceMesh(t, newSource(t, "files", "old"), "")
		m.current = newSource(t, "sealed", "new")
		for i := range m.servers {
			m.stops[i]()
			m.check(os.RemoveAll(filepath.Join(m.dir, fmt.Sprint("ca-", i), "ca")))
		}
		m.startReplica(0)
		m.startReplica(1)
		m.within(time.Minute, m.unready, m.reports("source.missing issuer", "--new-root generate"))
		m.check(m.rotateTo(staged.Generate))
		m.within(5*time.Minute, m.ready, m.issues)
	})
}

// The stolen key cannot return under a new root, whatever name and key identifier it gets.
func TestTaintedKeyIsNotCertifiedAgain(t *testing.T) {
	sourceTest(t, false, func(t *testing.T) {
		old, next := newSource(t, "files", "old"), newSource(t, "files", "new")
		m := startSourceMesh(t, old, "")
		defer m.watchPeers()()
		m.check(m.servers[0].rotation.Start(t.Context(), "test", staged.Asked{
			Kind: document.KindIssuer, Reason: document.ReasonCompromised, NewRoot: staged.NewRoot{Certificate: next.root.Cert},
		}))
		reused := *next
		reused.signer = pkitest.New(t, "another name", next.root, func(s *pkitest.Spec) {
			s.Key, s.SubjectKeyId = old.signer.Key, []byte("another identifier")
		})
		m.supply(&reused, 0, 1)
		m.within(time.Minute, m.reports("issuer-files.unusable", "compromised"))
		m.throughout(time.Now().Add(5*time.Minute), m.inPhase(document.PhaseDistribute))
		m.supply(next, 0, 1)
		m.within(2*sourceTTL, m.trustsOnly(pki.ID(next.root.Cert)), m.inPhase(""))
		m.supply(&reused, 0, 1) // only the ID of the stolen key is left in the state
		m.within(time.Minute, m.reports("issuer-files.unusable", "compromised"))
	})
}

func TestReplaceConfigErrors(t *testing.T) {
	for text, want := range map[string]string{
		"{with: generate}":                                                "root: \"\" is neither",
		"{root: xyz, with: generate}":                                     "root: \"xyz\" is neither",
		"{root: ab}":                                                      "with is missing",
		"{root: ab, with: 'sha256:12'}":                                   "with: \"sha256:12\" is not a fingerprint",
		"{root: ab, with: generate, reason: files}":                       "reason: \"files\" is unknown",
		"{root: ab, with: generate, deadline: 2m}":                        "deadline: only a rotation",
		"{root: ab, with: generate, share: 5, reason: compromised}":       "share: a rotation for a compromised key",
		"{root: ab, with: generate, trustDomain: 'A B'}":                  "trustDomain: ",
		"{root: ab, with: generate, trustDomain: a, share: 101}":          "share: 101",
		"{root: ab, with: generate, trustDomain: a, reason: compromised}": "reason: a migration has none",
	} {
		_, err := parseConfig([]byte(minimal+"rotation: {replace: "+text+"}"), "/c/server.yaml")
		if err == nil || !strings.Contains(err.Error(), "rotation.replace."+want) {
			t.Errorf("%s: got %v; want %q", text, err, want)
		}
	}
}

// A replica whose `keys` was changed or removed cannot sign. Its error has the steps, and they work afterwards.
func TestChangedKeyStoreNamesTheStepsAndLosesNothing(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"key-store", "sealed"} {
		t.Run(kind, func(t *testing.T) {
			sourceTest(t, kind == "key-store", func(t *testing.T) {
				old := newSource(t, "key-store", "old")
				m := startSourceMesh(t, old, "")
				defer m.watchPeers()()
				m.stops[1]()
				m.current = newSource(t, kind, "new")
				before := m.servers[0].authority.Document().KeyRefs()
				_, err := Open(t.Context(), m.settings(1), discard)
				for _, part := range []string{"former value of `keys` under `previous.keys`", "`chancery rotate start --root`"} {
					if err == nil || !strings.Contains(err.Error(), part) {
						t.Fatalf("got %v; want %q", err, part)
					}
				}
				keysLeft := func() (n int) {
					for ref := range before {
						if _, err := old.store.Open(t.Context(), ref); err == nil {
							n++
						}
					}
					return n
				}
				if n := keysLeft(); n != 2 {
					t.Fatalf("the former store has %d keys; want those of the root and the issuer", n)
				}
				m.previous = old
				m.roll()
				m.check(m.rotateTo(""))
				m.within(3*sourceTTL, m.inPhase(""), m.reports("source.unused previous.keys"))
				if n := keysLeft(); n != 0 {
					t.Errorf("the former store still has %d keys", n)
				}
				m.previous = nil
				m.restart()
			})
		})
	}
}
