package server

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// These tests change a source, or the config, while nobody has asked for a rotation.

// The follower's files change first, and it restarts long before the leader's do.
func TestFilesReplacedAtDifferentTimes(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		old := newSource(w, "root-in-files", "old")
		next := newSource(w, "root-in-files", "new")
		m := startFrom(w, old)
		defer m.Always(m.podsWork)()
		m.Check(m.keeps(old, false)())
		next.Supply(nil, m.Replicas[1])
		m.Within(10*time.Second, m.keeps(old, true))
		m.restart()
		m.Throughout(time.Now().Add(5*time.Minute), m.ready, m.inPhase(document.PhaseDistribute))
		next.Supply(nil, m.Replicas[0])
		m.Within(3*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""), m.keeps(old, false),
			m.keeps(next, false), m.reportsOnly())
	})
}

// A new pod has the new files at once, and never had the old key. It gets that key from the other replica.
func TestReplicaStartsWithReplacedFiles(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		old := newSource(w, "files", "old")
		next := newSource(w, "files", "new")
		m := startFrom(w, old)
		defer m.Always(m.podsWork)()
		m.Replicas[1].Stop()
		next.Supply(nil, m.Replicas[1])
		m.startReplica(1)
		m.Within(time.Minute, m.ready, m.keeps(old, true))
		next.Supply(nil, m.Replicas[0])
		m.Within(3*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)))
	})
}

// The files are replaced again in each phase. The last ones win, and no restart loses a key that still signs.
func TestFilesReplacedTwice(t *testing.T) {
	t.Parallel()
	for _, phase := range []document.Phase{"distribute", "activate", "reissue", "retire"} {
		t.Run(string(phase), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				m := startFrom(w, newSource(w, "root-in-files", "first"))
				defer m.Always(m.podsWork)()
				m.holdPhases()
				m.supply(newSource(w, "root-in-files", "second"))
				m.Within(3*sourceTTL, func() error {
					err := m.inPhase(phase)()
					if err != nil {
						m.release()
					}
					return err
				})
				third := newSource(w, "root-in-files", "third")
				m.supply(third)
				time.Sleep(10 * time.Second)
				m.restart()
				m.Within(6*sourceTTL, func() error { m.release(); return m.trustsOnly(pki.ID(third.Root.Cert))() })
			})
		})
	}
}

// If the files are replaced while no server runs, and no server has kept the old key, nothing can sign under the old
// root. The gates are then not waited for.
func TestFilesReplacedWhileStopped(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		next := newSource(w, "files", "new")
		m := startFrom(w, newSource(w, "files", "old"), "issuer: {cacerts: ca, forgetKey: true}")
		must(m.issue(time.Hour))
		m.stopReplicas()
		m.supply(next)
		m.startReplica(0)
		m.startReplica(1)
		m.Throughout(time.Now().Add(110*time.Second), m.unready)
		m.Within(time.Minute, m.ready, m.issues)
		if r := m.state().Rotation; len(r.Overrides) == 0 || r.Overrides[0].Actor != "policy" {
			t.Errorf("the rotation is %+v", r)
		}
	})
}

// During the first manual step the key stays out of the state. An aborted rotation removes it again.
func TestKeyIsKeptOnlyAsLongAsNeeded(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		old := newSource(w, "files", "old")
		next := newSource(w, "files", "new")
		m := startFrom(w, old)
		defer m.Always(m.podsWork)()
		must(m.issue(time.Hour)) // blocks the rotation in the distribute phase
		old.Supply(next, m.Replicas...)
		m.Within(time.Minute, m.inPhase(document.PhaseDistribute))
		m.Throughout(time.Now().Add(5*time.Minute), m.keeps(old, false))
		next.Supply(old, m.Replicas...)
		m.Within(10*time.Second, m.keeps(old, true))
		m.restart()
		m.change("abort")
		m.Throughout(time.Now().Add(20*time.Minute), m.keeps(old, true), m.ready, m.inPhase(""))
		m.Check(m.reportsOnly("source.unused", "restore the previous files")())
		m.supply(old)
		m.Within(time.Minute, m.keeps(old, false), m.reportsOnly())
		m.restart()
	})
}

// After an abort, the files get another issuer under the old root. The kept key goes when its SVIDs have expired, even
// if no running server has seen it in the files.
func TestKeptKeyOfAReplacedIssuerIsRemoved(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		old := newSource(w, "files", "old")
		m := newSourceCA(w, "ca", 2)
		m.createFrom(old)
		m.startReplicas()
		m.holdPhases()
		m.supply(newSource(w, "files", "new"))
		m.Within(time.Minute, m.keeps(old, true))
		m.release()
		m.change("abort")
		renewed := issuerUnder(w, old.Root, "another middle")
		m.supply(renewed)
		m.Within(2*sourceTTL, func() error {
			if m.servers[1].state.authority.Signing.InUse().SKI() != pki.ID(renewed.Signer.Cert) {
				return errors.New("the new issuer does not sign")
			}
			return nil
		})
		m.stopReplicas()
		time.Sleep(ca.DefaultMaxTTL - 5*time.Minute)
		m.startReplicas()
		m.Throughout(time.Now().Add(5*time.Minute), m.keeps(old, true))
		m.Within(15*time.Minute, m.keeps(old, false))
	})
}

// Files left in the config after a move to another source never switch the CA back to them.
func TestLeftoverFilesOnlyOfferTheirRoot(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "root-in-files", "old"))
		defer m.Always(m.podsWork)()
		m.Check(m.rotateTo("")) // the root's key is on the server, so the default is to generate one
		m.Within(3*sourceTTL, m.inPhase(""), m.reportsOnly("source.unused", "issuer"))
		root := m.activeRoot()
		renewed := newSource(w, "root-in-files", "renewed")
		m.supply(renewed)
		m.Within(time.Minute, m.reportsOnly("root.offered", pki.Fingerprint(renewed.Root.Cert)))
		m.restart()
		m.Throughout(time.Now().Add(10*time.Minute), m.trustsOnly(root))
	})
}

// A parent that moves to a new root changes nothing, even beyond its issuer's expiry, until an admin accepts the root.
func TestParentAloneAddsNoRoot(t *testing.T) {
	t.Parallel()
	for _, late := range []bool{false, true} {
		t.Run(fmt.Sprint("expired=", late), func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				parent := newSource(w, "parent-files", "parent")
				parent.Lifetime = time.Hour
				m := startFrom(w, parent)
				stop := m.Always(m.podsWork)
				old := m.activeRoot()
				defer stop()
				next := newSource(w, "parent-files", "parent")
				m.supply(next)
				fingerprint := pki.Fingerprint(next.Root.Cert)
				m.Within(35*time.Minute, m.reportsOnly("root.offered", "--new-root "+fingerprint))
				if err := m.rotateTo(""); err == nil || !strings.Contains(err.Error(), "--new-root "+fingerprint) {
					t.Errorf("without a new root: %v", err)
				}
				if err := m.rotateTo(pki.Fingerprint(next.Signer.Cert)); err == nil {
					t.Error("a rotation started with a wrong fingerprint")
				}
				m.Check(m.trustsOnly(old)())
				if late {
					stop()
					time.Sleep(time.Hour)
					if m.Check(m.unready()); len(m.state().Authorities) != 2 || m.activeRoot() != old {
						t.Fatalf("the state has %+v", m.state().Authorities)
					}
				}
				m.Check(m.rotateTo(fingerprint))
				m.Within(3*time.Minute, m.ready)
				m.Within(3*sourceTTL, m.inPhase(""), m.trustsOnly(pki.ID(next.Root.Cert)), m.reportsOnly())
			})
		})
	}
}

// Both sides keep renewing while a migration waits for longer than their issuers live. The config steers it.
func TestBothSourcesRenewWhileAMigrationWaits(t *testing.T) {
	t.Parallel()
	for _, kinds := range [][2]string{{"parent", "parent-files"}, {"key-store", "parent"}, {"parent", "sealed"}} {
		t.Run(kinds[0]+"/"+kinds[1], func(t *testing.T) {
			sourceTest(t, false, func(t *testing.T, w *world.World) {
				const lifetimes = "lifetimes: {issuer: 30m}"
				from := newSource(w, kinds[0], "old")
				to := newSource(w, kinds[1], "new")
				from.Lifetime = 30 * time.Minute
				to.Lifetime = 30 * time.Minute
				m := startFrom(w, from, lifetimes)
				defer m.Always(m.podsWork)()
				with := planner.Generate
				root := m.activeRoot()
				if to.Root != nil {
					with = pki.Fingerprint(to.Root.Cert)
				}
				steer := func(more string) {
					m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: %q, trustDomain: mesh.example, %s}}",
						root, with, more)
					m.roll()
				}
				m.supply(to)
				m.Source = to
				m.Previous = from
				steer("share: 0, paused: true")
				m.Within(time.Minute, m.inPhase(document.PhasePrepare))
				m.Throughout(time.Now().Add(70*time.Minute), m.ready, m.inPhase(document.PhasePrepare))
				steer("share: 0")
				m.Within(2*sourceTTL, m.inPhase(document.PhaseIssue))
				m.Throughout(time.Now().Add(70*time.Minute), m.ready, m.inPhase(document.PhaseIssue))
				steer("share: 100")
				m.Within(4*sourceTTL, func() error {
					if m.state().Domain != "mesh.example" {
						return errors.New("the trust domain has not changed")
					}
					return nil
				})
				m.Throughout(time.Now().Add(70*time.Minute), m.ready)
				m.Check(m.trustsOnly(m.activeRoot())())
			})
		})
	}
}

// A rotation from the config starts once, even after more rotations than the state remembers.
func TestAbortedReplacementStaysAborted(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		const lifetimes = "lifetimes: {issuer: 10m}"
		m := startFrom(w, newSource(w, "sealed", "old"), lifetimes, "rotation: {replace: {root: abcd, with: generate}}")
		root := m.activeRoot()
		m.Within(time.Minute, m.reportsOnly("rotation.config", "the active root is "+root))
		m.Config["rotation"] = fmt.Sprintf("{replace: {root: %q, with: generate, paused: true}}", root)
		m.roll()
		m.Within(time.Minute, m.inPhase(document.PhasePrepare))
		m.change("abort")
		m.Within(10*time.Second, m.trustsOnly(root))
		m.Throughout(time.Now().Add(2*time.Hour), m.trustsOnly(root))
		if past := m.state().Past; len(past) != document.MaxPast+1 || past[document.MaxPast].Outcome != "aborted" {
			t.Errorf("the state remembers %+v", past)
		}
	})
}

// An edit of the sources does not stop a server that can still sign, and a finding names the key.
func TestEditedSourcesDoNotStopTheServer(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "sealed", "old"))
		defer m.Always(m.podsWork)()
		root := m.activeRoot()
		for _, c := range []struct{ edit, id, part string }{
			{"issuer: {tls: nowhere}", "issuer-files.unusable", "nowhere"},
			{"parent: {files: {tls: nowhere}}", "source.unused parent", "nowhere"},
			{"parent: {certManager: {kubeconfig: nowhere, namespace: a, issuer: b}}", "source.missing parent", "nowhere"},
			{"keys: {secrets: {kubeconfig: nowhere, namespace: a}}", "source.missing keys", "nowhere"},
			{"previous: {keys: {secrets: {kubeconfig: nowhere, namespace: a}}}", "source.missing previous.keys", "nowhere"},
		} {
			key, value, _ := strings.Cut(c.edit, ": ")
			m.Config[key] = value
			m.restart()
			delete(m.Config, key)
			m.Within(time.Minute, m.reportsOnly(c.id, c.part), m.trustsOnly(root))
		}
	})
}

// With the files lost for good, the servers start unready, and one command gives them a root of their own.
func TestLostFilesAreReplaced(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "files", "old"))
		m.Source = newSource(w, "sealed", "new")
		for _, r := range m.Replicas {
			r.Stop()
			m.Check(os.RemoveAll(r.Path("ca")))
		}
		m.startReplica(0)
		m.startReplica(1)
		m.Within(time.Minute, m.unready, m.reportsOnly("source.missing issuer", "--new-root generate"))
		m.Check(m.rotateTo(planner.Generate))
		m.Within(5*time.Minute, m.ready, m.issues)
	})
}

// The stolen key cannot return under a new root, whatever name and key identifier it gets.
func TestTaintedKeyIsNotCertifiedAgain(t *testing.T) {
	sourceTest(t, false, func(t *testing.T, w *world.World) {
		old := newSource(w, "files", "old")
		next := newSource(w, "files", "new")
		m := startFrom(w, old)
		defer m.Always(m.podsWork)()
		m.Check(m.rotateAt(0, planner.Request{
			Kind: document.KindIssuer, Reason: document.ReasonCompromised, NewRoot: planner.NewRoot{Certificate: next.Root.Cert},
		}))
		reused := issuerUnder(w, next.Root, "another name", func(s *pkitest.Spec) {
			s.Key = old.Signer.Key
			s.SubjectKeyId = []byte("another identifier")
		})
		m.supply(reused)
		m.Within(time.Minute, m.reportsOnly("issuer-files.unusable", "compromised"))
		m.Throughout(time.Now().Add(5*time.Minute), m.inPhase(document.PhaseDistribute))
		m.supply(next)
		m.Within(2*sourceTTL, m.trustsOnly(pki.ID(next.Root.Cert)), m.inPhase(""))
		m.supply(reused) // only the ID of the stolen key is left in the state
		m.Within(time.Minute, m.reportsOnly("issuer-files.unusable", "compromised"))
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
		"{root: ab, with: generate, trustDomain: a, reason: compromised}": "reason: a migration can only have `now`",
	} {
		_, err := parseConfig([]byte(minimal+"rotation: {replace: "+text+"}"), "/c/server.yaml", nil)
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
			sourceTest(t, kind == "key-store", func(t *testing.T, w *world.World) {
				old := newSource(w, "key-store", "old")
				m := startFrom(w, old)
				defer m.Always(m.podsWork)()
				m.Replicas[1].Stop()
				m.Source = newSource(w, kind, "new")
				before := m.servers[0].state.authority.Document().KeyRefs()
				err := m.Replicas[1].Start()
				for _, part := range []string{"former value of `keys` under `previous.keys`", "`chancery rotate start --root`"} {
					if err == nil || !strings.Contains(err.Error(), part) {
						t.Fatalf("got %v; want %q", err, part)
					}
				}
				keysLeft := func() (n int) {
					for ref := range before {
						if _, err := m.visitor.StandIn(old.Name).(sources.KeyStore).Open(t.Context(), ref); err == nil {
							n++
						}
					}
					return n
				}
				if n := keysLeft(); n != 2 {
					t.Fatalf("the former store has %d keys; want those of the root and the issuer", n)
				}
				m.Previous = old
				m.roll()
				m.Check(m.rotateTo(""))
				m.Within(3*sourceTTL, m.inPhase(""), m.reportsOnly())
				if keysLeft() == 0 {
					t.Error("the former store has no key left for an undo")
				}
				m.change("commit")
				m.Within(time.Minute, m.reportsOnly("source.unused previous.keys"))
				if n := keysLeft(); n != 0 {
					t.Errorf("the former store still has %d keys", n)
				}
				m.Previous = nil
				m.restart()
			})
		})
	}
}
