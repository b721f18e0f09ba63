package compat

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/process"
)

// startFleet starts a parent and its cluster east, with the release's default for cross-signing.
func (r recorder) startFleet() (east recorder, parent, child *process.Process) {
	east = r.another("east")
	r.configureServer("server", sqlite, shortLived)
	r.run("authority init" + c)
	parent = r.startServer()
	r.invite("east", east.site, shortLived)
	return east, parent, east.startServer()
}

// The commands that decide whether SVIDs carry a cross-certificate.
const (
	resume = "rotate cross-certificate resume"
	stop   = "rotate cross-certificate stop"
)

// crossCertificate covers the record of a cross-certificate at a parent, at its cluster and in an export. An upgrade
// does not change whether SVIDs carry it, because programs may depend on either choice. The release runs the
// commands after its rotation.
func (r recorder) crossCertificate(commands ...string) {
	east, parent, child := r.startFleet()
	former := r.run(showRoots + c)
	r.write("former.pem", former)
	r.rotateRoot(c, nil)
	served := false
	for _, command := range commands {
		served = command == resume
		r.run(command + c)
		east.awaitDocument(`"changed"`)
		east.awaitServed(c, former, served)
	}
	if !served {
		east.awaitDocument(`"stopped":true`)
	}
	r.awaitServed(c, former, served)
	east.awaitServed(c, former, served)
	r.export(1)
	r.stop(child, parent)
	r.contains("the parent's document", r.document(), `"crossSigns":true`, `"crossSigned"`)
	r.contains("the cluster's document", east.document(), `"crossSigned"`)
	r.handOver("export", "minted/*.pem")
	east.handOver("minted/*.pem")
}

func (f fixture) crossCertificate(served bool) {
	east := f.others["east"]
	former := f.read("former.pem")
	expect := func(who string, s fixture, config string) {
		s.equal("whether the old root verifies an SVID of "+who, s.isServed(config, former), fmt.Sprint(served))
	}
	child := east.resume()
	expect("the cluster without its parent", east, c)
	parent := f.resume()
	f.await("revoke " + workloadID + c) // so that both have written their documents
	east.await("revoke list"+c, workloadID)
	expect("the parent", f, c)
	expect("the cluster", east, c)

	f.run(map[bool]string{true: stop, false: resume}[served] + c)
	f.awaitServed(c, former, !served)
	east.awaitServed(c, former, !served)
	f.stop(child, parent)

	restored, parent := f.startRestored(shortLived)
	expect("the restored parent", f, restored)
	f.stop(parent)
}

// isServed returns "true" if the former roots verify a new SVID, and otherwise "false".
func (s site) isServed(config, former string) string {
	s.Helper()
	s.await("svid mint /test --write minted" + config)
	check(s.T, s.verify("minted", s.read("minted/bundle.pem")))
	return fmt.Sprint(s.verify("minted", former) == nil)
}

func (s site) awaitServed(config, former string, served bool) {
	s.Helper()
	s.eventually("the old root verifies an SVID", func() (string, error) { return s.isServed(config, former), nil },
		fmt.Sprint(served))
}

// writeAndReload is completed by the program's reload command.
const writeAndReload = " --socket agent.sock --write tls -- "

// readRoots has a writer of the release record that its program has read the roots.
func (r recorder) readRoots() {
	r.Helper()
	out := r.combined("svid fetch" + writeAndReload + "cat tls/bundle.pem")
	if _, err := os.Stat(r.Path("tls/..reads")); err != nil && strings.Contains(out, "cannot tell") {
		r.Skip("the temporary directory has no access times")
	}
}

// reads covers a writer's record of the roots that its program has read.
func (r recorder) reads() {
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.readRoots()
	r.stop(agent)
	agent = r.start("agent", "agent", "/readyz")
	r.run("svid fetch" + writeAndReload + "true") // the access times of this new SVID's files show no read
	r.stop(agent, server)
	r.handOver("tls/..reads", "agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) reads() {
	read := f.field(f.read("tls/..reads"), "roots")

	// Without the record, a writer would take the program for one that needs no roots.
	server := f.resume()
	f.await("rotate start --root" + c)
	agent := f.start("agent", "agent", "/readyz")
	writer := f.launch("writer", "svid watch"+writeAndReload+"true")
	f.awaitFile("tls/..reads", read, `"reloaded"`)
	f.stop(writer, agent, server)
}

// staleReader covers a program that keeps its old roots: in its agent's files, its server's status record, and that
// cluster's report to the parent.
func (r recorder) staleReader() {
	east, parent, child := r.startFleet()
	agent := east.start("agent", "agent", "/readyz")
	east.readRoots()
	writer := east.launch("writer", "svid watch"+writeAndReload+"true")
	r.rotateRoot(c, nil)
	r.eventually("the status record names the program", func() (string, error) {
		n, err := east.record()
		use := statusrecord.RootUseOf([]document.LogState{{Replica: n.Replica}}, []statusrecord.Record{n}, time.Now())
		return use.Unread().String(), err
	}, "/sa/web")
	const report = `"subject":"some readers of files"`
	r.awaitDocument(report)
	r.stop(parent, child, agent, writer)
	r.contains("the parent's document", r.document(), report)
	r.handOver()
	east.handOver("tls/..reads", "agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) staleReader() {
	parent := f.resume()
	if f.since("0.7.0") {
		f.eventually("the parent's finding", func() (string, error) { return f.report("status -o json" + c) },
			"judging by access times: programs in cluster east")
	}
	f.stop(parent)
	if !f.since("0.9.0") { // earlier fixtures also have a cluster that reports an unfinished upgrade
		f.stop(f.others["west"].resume())
	}

	east := f.others["east"]
	child := east.resume()
	agent := east.start("agent", "agent", "/readyz")
	writer := east.launch("writer", "svid watch"+writeAndReload+"touch reloaded")
	east.awaitFile("reloaded")
	east.eventually("the finding", func() (string, error) { return east.report("status -o json" + c) },
		"program.stale-roots")
	f.stop(writer, agent, child)
}
