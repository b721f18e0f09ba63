package compat

import (
	"encoding/json"
	"fmt"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
)

// TestRollback upgrades the release's server and agents in the middle of a rotation, and uses them. It then starts the
// release again on all that they stored, without a command, and has it finish another rotation.
func TestRollback(t *testing.T) {
	t.Parallel()
	var wg sync.WaitGroup // the cases mostly wait, so they share one slot of -parallel
	defer wg.Wait()
	for _, format := range []int{8, 13, document.NewestFormat} {
		wg.Go(func() { t.Run(fmt.Sprint("from format ", format), func(t *testing.T) { testRollback(t, format) }) })
	}
}

func testRollback(t *testing.T, format int) {
	old, now := newSite(t)
	old.configureServer("server", sqlite, shortLived+", jwt: {}, "+old.configureNode("node"))
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.stop(old.startMachine(), server)
	running := old.startAll()
	old.run(fmt.Sprint("state downgrade --to ", format, c))
	old.startPausedRotation()
	old.stop(running...)
	old.equal("the release's format", fmt.Sprint(old.storedFormat()), fmt.Sprint(format))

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

// TestAReplicaMigratesBesideTheRelease starts a current replica on a state that a running replica of the release keeps
// in an earlier format. That one must follow, and go on alone afterwards.
func TestAReplicaMigratesBesideTheRelease(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
	const b = " -c b/server.yaml"
	store := postgresStore(t)
	now.listen = process.FreeAddr(t)
	old.configureServer("server", "replica: a, "+store, shortLived)
	now.configureServer("b/server", "replica: b, "+store, shortLived)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	a := old.startServer()
	old.run("state downgrade --to 8" + c)
	agent := old.start("agent", "agent", "/readyz")
	workloads := []*workload{old.watch("agent.sock")}

	current := now.start("server", "b/server", "/readyz")
	now.contains("the audit log", now.read("b/audit.jsonl"), "state format 8 to 14")
	old.await("state upgrade --dry-run"+c, "has format 14")
	now.await("status" + b)
	old.await("status" + c)
	old.rotateRoot(c, workloads)
	now.stop(current)
	old.await("svid mint /alone --write minted" + c)
	old.stop(agent, a)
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
