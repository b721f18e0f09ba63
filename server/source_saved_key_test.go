package server

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// Each case changes something while the servers are down and their files are broken.
func TestSavedKey(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*simulatedCA)
		signs  bool
	}{
		"nothing":            {func(*simulatedCA) {}, true},
		"the admin opts out": {func(m *simulatedCA) { m.configure("issuer: {cacerts: ca, forgetKey: true}") }, false},
		"another directory":  {func(m *simulatedCA) { m.configure("issuer: {cacerts: other}") }, false},
		"no issuer":          {func(m *simulatedCA) { m.Source = nil }, false},
		"it expires":         {func(*simulatedCA) { time.Sleep(2 * year) }, false},
		"it is tainted": {func(m *simulatedCA) {
			data, version, err := m.Database.Direct().Load(m.T.Context())
			m.Check(err)
			next := must(must(document.Decode(data, version, m.sealer)).Next(data))
			next.Of(m.domain()).Taint(document.KindIssuer, m.activeIssuer(), time.Now())
			m.Check(m.Database.Direct().Replace(m.T.Context(), version, next.Version, must(next.Encode(m.sealer))))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			sourceTest(t, name != "it expires", func(t *testing.T, w *world.World) {
				source := newSource(w, "files", "company")
				m := newSourceCA(w, "ca", 1)
				m.createFrom(source)
				m.startReplicas()
				r := m.Replicas[0]
				saved := must(os.ReadFile(m.settings(0).Storage.SavedKeys()))
				if bytes.Contains(saved, []byte("PRIVATE KEY")) || m.keeps(source, false)() != nil {
					t.Error("the key is not sealed, or it is in the document, and so in exports")
				}
				m.stopReplicas()
				r.Write("ca/ca-key.pem", "damaged")
				c.change(m)
				if err := r.Start(); c.signs {
					m.Check(err)
					m.Within(time.Minute, m.issues, m.reportsOnly("issuer-files.unusable", "ca-key.pem"))
				} else if err == nil {
					m.Throughout(time.Now().Add(time.Minute), m.issuesNothing)
				}
			})
		})
	}
}

func TestSavedKeyIsRemoved(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := startFrom(w, newSource(w, "files", "company"))
		file := m.settings(0).Storage.SavedKeys()
		isSaved := func(want bool) func() error {
			return func() error {
				if _, err := os.Stat(file); (err == nil) != want {
					return fmt.Errorf("%s exists: %t; want %t", file, !want, want)
				}
				return nil
			}
		}
		m.configure("issuer: {cacerts: ca, forgetKey: true}")
		m.roll()
		m.Within(time.Second, isSaved(false))
		delete(m.Config, "issuer")
		m.roll()
		m.Within(time.Second, isSaved(true))
		m.Check(m.rotateTo(planner.Generate))
		m.Within(30*time.Minute, m.inPhase(""), isSaved(false))
	})
}
