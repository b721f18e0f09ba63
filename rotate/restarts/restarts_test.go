package restarts

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func inBubble(t *testing.T, c *Config, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, c)) })
}

// Each kind of reader is restarted only in the phases that need it, although the leader changes in each.
func TestEachPhaseRestartsWhatItNeeds(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		f.renew(0, f.roots[0])
		secret := f.deploy("a/secret", reload.Restart, 3, fromSecret, fromVolume)
		volume := f.deploy("a/volume", "HUP,restart", 3, fromVolume)
		trusts := f.deploy("a/trusts", reload.Restart, 2, reload.Read{Source: reload.Secret, Name: "tls", OnlyRoots: true})
		f.run(time.Minute)
		forecast := f.evidence().Foresee(f.state(), false, time.Now())
		if forecast.ForRoots.Pods != 8 || forecast.ForLeaves.Pods != 3 {
			t.Fatalf("the plan has %+v", forecast)
		}
		f.rotate(document.ReasonRequested)
		for i, phase := range []document.Phase{document.PhaseDistribute, document.PhaseReissue, document.PhaseRetire} {
			f.enter(phase)
			f.renew(min(i, 1), f.roots[i/2:]...)
			if f.waits() == "" {
				t.Fatalf("%s does not wait", phase)
			}
			f.run(25 * time.Second)
			f.leader = 1 - f.leader
			f.run(forecast.ForRoots.Lasts - 15*time.Second)
			f.expect(string(phase), secret, 3*(i+1))
			f.expect(string(phase), volume, 3*(i/2+1))
			f.expect(string(phase), trusts, 2*(i/2+1))
		}
		log := string(pkitest.Must(os.ReadFile(f.auditFile)))
		if n := strings.Count(log, "evict pod a/"); n != 19 || len(f.events) != 19 {
			t.Errorf("%d audit records and %d Events for 19 evictions", n, len(f.events))
		}
		contains(t, f.events[0], "for phase distribute of rotation 1, because it ")
	})
}

func TestAPauseAndARollbackRestartNothingTwice(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		f.renew(0, f.roots[0])
		w := f.deploy("a/web", reload.Restart, 3, fromSecret)
		f.run(time.Minute)
		r := f.rotate(document.ReasonRequested)
		f.renew(0, f.roots[:]...)
		f.run(2 * time.Minute)
		f.enter(document.PhaseReissue)
		f.renew(1, f.roots[:]...)
		f.run(20 * time.Second)
		r.Paused = new(time.Now())
		if f.run(5 * time.Minute); w.evictions != 4 {
			t.Fatalf("%d evictions until the pause, want 4", w.evictions)
		}
		r.Paused = nil
		r.Back = true
		r.FromRoot, r.ToRoot = r.ToRoot, r.FromRoot
		f.enter(document.PhaseReissue)
		f.renew(0, f.roots[:]...)
		f.run(2 * time.Minute)
		f.expect("after the rollback", w, 5) // only the pod that had moved
	})
}

// An undo restarts only the pods that have dropped the root which it brings back.
func TestAnUndoSparesPodsThatStillHaveTheRoot(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		kept := f.deploy("a/kept", reload.Restart, 2, fromVolume)
		f.run(time.Minute)
		f.state().Past = document.PastRotations{{Rotation: document.Rotation{
			Kind: document.KindRoot, Phase: document.PhaseRetire, FromRoot: pki.ID(f.roots[1]), Since: time.Now(),
		}}}
		dropped := f.deploy("a/dropped", reload.Restart, 2, fromVolume)
		f.run(time.Minute)
		f.rotate(document.ReasonUndo)
		f.run(2 * time.Minute)
		f.expect("in distribute", kept, 0)
		f.expect("in distribute", dropped, 2)
	})
}

func TestOnlyPodsThatConsentAreEvicted(t *testing.T) {
	inBubble(t, &Config{Namespaces: []string{"a", "b"}}, func(t *testing.T, f *fixture) {
		f.namespaces["a"] = reload.Restart
		owned := func(w *workload, apiVersion, kind string) *workload {
			w.profile.Owner.APIVersion, w.profile.Owner.Kind = apiVersion, kind
			return w
		}
		emptyDir := f.deploy("a/cache", "", 2, fromVolume)
		emptyDir.profile.HasEmptyDir = true
		job := owned(f.deploy("a/job", reload.Restart, 1, fromVolume), "batch/v1", "Job")
		job.profile.Finishes = true
		bare := f.deploy("a/bare", reload.Restart, 1, fromVolume)
		bare.profile.Owner = reload.Owner{}
		spared := []*workload{
			emptyDir, job, bare, f.deploy("a/sole", "", 1, fromVolume), f.deploy("c/unlisted", reload.Restart, 2, fromVolume),
			owned(f.deploy("a/daemon", "", 2, fromVolume), "apps/v1", "DaemonSet"),
			owned(f.deploy("a/operated", "", 2, fromVolume), "example.org/v1", "StatefulSet"),
			// The gate does not name these.
			f.deploy("a/quiet-none", reload.None, 2, fromVolume), f.deploy("a/quiet-signal", "HUP", 2, fromVolume),
			f.deploy("a/quiet-socket", "", 2, reload.Read{Source: reload.Socket}), f.deploy("b/quiet", "", 2, fromVolume),
			f.deploy("a/quiet-other", "", 2, reload.Read{Source: reload.ConfigMap, Name: "x"}, fromSecret),
		}
		evicted := []*workload{
			f.deploy("a/web", "", 2, reload.Read{Source: reload.ConfigMap, Name: "roots"}),
			f.deploy("b/sole", reload.Restart, 1, fromVolume),
			owned(f.deploy("b/operated", reload.Restart, 2, fromVolume), "example.org/v1", "Cluster"),
		}
		f.run(time.Minute)
		if n := len(f.evidence().Foresee(f.state(), false, time.Now()).Obstacles); n != len(spared)-6 {
			t.Errorf("the plan names %d owners", n)
		}
		f.rotate(document.ReasonRequested)
		f.run(3 * time.Minute)
		for _, w := range spared {
			if w.evictions != 0 {
				t.Errorf("%s was evicted", w.profile.Owner)
			}
		}
		for _, w := range evicted {
			if w.evictions != w.want {
				t.Errorf("%s has had %d evictions", w.profile.Owner, w.evictions)
			}
		}
		waits := f.waits()
		contains(t, waits, "its emptyDir", "runs to completion", "without an owner", "the only replica", "restarts.namespaces",
			"a DaemonSet", "an operator")
		if strings.Contains(waits, "quiet") || strings.Contains(waits, "web") {
			t.Errorf("the gate waits for %s", waits)
		}
		contains(t, f.findings(), "reload.ineffective warning", "Deployment c/unlisted")
	})
}

func TestNothingIsEvictedWithoutTheRight(t *testing.T) {
	for want, c := range map[string]*Config{"restarts.enabled": nil, "state upgrade": {}} {
		inBubble(t, c, func(t *testing.T, f *fixture) {
			f.doc.Format = document.FormatRestarts - 1
			w := f.deploy("a/web", reload.Restart, 2, fromVolume)
			f.run(time.Minute)
			f.rotate(document.ReasonRequested).Delivered = time.Time{}
			f.run(time.Minute)
			contains(t, f.waits(), "needs action", want)
			contains(t, f.findings(), want)
			contains(t, f.evidence().Blocked(f.pods[0].Key()), BlockedPrefix, "needs action", want)
			for _, p := range f.pods { // a container that restarts is evidence too
				p.Reads[0].Started = time.Now()
			}
			if w.evictions != 0 || f.waits() != "" {
				t.Errorf("%d evictions; the gate waits for %s", w.evictions, f.waits())
			}
		})
	}
}

// A cluster that cannot be read holds a rotation only if some pod may have asked.
func TestAnUnreadableCluster(t *testing.T) {
	for holds, c := range map[bool]*Config{false: nil, true: {}} {
		inBubble(t, c, func(t *testing.T, f *fixture) {
			f.err = errors.New("no watch")
			if f.rotate(document.ReasonRequested); (f.waits() != "") != holds {
				t.Errorf("the gate waits for %q", f.waits())
			}
			w := f.deploy("a/web", reload.Restart, 2, fromVolume)
			f.run(time.Minute)
			f.enter(document.PhaseRetire)
			f.run(time.Minute)
			if contains(t, f.waits(), "no watch"); w.evictions != 0 {
				t.Error("a pod was evicted by an old snapshot")
			}
		})
	}
}

func TestAFailedRestartCostsOnePod(t *testing.T) {
	for want, fail := range map[string]func(*workload){
		"is not ready": func(w *workload) { w.broken = true }, "no replacement": func(w *workload) { w.stuck = true },
	} {
		inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
			w := f.deploy("a/web", reload.Restart, 3, fromVolume)
			f.run(time.Minute)
			fail(w)
			r := f.rotate(document.ReasonRequested)
			f.run(time.Minute)
			f.leader = 1
			f.run(defaultTimeout - time.Minute)
			if _, what := f.evidence().Failure(r, time.Now()); what != "" {
				t.Errorf("before the timeout: %s", what)
			}
			if why := f.evidence().Blocked(f.pods[0].Key()); why != "" {
				t.Errorf("before the timeout: %s", why)
			}
			f.run(time.Minute)
			_, what := f.evidence().Failure(r, time.Now())
			contains(t, what, "Deployment a/web", want)
			contains(t, f.findings(), "restart.blocked warning", want)
			contains(t, f.evidence().Blocked(f.pods[0].Key()), BlockedPrefix, want)
			f.startServers()
			if f.run(15 * time.Minute); w.evictions != 1 || f.waits() == "" {
				t.Fatalf("%d evictions; the gate waits for %q", w.evictions, f.waits())
			}
			if _, what := f.evidence().Failure(r, time.Now()); w.broken && what == "" {
				t.Error("servers that have restarted do not find the failure")
			}
			w.broken, w.stuck = false, false
			f.run(2 * time.Minute)
			f.expect("after the repair", w, 3)
		})
	}
}

// An owner that shrinks or is deleted during its restart has not failed.
func TestScalingDownIsNoFailure(t *testing.T) {
	for want := range 2 {
		inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
			w := f.deploy("a/web", reload.Restart, want+1, fromVolume)
			f.run(time.Minute)
			f.rotate(document.ReasonRequested)
			f.run(evictAfter + 2*time.Second)
			w.want = want
			f.run(2 * defaultTimeout)
			f.expect("in the end", w, want+1)
		})
	}
}

// While one of two pods is replaced, no replica takes the other for a sole one, and the gate still counts both.
func TestARestartRaisesNoAlarm(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		f.namespaces["a"] = reload.Restart
		w := f.deploy("a/web", "", 2, fromVolume)
		f.run(time.Minute)
		f.rotate(document.ReasonRequested)
		for range 90 {
			f.run(time.Second)
			if strings.Contains(f.waits(), "needs action") || f.findings() != "" || f.report().Total != 2 {
				t.Fatalf("the gate has %+v, and the findings are %q", f.report(), f.findings())
			}
		}
		f.expect("in the end", w, 2)
	})
}

// The gate does not pass between the last pod's eviction and the next pass.
func TestTheLastReplacementHoldsTheGate(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		f.deploy("a/web", reload.Restart, 1, fromVolume)
		f.run(time.Minute)
		f.rotate(document.ReasonRequested)
		f.run(time.Second)
		f.pods[0].Deletion = time.Now()
		contains(t, f.waits(), "replacing pod web-1")
	})
}

func TestRestartsAreBounded(t *testing.T) {
	inBubble(t, &Config{MaxConcurrent: 4}, func(t *testing.T, f *fixture) {
		for i := range 20 {
			f.deploy(fmt.Sprintf("big/w%d", i), reload.Restart, 2, fromVolume)
		}
		small := f.deploy("small/web", reload.Restart, 1, fromVolume)
		f.run(time.Minute)
		lasts := f.evidence().Foresee(f.state(), false, time.Now()).ForRoots.Lasts
		f.rotate(document.ReasonRequested)
		if f.run(evictAfter + time.Second); small.evictions != 1 {
			t.Error("a large namespace has kept a small one waiting")
		}
		f.run(lasts)
		if f.expect("in the end", small, 1); f.mostDown != 4 || len(f.events) != 41 {
			t.Errorf("%d owners were down at once, with %d evictions", f.mostDown, len(f.events))
		}
	})
}

// After a theft, a budget and a failure stop only their owners, which are restarted even after the rotation's end.
func TestATheftLeavesBlockedOwnersBehind(t *testing.T) {
	inBubble(t, &Config{MaxConcurrent: 1}, func(t *testing.T, f *fixture) {
		budget := f.deploy("a/budget", reload.Restart, 2, fromVolume)
		broken := f.deploy("b/broken", reload.Restart, 2, fromVolume)
		large := f.deploy("c/large", reload.Restart, 40, fromVolume)
		f.run(time.Minute)
		budget.budget, broken.broken = true, true
		f.rotate(document.ReasonCompromised)
		f.run(phases.AbsentWait)
		for f.leader = range 2 {
			contains(t, f.waits(), "disruption budget", "b/broken", "c/large")
		}
		if f.leaveAbsent(); !f.report().Responding || len(f.report().Waits) != 1 {
			t.Fatalf("the gate waits for %s", f.waits())
		}
		f.run(5 * time.Minute)
		if f.waits() != "" || budget.evictions != 0 || broken.evictions != 1 || large.evictions != 40 {
			t.Fatalf("the gate waits for %q after %d evictions", f.waits(), len(f.events))
		}
		f.enter(document.PhaseRetire)
		f.state().EndRotation(document.OutcomeDone, time.Now())
		f.startServers()
		f.run(time.Minute)
		contains(t, f.findings(), "restart.blocked critical", "pod a/budget-")
		f.run(15 * time.Minute)
		contains(t, f.findings(), "restart.blocked critical", "pod a/budget-", "pod b/broken-")
		contains(t, f.evidence().Blocked(f.podsOf(budget)[0].Key()), BlockedPrefix, "disruption budget")
		if why := f.evidence().Blocked(f.podsOf(large)[0].Key()); why != "" {
			t.Errorf("a pod that has restarted: %s", why)
		}
		contains(t, fmt.Sprint(f.evidence().Foresee(f.state(), false, time.Now()).Obstacles), "disruption budget")
		budget.budget, broken.broken = false, false
		f.run(5 * time.Minute)
		f.expect("afterwards", budget, 2)
		f.expect("afterwards", large, 80)
	})
}

func TestAPodRestartsBeforeItsCertificateExpires(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		w := f.deploy("a/web", reload.Restart, 2, fromSecret) // before its Secret
		f.step()
		f.renew(0, f.roots[0])
		after := func(d time.Duration, when string, evictions int) {
			t.Helper()
			time.Sleep(d)
			f.run(2 * time.Minute)
			f.expect(when, w, evictions)
		}
		after(0, "at first", 0)
		after(60*day, "before the renewal", 0)
		f.renew(0, f.roots[0])
		after(14*day, "with 16 days left", 0)
		after(2*day, "with 14 days left", 2)

		f.renew(0, f.roots[0])
		after(day, "after an early renewal", 2)
		f.revoked = revocation.NewSet(nil, []string{"02"}, true)
		f.state().Revocations = document.Revocations{{Predicate: document.Predicate{Serial: "02"}}}
		after(0, "after a revocation", 4)

		f.renew(0, f.roots[0])
		f.startServers()
		after(14*day, "with an unknown certificate that cannot expire yet", 4)
		after(2*day, "with an unknown certificate", 6)
		after(day, "afterwards", 6)
	})
}

// Linkerd's control plane restarts first. An owner whose new pod lacks the roots loses only that one.
func TestLinkerd(t *testing.T) {
	inBubble(t, &Config{}, func(t *testing.T, f *fixture) {
		old, both := []string{pki.ID(f.roots[0])}, []string{pki.ID(f.roots[0]), pki.ID(f.roots[1])}
		source := phases.LinkerdTrust{Namespace: "linkerd", ConfigMap: true, Roots: old}
		f.options.Linkerd = func() ([]phases.LinkerdTrust, error) {
			all := []phases.LinkerdTrust{source}
			for _, p := range f.pods {
				h := phases.LinkerdTrust{Namespace: p.Namespace, Name: p.Name, Roots: old}
				if p.Created.After(source.Started) && p.Owner.Name != "manual" {
					h.Roots = source.Roots
				}
				all = append(all, h)
			}
			return all, nil
		}
		f.startServers()
		control := f.deploy("linkerd/injector", reload.Restart, 2)
		web := f.deploy("a/web", reload.Restart, 2)
		manual := f.deploy("a/manual", reload.Restart, 3)
		f.run(time.Minute)
		f.rotate(document.ReasonRequested)
		if f.run(5 * time.Minute); len(f.events) != 0 {
			t.Fatal("a pod was evicted before the ConfigMap had the roots")
		}
		source.Roots, source.Started = both, time.Now()
		if f.run(f.options.Propagation); control.evictions != 2 || web.evictions != 0 {
			t.Fatalf("before the injector has the roots: %q", f.events)
		}
		if f.run(10 * time.Minute); web.evictions != 2 || manual.evictions != 1 {
			t.Fatalf("in the end: %q", f.events)
		}
		contains(t, f.waits(), "a/manual", "injected again")
	})
}

func TestParse(t *testing.T) {
	for want, c := range map[string]Config{
		"restarts.timeout": {Timeout: "5s"}, "restarts.maxConcurrent": {MaxConcurrent: -1},
		"restarts.namespaces": {Namespaces: []string{"team-*"}},
	} {
		if _, err := Parse(&c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// BenchmarkPass times one pass of the leader and one evaluation of the gate, while every pod lags.
func BenchmarkPass(b *testing.B) {
	for _, pods := range []int{1500, 15_000, 150_000} {
		b.Run(fmt.Sprint(pods), func(b *testing.B) {
			f := newFixture(b, &Config{})
			f.renew(0, f.roots[0])
			for i := range pods / 3 {
				f.deploy(fmt.Sprintf("a/w%d", i), reload.Restart, 3, fromSecret, fromVolume)
			}
			f.step()
			f.rotate(document.ReasonRequested)
			f.renew(0, f.roots[:]...)
			for b.Loop() {
				f.replicas[0].reconcile(b.Context(), time.Now())
				f.report()
			}
		})
	}
}
