package stages

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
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
			w.parent, q.Reason, q.Deadline, q.ID = backup, document.ReasonCompromised, deadline, "fedcba9876543210"
			w.check(Start(w.parent, w.td, q, w.now))
			w.step(w.parent)
			w.follow()
			want, got := w.parent.Rotating(w.td), w.child.Rotating(w.td)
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
