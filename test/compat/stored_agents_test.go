package compat

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/test/process"
)

// startMachine enrolls the machine vm and starts its agent.
func (s site) startMachine() *process.Process {
	s.Helper()
	s.joinToken("vm")
	s.run("join --token-file vm.token --state-dir vm")
	s.register()
	return s.start("agent", "machine", "/readyz")
}

// forgetConsumers deletes a stopped server's records of its consumers.
func (s site) forgetConsumers() {
	s.Helper()
	for _, name := range []string{"consumers.sealed", "consumers.journal"} {
		check(s.T, os.Remove(s.path(name)))
	}
}

// contacts covers when a server last heard from each machine, and from any agent.
func (u upgrade) contacts() {
	const doubt = "whether agents can reach the servers"
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}, profile: {defaultTTL: 5s, maxTTL: 5s}")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.startMachine()
	old.awaitFile("agents-seen")
	old.stop(agent)
	agent = old.start("agent", "machine", "/readyz") // seconds after the contact that the store has
	old.stop(agent)
	machines := old.run("machine list -o json" + c)
	lastSeen := old.field(machines, "lastSeen")
	old.stop(server)
	u.handOver(machineFiles("agents-seen", "machine-contacts")...)

	time.Sleep(5 * time.Second) // the record of the agent expires with its SVIDs
	observe := func() (seen string, inDoubt bool) {
		server := now.startServer()
		defer now.stop(server)
		out, err := now.report("status" + c)
		check(u.T, err)
		return now.field(now.run("machine list -o json"+c), "lastSeen"), strings.Contains(out, doubt)
	}
	if seen, inDoubt := observe(); seen != lastSeen || !inDoubt {
		u.Errorf("the machine was last seen at %s, want %s; status misses the agents: %t", seen, lastSeen, inDoubt)
	}
	check(u.T, os.Remove(now.path("agents-seen")))
	check(u.T, os.Remove(now.path("machine-contacts")))
	if seen, inDoubt := observe(); seen == lastSeen || inDoubt {
		u.Errorf("without the files, the machine was last seen at %s; status misses the agents: %t", seen, inDoubt)
	}
}

// sidecarCRLs covers the CRLs of an agent without a cache, which list this many certificates.
func (u upgrade) sidecarCRLs(revoked int) {
	files := []string{"agent.sock.bundle.update"}
	others := []string{"admin.sock"}
	if revoked > board.MaxRevoked {
		if !process.Full() {
			u.Skip("issues 50,000 certificates; set CHANCERY_FULL=1")
		}
		files = append(files, "agent.sock.bundle.update.crls")
		others = append(others, "log/tile/*/???*", "log/expiries")
	}
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.await("log search "+old.issue(revoked, time.Hour)+c, workloadID)
	old.await("revoke --node node-1" + c)
	agent := old.start("agent", "agent", "/readyz")
	old.awaitFiles(slices.Concat(files, others)...)
	old.stop(agent)
	var checks []func()
	for _, name := range files {
		checks = append(checks, old.keepsFile(name))
	}
	u.handOver(slices.Concat(files, others)...)

	// An agent that has loaded the files gets nothing new from the same server. Any other would write them again.
	agent = now.start("agent", "agent", "/readyz")
	now.awaitHTTP("agent", "/metrics", "chancery_agent_sync_connected 1", "chancery_agent_crl_expiry_seconds{")
	now.stop(agent, server)
	for _, checkKept := range checks {
		checkKept()
	}
}

// javaWriter covers the program in an agent's table of writers.
func (u upgrade) javaWriter() {
	const program = "java-spiffe"
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	old.run("svid fetch --socket agent.sock --write tls --verifier " + program + "/0.8")
	old.stop(agent, server)
	old.contains("the writers", old.read("agent.sock.consumers.writers"), program)
	u.handOver("agent.sock.consumers.writers", "tls/*", "tls/*/*")

	// The writer has exited, so only the agent's file can tell the server about its program.
	now.forgetConsumers()
	server = now.startServer()
	now.eventually("the status record has forgotten the program", func() (string, error) {
		e, err := now.evidence()
		return fmt.Sprint(strings.Contains(fmt.Sprint(e.Verifiers), program)), err
	}, "false")
	agent = now.start("agent", "agent", "/readyz")
	now.eventually("the status record counts the program", func() (string, error) {
		e, err := now.evidence()
		return fmt.Sprint(e.Verifiers), err
	}, program)
	now.stop(agent, server)
}

// standIn covers the consumers that a server has recorded for an agent that could not write its table. A server that
// crashes leaves them only in its journal.
func (u upgrade) standIn(crash bool) {
	const blocker = "vm/agent.consumers.new"
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.startMachine()
	old.write(blocker+"/file", "") // a directory that is not empty takes the place of the temporary file
	old.await("svid fetch --id /billing --socket machine.sock")
	old.awaitFile("vm/agent.cache")
	agent.Kill()
	<-agent.Done()
	check(u.T, os.RemoveAll(old.path(blocker)))
	if crash {
		server.Kill()
		<-server.Done()
		u.handOver(machineFiles("consumers.journal", "admin.sock", "machine.sock")...)
	} else {
		old.stop(server)
		check(u.T, os.Remove(old.path("consumers.journal")))
		u.handOver(machineFiles("consumers.sealed", "machine.sock")...)
	}

	// The agent's own table is empty. For an ordinary entry, the status would advise skipping the whole machine.
	server = now.startServer()
	agent = now.start("agent", "machine", "/readyz")
	now.await("rotate start --root --now" + c)
	now.eventually("the rotation waits only for the stand-in", func() (string, error) {
		out, err := now.try("rotate status" + c)
		if strings.Contains(out, "--machine") {
			err = fmt.Errorf("it waits for the machine:\n%s", out)
		}
		return out, err
	}, "unrecorded consumers of", "rotate skip --consumer")
	now.stop(agent, server)
}

// runJob runs a process that gets an SVID and exits. Unlike `svid fetch`, it does not promise to forget the key.
func (s site) runJob(socket string) {
	s.Helper()
	self, err := os.Executable()
	check(s.T, err)
	s.wrapper = []string{"env", jobSocket + "=" + s.path(socket)}
	s.binary = self
	s.await("")
}

var skipCommand = regexp.MustCompile(`rotate skip --(exited|machine vm|consumer [0-9a-f]{16})`)

// skips covers the skipped consumers of a rotation, and its hurry. Without any of them, it would wait for
// half an hour or more.
func (u upgrade) skips() {
	const because = " --because test" + c
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}")
	old.configureSidecar("agent", "")
	old.configureSidecar("absent", "")
	old.run("authority init" + c)
	server := old.startServer()
	machine := old.startMachine()
	absent := old.start("agent", "absent", "/readyz")
	agent := old.start("agent", "agent", "/readyz")
	for _, socket := range []string{"absent.sock", "agent.sock"} {
		old.runJob(socket)
	}
	old.awaitSVID("machine.sock", "/billing")
	old.run("svid fetch --socket agent.sock --write tls")
	old.stop(machine, absent)
	old.await("rotate start --root" + c)
	var commands []string
	old.eventually("the status advises a skip for the absent agent, the machine, the job and the writer",
		func() (string, error) {
			out, err := old.try("rotate status" + c)
			commands = slices.Compact(slices.Sorted(slices.Values(skipCommand.FindAllString(out, -1))))
			return fmt.Sprintf("%d skips in %s", len(commands), out), err
		}, "4 skips", "--machine vm", "--exited")
	old.run("rotate pause" + c)
	for _, command := range commands {
		old.run(command + because)
	}
	old.run("rotate hurry" + c)
	old.stop(agent, server)
	old.contains("the document", old.storedDocument(u.format(13)),
		`"skip consumer `, `"skip machine vm"`, `"skip exited"`)
	u.handOver(machineFiles("absent.sock.*", "agent.sock.bundle.jwt", "agent.sock.consumers.writers",
		"tls/*", "tls/*/*")...)

	server = now.startServer()
	agent = now.start("agent", "agent", "/readyz")
	now.watch("agent.sock") // without the hurry, its SVID would not be replaced
	now.await("rotate resume" + c)
	now.run("rotate status -w" + c)
	now.equal("the outcome", now.field(now.run("rotate status -o json"+c), "outcome"), "done")
	now.stop(agent, server)
}
