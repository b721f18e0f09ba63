package compat

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/process"
)

// TestRollback upgrades a release's server and agents, uses them, and starts the release again on all that they stored.
// It ages the machines, so that the first round of background work is due to store their contacts.
// internal/server's TestNoBackgroundWorkRaisesTheFormat covers the longer intervals on a simulated clock.
func TestRollback(t *testing.T) {
	if !process.Full() {
		t.Skip("waits for the servers' background work; set CHANCERY_FULL=1")
	}
	eachRelease(t, "", func(t *testing.T, r release) {
		old, now := newSite(t, r)
		u := upgrade{T: t, release: r, old: old, now: now}
		format := u.install()

		running := u.startAll(now)
		if r.since(machinesRelease) {
			now.registerMany(40)
		}
		if r.since(machinesRelease) && format < document.FollowedFormat {
			now.awaitUnfinished("when machines were last seen", "to rows")
		}
		now.run("revoke spiffe://cluster.local/ns/default/sa/gone" + c)
		now.rotateRoot(c, u.workloads(now))
		now.run("state export -o upgraded.json" + c)
		now.stop(running...)
		now.storedDocument(format)
		u.rollBack()
		old.run("state import upgraded.json --as test --confirm cluster.local --dry-run" + c)
		if format == document.NewestFormat {
			return // there is no upgrade to finish
		}

		running = u.startAll(now)
		out := now.run("state upgrade" + c)
		from := format
		for f := format; r.since(rowsRelease) && f <= document.FollowedFormat; f++ {
			if strings.Contains(out, fmt.Sprintf("from %d to", f)) {
				from = f // that release raises the format by itself, if it has run long enough
			}
		}
		raised := fmt.Sprintf("%d to %d", from, document.NewestFormat)
		now.contains("the output", out, raised, fmt.Sprintf("state downgrade --to %d", from))
		now.awaitFile("audit.jsonl", "state format "+raised)
		if r.since(machinesRelease) {
			now.awaitHTTP("server", "/metrics", inRows, noBacklog)
		}
		if status, _ := now.report("status -o json" + c); strings.Contains(status, "upgrade.unfinished") {
			t.Errorf("the upgrade is finished, but the status is %s", status)
		}
		if r.since(rowsRelease) {
			format = max(format, document.FollowedFormat) // which keeps the rows
		}
		now.run(fmt.Sprintf("state downgrade --to %d", format) + c)
		now.stop(running...)
		now.storedDocument(format)
		u.rollBack()
	})
}

// install has the release create a CA with agents, and returns the format of its state.
func (u upgrade) install() (format int) {
	old := u.old
	config := shortLived
	if u.since(machinesRelease) {
		config += ", jwt: {}, " + old.configureNode("node")
	}
	old.configureServer("server", sqlite, config)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	if !u.since(machinesRelease) {
		old.stop(u.startAll(old)...)
		return 3
	}
	server := old.startServer()
	old.joinToken("vm")
	old.run("join --token-file vm.token --state-dir vm")
	old.register()
	old.stop(server)
	old.stop(u.startAll(old)...)

	st, err := store.OpenSQLite(u.Context(), old.path("state.db"))
	check(u.T, err)
	defer st.Close()
	sealer, err := keys.LoadSealer(old.path("state.key"))
	check(u.T, err)
	check(u.T, replica.Change(u.Context(), st, sealer, func(d *document.Document) error {
		d.Machines["vm"].Enrolled = time.Now().AddDate(0, 0, -2).UTC()
		return nil
	}))
	return u.format(5)
}

// startAll starts one version's server, and its agent in each mode that the release has. The server comes last in the
// result, which is the order for stopping them.
func (u upgrade) startAll(s site) []*process.Process {
	s.Helper()
	all := []*process.Process{s.startServer()}
	for _, name := range []string{"agent", "machine", "node"} {
		if name == "agent" || u.since(machinesRelease) {
			all = append([]*process.Process{s.start("agent", name, "/readyz")}, all...)
		}
	}
	return all
}

func (u upgrade) workloads(s site) []*workload {
	all := []*workload{s.watch("agent.sock")}
	if u.since(machinesRelease) {
		all = append(all, s.watch("machine.sock"))
	}
	return all
}

// rollBack checks that the release works with the state and the files that the current version left.
func (u upgrade) rollBack() {
	old := u.old
	running := u.startAll(old)
	old.await(fetch, workloadID)
	old.await("revoke list"+c, "/sa/gone")
	if u.since(machinesRelease) {
		old.await("svid fetch -o json --id /billing --socket machine.sock", billingID)
		old.await(fetchJWT)
		old.await("registration list"+c, "/many/0", "/many/39")
		old.awaitHTTP("node", "/metrics", nodeSVID)
	}
	old.stop(running...)
	old.run("log verify log")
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

// awaitUnfinished waits until the status says that this work waits for the end of the upgrade.
func (s site) awaitUnfinished(work ...string) {
	s.Helper()
	s.eventually("the finding", func() (string, error) { return s.report("status -o json" + c) },
		append(work, "upgrade.unfinished", "chancery state upgrade")...)
}

// TestAFeatureRaisesTheFormatAndSaysSo turns on features that the state of 0.2.0 lacks, and goes back from each.
func TestAFeatureRaisesTheFormatAndSaysSo(t *testing.T) {
	eachReleaseIf(t, func(r release) bool { return r.commit == machinesRelease }, func(t *testing.T, r release) {
		old, now := newSite(t, r)
		old.configureServer("server", sqlite, "")
		old.run("authority init" + c)
		now.writeSPIREBundle("spire.json")
		server := now.startServer()
		now.contains("the output", now.combined("join-token create --name vm"+c), "raised from 3 to 5", "up to 0.1.0")
		for _, feature := range []struct{ on, format, off string }{
			{"spire follow spire.json", "8", "spire drop --force"},
			{"registration create --machine vm --id /db --selector uid:1 --ttl 17m", "8", ""},
			{"rotate start --root --reason compromised --deadline 30m", "6", "rotate status -w"},
		} {
			out := now.combined(feature.on + c)
			now.contains(feature.on, out, "raised from 5 to "+feature.format, "`chancery state downgrade --to 5`")
			if feature.format == "8" {
				_, err := now.try("state downgrade --to 5" + c)
				now.contains("a downgrade that would lose data", fmt.Sprint(err), "holds data of format 8")
				if named := strings.Contains(fmt.Sprint(err), "(/db)"); named != strings.Contains(feature.on, "/db") {
					t.Errorf("the refusal must name the registration only if that prevents the downgrade: %v", err)
				}
			}
			if feature.off == "" {
				feature.off = "registration delete " + now.field(now.run("registration list -o json"+c), "id")
			}
			now.run(feature.off + c)
			now.run("state downgrade --to 5" + c)
		}
		now.stop(server)

		now.configureServer("server", sqlite+", format: 8", "")
		server = now.startServer()
		now.await("state upgrade --dry-run"+c, "has format 8")
		now.awaitFile("audit.jsonl", "state format 5 to 8 for the config key state.format")
		now.run("spire follow spire.json" + c)
		now.run("state export -o newest.json" + c)
		now.run("spire drop --force" + c)
		now.stop(server)
		now.configureServer("server", sqlite, "")
		_, err := old.try("server" + c)
		old.contains("the release's error", fmt.Sprint(err), "format 8")
		server = now.startServer()
		now.run("state downgrade --to 5" + c)
		now.stop(server)
		old.stop(old.startServer())

		now.contains("a restore", now.combined("state import newest.json --as test --confirm cluster.local"+c),
			"raised from 5 to 8", "up to 0.2.0")
	})
}

// combined runs a command, and returns its standard output and standard error.
func (s site) combined(args string) string {
	s.Helper()
	cmd := exec.CommandContext(s.Context(), s.binary, strings.Fields(args)...)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", args, err, out)
	}
	return string(out)
}
