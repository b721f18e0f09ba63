package phases

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A parent is restored from before a rotation, and replaces its root as compromised. The downstream server is at any
// step of that rotation, or of its way back, so it may sign under a root that the parent has never heard of.
func TestAClusterAppliesACompromiseFromAnyRoot(t *testing.T) {
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	for steps := range 14 {
		for _, deadline := range []time.Duration{0, time.Hour} {
			w := newTwoCAs(t, sealer)
			w.history = []string{fmt.Sprint(steps, " steps, deadline ", deadline)}
			backup := w.parent.Clone()
			q := Request{Kind: document.KindRoot, Reason: document.ReasonNow, Actor: "test", ID: "0123456789abcdef"}
			w.check(Start(w.parent, w.td, q, w.now))
			for i := range steps {
				if i == 10 {
					w.parent = backup
				}
				w.now = w.now.Add(time.Minute)
				w.step(w.parent)
				w.follow()
				w.step(w.child)
			}
			w.parent = backup
			q.Reason = document.ReasonCompromised
			q.Deadline = deadline
			q.ID = "fedcba9876543210"
			w.check(Start(w.parent, w.td, q, w.now))
			w.step(w.parent)
			w.follow()
			want := w.parent.Rotating(w.td)
			got := w.child.Rotating(w.td)
			if got == nil || got.ToRoot != want.ToRoot || got.Reason != want.Reason || !got.Deadline.Equal(want.Deadline) ||
				pkitest.Must(w.child.Active(w.td, document.KindIssuer)).Tainted == nil {
				w.check(fmt.Errorf("the parent has %+v, and the downstream server %+v, or an untainted issuer", want, got))
			}

			// Once the parent has gone on without it, the downstream server waits no longer.
			for range 10 {
				w.now = w.now.Add(time.Minute)
				w.step(w.parent)
			}
			if w.follow(); w.child.Rotating(w.td).Deadline.IsZero() || w.child.Rotating(w.td).Deadline.After(w.now) {
				w.check(fmt.Errorf("the downstream server has %+v", w.child.Rotating(w.td)))
			}
		}
	}
}

// The thief of the parent's bundle key shows a cluster the real parent's new root, and then taints it.
func TestAnOverruledTaintDoesNotBarTheRealRoot(t *testing.T) {
	w := newTwoCAs(t, pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key"))))
	q := Request{Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "test", ID: "0123456789abcdef"}
	w.check(Start(w.parent, w.td, q, w.now))
	w.step(w.parent)
	w.follow()
	real := pkitest.Must(ParentOf(w.parent, w.td))
	forged := *real
	forged.Tainted = append(slices.Clone(real.Tainted), real.Rotation.ToRoot)
	pkitest.Must(Follow(w.child, w.td, &forged, time.Hour, w.now))
	if _, err := Follow(w.child.Clone(), w.td, real, time.Hour, w.now); err == nil {
		t.Fatal("the forged taint has no effect, so the test shows nothing")
	}
	real.Keys.Epoch++
	pkitest.Must(Follow(w.child, w.td, real, time.Hour, w.now))
	if r := w.child.Rotating(w.td); r == nil || r.ToRoot != real.Rotation.ToRoot {
		t.Errorf("the cluster has %+v", r)
	}
}

// Once the new root signs, a rotation finishes with any issuer under it.
func TestARotationOutlivesTheIssuerThatItNames(t *testing.T) {
	w := newTwoCAs(t, pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key"))))
	q := Request{Kind: document.KindRoot, Reason: document.ReasonNow, Actor: "test", ID: "0123456789abcdef"}
	w.check(Start(w.parent, w.td, q, w.now))
	for range 20 {
		if r := w.parent.Rotating(w.td); r != nil && r.Phase == document.PhaseActivate {
			r.ToIssuer = "gone"
		}
		w.now = w.now.Add(time.Minute)
		w.step(w.parent)
	}
	if past := w.parent.Of(w.td).Past; len(past) != 1 || past[0].ToIssuer != "gone" || past[0].Outcome != document.OutcomeDone {
		t.Errorf("the rotation is %+v, after %+v", w.parent.Rotating(w.td), past)
	}
}

// An abort turns a restored rotation back, which the predecessor must be able to do.
func TestAbortOfARestoredRotation(t *testing.T) {
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	for _, kind := range []document.AuthorityKind{document.KindRoot, document.KindIssuer} {
		w := newTwoCAs(t, sealer)
		w.check(Start(w.parent, w.td, Request{Kind: kind, Reason: document.ReasonNow, Actor: "test", ID: "01"}, w.now))
		for w.parent.Rotating(w.td).Phase != document.PhaseDistribute {
			w.step(w.parent)
		}
		w.parent.Imported = &document.Import{Time: w.now.Add(time.Second)}
		if err := Abort(w.parent.Clone(), w.td, "test", w.now.AddDate(100, 0, 0)); err == nil {
			t.Errorf("%s: an expired predecessor signs again", kind)
		}
		if w.check(Abort(w.parent, w.td, "test", w.now)); !w.parent.Rotating(w.td).Back {
			t.Errorf("%s: the rotation is %+v", kind, w.parent.Rotating(w.td))
		}
	}
}
