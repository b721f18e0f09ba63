package compat

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestRollback upgrades the release's server and agents in the middle of a rotation, and uses them. It then starts the
// release again on all that they stored, without a command, and has it finish another rotation.
func TestRollback(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
	old.configureServer("server", sqlite, shortLived+", jwt: {}, "+old.configureNode("node"))
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.stop(old.startMachine(), server)
	running := old.startAll()
	old.startPausedRotation()
	old.stop(running...)

	checkMigrated := now.expectMigration()
	running = now.startAll()
	checkMigrated()
	now.finishRotation()
	now.registerMany(40)
	now.run("revoke spiffe://cluster.local/ns/default/sa/gone" + c)
	now.startPausedRotation()
	now.run("state export -o upgraded.json" + c)
	now.stop(running...)

	running = old.startAll()
	old.finishRotation()
	old.await("revoke list"+c, "/sa/gone")
	old.await(fetchBilling, billingID)
	old.await(fetchJWT)
	old.await("registration list"+c, "/many/0", "/many/39")
	old.awaitHTTP("node", "/metrics", nodeSVID)
	old.stop(running...)
	old.run("log verify log")
	old.run("state import upgraded.json --as test --confirm cluster.local --dry-run" + c)
}

// startAll starts one version's server, and its agent in each mode. The server comes last in the result, which is the
// order for stopping them.
func (s site) startAll() []*process.Process {
	s.Helper()
	all := []*process.Process{s.startServer()}
	for _, name := range []string{"agent", "machine", "node"} {
		all = append([]*process.Process{s.start("agent", name, "/readyz")}, all...)
	}
	return all
}

// startPausedRotation leaves a root rotation in its first phases.
func (s site) startPausedRotation() {
	s.Helper()
	s.await(fetch, workloadID)
	s.await("rotate start --root" + c)
	s.run("rotate pause" + c)
}

func (s site) finishRotation() {
	s.Helper()
	s.await("rotate resume" + c)
	s.run("rotate status -w" + c)
	s.equal("the rotation's outcome", s.field(s.run(showRotation+c), "outcome"), "done")
	s.await(fetch, workloadID)
}

// registerMany adds the registrations /many/N.
func (s site) registerMany(count int) {
	var all []map[string]any
	for i := range count {
		all = append(all, map[string]any{
			"spiffeId": fmt.Sprint("/many/", i), "machine": "other", "selectors": []string{fmt.Sprint("uid:", i)},
		})
	}
	data, err := json.Marshal(map[string]any{"registrations": all})
	check(s.T, err)
	s.write("many.json", string(data))
	s.run("registration apply -f many.json" + c)
}
