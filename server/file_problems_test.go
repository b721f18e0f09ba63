package server

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// A running server has these files in memory, so only a finding shows their loss before the next restart.
func TestALostKeySetOrSealingKeyIsAFinding(t *testing.T) {
	sourceTest(t, true, func(t *testing.T, w *world.World) {
		m := newSourceCA(w, "ca", 1)
		m.create()
		keySet := m.Replicas[0].Path(m.configureFile(configuredFiles["clusters.jwksFile"]))
		m.startReplica(0)
		m.Within(2*time.Minute, m.issues)
		reports := func(id string, want int) func() error {
			return func() error {
				if len(m.findings(0, id)) != want {
					return fmt.Errorf("the findings are %q; want %d of %s", m.findings(0), want, id)
				}
				return nil
			}
		}
		other := keys.NewSealingKey() + "\n"
		for file, id := range map[string]string{keySet: "file.unreadable", m.SealingKey(): "sealing-key.unusable"} {
			good := must(os.ReadFile(file))
			for _, damage := range []func() error{
				func() error { return os.Remove(file) },
				func() error { return os.WriteFile(file, []byte(other), 0o600) },
			} {
				m.Check(damage())
				m.Within(20*time.Second, m.issues, reports(id, 1))
				m.Check(os.WriteFile(file, good, 0o600))
				m.Within(20*time.Second, reports(id, 0))
			}
		}

		// The rotation of the sealing key adds a line, and then moves it to the top.
		current := string(must(os.ReadFile(m.SealingKey()))) + "\n"
		for _, text := range []string{current + other, other + current} {
			m.Check(os.WriteFile(m.SealingKey(), []byte(text), 0o600))
			m.Throughout(time.Now().Add(15*time.Second), reports("sealing-key.unusable", 0), reports("file.unreadable", 0))
		}
	})
}
