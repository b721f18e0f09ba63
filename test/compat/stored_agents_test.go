package compat

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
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
		check(s.T, os.Remove(s.Path(name)))
	}
}

// contacts covers when a server last heard from each machine, and from any agent.
func (r recorder) contacts() {
	r.configureServer("server", sqlite, "jwt: {}, profile: {defaultTTL: 5s, maxTTL: 5s}")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.startMachine()
	r.awaitFile("agents-seen")
	r.stop(agent)
	agent = r.start("agent", "machine", "/readyz") // seconds after the contact that the store has
	r.stop(agent)
	r.stop(server)
	r.handOver(machineFiles("agents-seen", "machine-contacts")...)
}

func (f fixture) contacts() {
	const doubt = "whether agents can reach the servers"
	lastSeen := f.field(f.answer(listMachines), "lastSeen")
	time.Sleep(5 * time.Second) // the record of the agent expires with its SVIDs
	f.stop(f.resume())
	observe := func() (seen string, inDoubt bool) {
		server := f.startServer()
		defer f.stop(server)
		out, err := f.report("status" + c)
		check(f.T, err)
		return f.field(f.run("machine list -o json"+c), "lastSeen"), strings.Contains(out, doubt)
	}
	if seen, inDoubt := observe(); seen != lastSeen || !inDoubt {
		f.Errorf("the machine was last seen at %s, want %s; status misses the agents: %t", seen, lastSeen, inDoubt)
	}
	check(f.T, os.Remove(f.Path("agents-seen")))
	check(f.T, os.Remove(f.Path("machine-contacts")))
	if seen, inDoubt := observe(); seen == lastSeen || inDoubt {
		f.Errorf("without the files, the machine was last seen at %s; status misses the agents: %t", seen, inDoubt)
	}
}

// sidecarCRLs covers the CRLs of an agent without a cache, which list this many certificates.
func (r recorder) sidecarCRLs(revoked int) {
	files := []string{"agent.sock.bundle.update"}
	if revoked > statusrecord.MaxRevoked {
		files = append(files, "agent.sock.bundle.update.crls", "log/tile/*/???*", "log/expiries")
	}
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	r.await("log search "+r.issue(revoked, time.Hour)+c, workloadID)
	r.await("revoke --node node-1" + c)
	agent := r.start("agent", "agent", "/readyz")
	r.awaitFiles(files...)
	r.stop(agent, server)
	r.handOver(files...)
	if revoked > statusrecord.MaxRevoked {
		r.omit("log")
	}
}

func (f fixture) sidecarCRLs() {
	files := f.glob("agent.sock.bundle.update*")
	stored, err := os.ReadFile(files[len(files)-1])
	check(f.T, err)

	// The agent would say if it could not load the last file, as it does for a part of it.
	write(f.T, files[len(files)-1], string(stored[:len(stored)/2]))
	agent := f.start("agent", "agent", "/healthz")
	agent.WaitLog(f, timeout, "ignoring the stored CRLs")
	check(f.T, agent.Stop(f, timeout))

	write(f.T, files[len(files)-1], string(stored))
	agent = f.start("agent", "agent", "/healthz")
	server := f.resume(listReplicas, searchLog) // the log may be new
	f.awaitHTTP("agent", "/metrics", "chancery_agent_sync_connected 1", "chancery_agent_crl_expiry_seconds{")
	f.stop(agent, server)
}

const javaProgram = "java-spiffe"

// javaWriter covers the program in an agent's table of writers.
func (r recorder) javaWriter() {
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.run("svid fetch --socket agent.sock --write tls --verifier " + javaProgram + "/0.8")
	r.stop(agent, server)
	r.contains("the writers", r.read("agent.sock.consumers.writers"), javaProgram)
	r.handOver("agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) javaWriter() {
	// The writer has exited, so only the agent's file can tell the server about its program.
	f.forgetConsumers()
	server := f.resume()
	f.eventually("the status record has forgotten the program", func() (string, error) {
		e, err := f.evidence()
		return fmt.Sprint(strings.Contains(fmt.Sprint(e.Verifiers), javaProgram)), err
	}, "false")
	agent := f.start("agent", "agent", "/readyz")
	f.eventually("the status record counts the program", func() (string, error) {
		e, err := f.evidence()
		return fmt.Sprint(e.Verifiers), err
	}, javaProgram)
	f.stop(agent, server)
}

// standIn covers the consumers that a server has recorded for an agent that could not write its table. A server that
// crashes leaves them only in its journal.
func (r recorder) standIn(crash bool) {
	const blocker = "vm/agent.consumers.new"
	r.configureServer("server", sqlite, "jwt: {}")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.startMachine()
	r.write(blocker+"/file", "") // a directory that is not empty takes the place of the temporary file
	r.await("svid fetch --id /billing --socket machine.sock")
	r.awaitFile("vm/agent.cache")
	agent.Kill()
	<-agent.Done()
	check(r.T, os.RemoveAll(r.Path(blocker)))
	if crash {
		server.Kill()
		<-server.Done()
		r.handOver(machineFiles("consumers.journal", "admin.sock", "machine.sock")...)
	} else {
		r.stop(server)
		check(r.T, os.Remove(r.Path("consumers.journal")))
		r.handOver(machineFiles("consumers.sealed", "machine.sock")...)
	}
}

func (f fixture) standIn() {
	// The agent's own table is empty. For an ordinary entry, the status would advise skipping the whole machine.
	server := f.resume()
	agent := f.start("agent", "machine", "/readyz")
	f.await("rotate start --root --now" + c)
	f.eventually("the rotation waits only for the stand-in", func() (string, error) {
		out, err := f.try("rotate status" + c)
		if strings.Contains(out, "--machine") {
			err = fmt.Errorf("it waits for the machine:\n%s", out)
		}
		return out, err
	}, "unrecorded consumers of", "rotate skip --consumer")
	f.stop(agent, server)
}

// runJob runs a process that gets an SVID and exits. Unlike `svid fetch`, it does not promise to forget the key.
func (s site) runJob(socket string) {
	s.Helper()
	self, err := os.Executable()
	check(s.T, err)
	s.Wrapper = []string{"env", jobSocket + "=" + s.Path(socket)}
	s.Binary = self
	s.await("")
}

var skipCommand = regexp.MustCompile(`rotate skip --(exited|machine vm|consumer [0-9a-f]{16})`)

// skips covers the skipped consumers of a rotation, and its hurry. Without any of them, it would wait for
// half an hour or more.
func (r recorder) skips() {
	const because = " --because test" + c
	r.configureServer("server", sqlite, "jwt: {}")
	r.configureSidecar("agent", "")
	r.configureSidecar("absent", "")
	r.run("authority init" + c)
	server := r.startServer()
	machine := r.startMachine()
	absent := r.start("agent", "absent", "/readyz")
	agent := r.start("agent", "agent", "/readyz")
	for _, socket := range []string{"absent.sock", "agent.sock"} {
		r.runJob(socket)
	}
	r.awaitSVID("machine.sock", "/billing")
	r.run("svid fetch --socket agent.sock --write tls")
	r.stop(machine, absent)
	r.await("rotate start --root" + c)
	var commands []string
	r.eventually("the status advises a skip for the absent agent, the machine, the job and the writer",
		func() (string, error) {
			out, err := r.try("rotate status" + c)
			commands = slices.Compact(slices.Sorted(slices.Values(skipCommand.FindAllString(out, -1))))
			return fmt.Sprintf("%d skips in %s", len(commands), out), err
		}, "4 skips", "--machine vm", "--exited")
	r.run("rotate pause" + c)
	for _, command := range commands {
		r.run(command + because)
	}
	r.run("rotate hurry" + c)
	r.stop(agent, server)
	r.contains("the document", r.document(),
		`"skip consumer `, `"skip machine vm"`, `"skip exited"`)
	r.handOver(machineFiles("absent.sock.*", "agent.sock.bundle.jwt", "agent.sock.consumers.writers",
		"tls/*", "tls/*/*")...)
}

func (f fixture) skips() {
	server := f.resume()
	agent := f.start("agent", "agent", "/readyz")
	f.watch("agent.sock") // without the hurry, its SVID would not be replaced
	f.await("rotate resume" + c)
	f.run("rotate status -w" + c)
	f.equal("the outcome", f.field(f.run("rotate status -o json"+c), "outcome"), "done")
	f.stop(agent, server)
}
