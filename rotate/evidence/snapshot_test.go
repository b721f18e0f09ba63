package evidence_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// A stored report of an unsupported agent acknowledges nothing, also after a further restart.
func TestStoredReportsOfUnsupportedAgentsHoldTheGates(t *testing.T) {
	const context = "consumers of a server, format 1"
	const written = `"Kin":true,"Keys":true`
	for stored, lagsFor := range map[string]time.Duration{
		written:                               0,
		`"Kin":false,"Keys":true`:             time.Hour,
		`"Kin":true`:                          time.Hour,
		written + `,"Blind":true,"Life":7200`: 2 * time.Hour,
	} {
		for _, goal := range []document.Goal{{Generation: 2}, {Leave: []string{oldIssuer}}} {
			withReplicas(t, func(w *replicaSet) {
				file := filepath.Join(t.TempDir(), "consumers")
				saved := func(c *evidence.Config) {
					c.File = file
					c.Sealer = w.sealer
				}
				r := w.start("a", saved)
				r.acknowledge(1, document.Goal{})
				r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2}, newIssuer))
				r.report(r.openAgent(2), reportOf(testAgent{number: 2, generation: 2}, newIssuer))
				r.stop()
				data := must(w.sealer.Open(must(os.ReadFile(file)), context))
				if bytes.Count(data, []byte(written)) != 2 {
					t.Fatalf("the snapshot is %s", data)
				}
				data = bytes.ReplaceAll(data, []byte(written), []byte(stored))
				if err := os.WriteFile(file, w.sealer.Seal(data, context), 0o600); err != nil {
					t.Fatal(err)
				}
				w.start("a", saved).stop()
				r = w.start("a", saved)
				r.acknowledge(5, goal)
				sleep(12 * time.Second)
				if lagsFor == 0 {
					r.expect(stored, consumerCounts{behind: 0, settled: 0})
					return
				}
				r.expect(stored, consumerCounts{behind: 2, settled: 0})
				r.report(r.openAgent(1), reportOf(testAgent{number: 1, generation: 2}, newIssuer))
				sleep(lagsFor - time.Minute)
				r.expect(stored+", after one was upgraded", consumerCounts{behind: 1, settled: 0})
				sleep(2 * time.Minute)
				r.expect(stored+", after the other's certificates have expired", consumerCounts{behind: 0, settled: 0})
			})
		}
	}
}
