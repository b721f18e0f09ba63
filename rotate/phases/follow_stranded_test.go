package phases

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// stepWithAbsentConsumer advances the child's rotation, whose only consumer never answers.
func (w *twoCAs) stepWithAbsentConsumer() {
	w.now = w.now.Add(time.Second)
	s := w.child.Of(w.td)
	if s.Rotation == nil || s.Rotation.ToIssuer == "" {
		w.step(w.child)
		return
	}
	w.child.Version++
	record := statusrecord.Record{Replica: "a", Acknowledged: w.child.Version, Evidence: statusrecord.Evidence{
		Goal: s.Succession().Goal(), Behind: []statusrecord.Behind{{Consumer: 1, Until: w.now.Add(24 * time.Hour)}},
	}}
	w.child, _ = Next(w.child, w.td, Evidence{StatusRecords: []statusrecord.Record{record}, LeafTTL: time.Minute}, w.now)
}

func TestAClusterUnderARetiredRootSwitchesAtOnce(t *testing.T) {
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	for name, c := range map[string]struct {
		followed int // how many of the parent's states the cluster has seen
		want     document.Phase
	}{
		"restored from before the rotation": {1, document.PhaseReissue},
		"cut off during the rotation":       {3, document.PhaseReissue},
		"joining with its own root":         {0, document.PhaseDistribute},
	} {
		w := newTwoCAs(t, sealer)
		old := ReportOf(w.child, w.td, Evidence{}, w.now).Signing
		q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "test", ID: "0123456789abcdef"}
		w.check(Start(w.parent, w.td, q, w.now))
		for i := 0; w.parent.Rotating(w.td) != nil; i++ {
			if i < c.followed {
				w.follow()
			}
			w.now = w.now.Add(time.Minute)
			w.step(w.parent)
		}
		for range 60 {
			w.follow()
			w.stepWithAbsentConsumer()
		}
		// The old root stays for the absent consumer's certificate.
		if s := w.child.Of(w.td); s.Rotation == nil || s.Rotation.Phase != c.want || s.Authorities.Get(document.KindRoot, old) == nil {
			t.Errorf("%s: the rotation is %+v, want phase %s", name, s.Rotation, c.want)
		}
	}
}

func TestEveryCompromiseAtTheParentTaintsAClustersJWTKeys(t *testing.T) {
	sealer := pkitest.Must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	for steps := range 3 { // of the parent, between the commands
		w := newTwoCAs(t, sealer)
		w.follow()
		for _, id := range []string{"0000000000000001", "0000000000000002", "0000000000000003"} {
			for range steps {
				w.step(w.parent)
				w.follow()
			}
			key := pkitest.Must(document.NewJWTKey(pkitest.New(t, "jwt", nil).Key, w.td, sealer, w.now))
			w.child.State(w.td).AddJWTKey(key)
			if w.follow(); w.child.Of(w.td).JWTKeys.Get(key.ID).State == document.JWTTainted {
				t.Errorf("with %d steps, a key is tainted before command %s", steps, id)
			}
			q := Request{Kind: document.KindRoot, Reason: document.ReasonCompromised, Actor: "test", ID: id}
			w.check(Start(w.parent, w.td, q, w.now))
			if w.follow(); w.child.Of(w.td).JWTKeys.Get(key.ID).State != document.JWTTainted {
				t.Errorf("with %d steps, command %s leaves the key", steps, id)
			}
		}
	}
}
