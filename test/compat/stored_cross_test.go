package compat

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/process"
)

// startFleet starts a parent and its cluster east, with the release's default for cross-signing.
func (u upgrade) startFleet() (east upgrade, parent, child *process.Process) {
	east = u.another("east")
	u.old.configureServer("server", sqlite, shortLived)
	u.old.run("authority init" + c)
	parent = u.old.startServer()
	u.old.invite("east", east.old, shortLived)
	return east, parent, east.old.startServer()
}

// The commands that decide whether SVIDs carry a cross-certificate.
const (
	resume = "rotate cross-certificate resume"
	stop   = "rotate cross-certificate stop"
)

// crossCertificate covers the record of a cross-certificate at a parent, at its cluster and in an export. An upgrade
// does not change whether SVIDs carry it, because programs may depend on either choice. The release runs the
// commands after its rotation.
func (u upgrade) crossCertificate(commands ...string) {
	if len(commands) > 1 && !process.Full() {
		u.Skip("differs little from a certificate that was never served; set CHANCERY_FULL=1")
	}
	old := u.old
	now := u.now
	east, parent, child := u.startFleet()
	former := old.run(showRoots + c)
	old.rotateRoot(c, nil)
	carries := func(s site, config string) string {
		s.await("svid mint /test --write minted" + config)
		check(u.T, s.verify("minted", s.read("minted/bundle.pem")))
		return fmt.Sprint(s.verify("minted", former) == nil)
	}
	var minted []string
	served := !u.since(volumesRelease)
	for _, command := range commands {
		if served == (command == resume) {
			continue
		}
		served = !served
		minted = []string{"minted/*.pem"}
		old.run(command + c)
		east.old.awaitDocument(`"changed"`)
		east.old.eventually(command+" takes effect", func() (string, error) { return carries(east.old, c), nil },
			fmt.Sprint(served))
	}
	reverse := stop
	if !served {
		east.old.awaitDocument(`"stopped":true`)
		reverse = resume
	}
	expect := func(who string, s site, config string) {
		s.equal("whether the old root verifies an SVID of "+who, carries(s, config), fmt.Sprint(served))
	}
	expect("the release", old, c)
	u.export(13)
	old.stop(child, parent)
	old.contains("the parent's document", old.storedDocument(u.format(13)), `"crossSigns":true`, `"crossSigned"`)
	old.contains("the cluster's document", east.old.storedDocument(u.format(13)), `"crossSigned"`)
	u.handOver("export", "minted/*.pem")
	east.handOver(minted...)

	child = east.now.startServer()
	expect("the cluster without its parent", east.now, c)
	parent = now.startServer()
	now.await("revoke " + workloadID + c) // so that both have written their documents
	east.now.await("revoke list"+c, workloadID)
	expect("the parent", now, c)
	expect("the cluster", east.now, c)

	now.run(reverse + c)
	for _, s := range []site{now, east.now} {
		s.eventually(reverse+" takes effect", func() (string, error) { return carries(s, c), nil }, fmt.Sprint(!served))
	}
	now.stop(child, parent)

	restored, parent := u.startRestored(shortLived)
	expect("the restored parent", now, restored)
	now.stop(parent)
}

// writeAndReload is completed by the program's reload command.
const writeAndReload = " --socket agent.sock --write tls -- "

// readRoots has a writer of the release record that its program has read the roots.
func (u upgrade) readRoots() {
	u.Helper()
	out := u.old.combined("svid fetch" + writeAndReload + "cat tls/bundle.pem")
	if _, err := os.Stat(u.old.path("tls/..reads")); err != nil && strings.Contains(out, "cannot tell") {
		u.Skip("the temporary directory has no access times")
	}
}

// reads covers a writer's record of the roots that its program has read.
func (u upgrade) reads() {
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	u.readRoots()
	read := old.field(old.read("tls/..reads"), "roots")
	old.stop(agent)
	agent = old.start("agent", "agent", "/readyz")
	old.run("svid fetch" + writeAndReload + "true") // the access times of this new SVID's files show no read
	old.stop(agent, server)
	u.handOver("tls/..reads", "agent.sock.consumers.writers", "tls/*", "tls/*/*")

	// Without the record, a writer would take the program for one that needs no roots.
	server = now.startServer()
	now.await("rotate start --root" + c)
	agent = now.start("agent", "agent", "/readyz")
	writer := now.launch("writer", "svid watch"+writeAndReload+"true")
	now.awaitFile("tls/..reads", read, `"reloaded"`)
	now.stop(writer, agent, server)
}

// staleReader covers a program that keeps its old roots: in its agent's files, its server's status record, and that
// cluster's report to the parent. It also covers the report of a cluster whose upgrade is unfinished.
func (u upgrade) staleReader() {
	if !process.Full() {
		u.Skip("waits until a program counts as stale; set CHANCERY_FULL=1")
	}
	old := u.old
	east, parent, child := u.startFleet()
	agent := east.old.start("agent", "agent", "/readyz")
	east.readRoots()
	writer := east.old.launch("writer", "svid watch"+writeAndReload+"true")
	old.rotateRoot(c, nil)
	old.eventually("the status record names the program", func() (string, error) {
		n, err := east.old.record()
		use := board.RootUseOf([]document.LogState{{Replica: n.Replica}}, []board.Note{n}, time.Now())
		if u.since(volumesRelease) { // access times are only a guess
			return use.Unread().String(), err
		}
		return n.Evidence.Stale, err
	}, "/sa/web")
	west := u.another("west").old
	old.invite("west", west, shortLived)
	unfinished := west.startServer()
	west.await("state downgrade --to 11" + c)
	reports := []string{`"needsCross":true`, `"unfinished":true`}
	if u.since(volumesRelease) {
		reports[0] = `"subject":"some readers of files"`
	}
	old.awaitDocument(reports...)
	old.stop(parent, unfinished, child, agent, writer)
	old.contains("the parent's document", old.storedDocument(u.format(13)), reports...)
	u.handOver()
	east.handOver("tls/..reads", "agent.sock.consumers.writers", "tls/*", "tls/*/*")

	if u.since(volumesRelease) {
		parent = u.now.startServer()
		u.now.eventually("the parent's finding", func() (string, error) { return u.now.report("status -o json" + c) },
			"judging by access times: programs in cluster east")
		u.now.stop(parent)
	}

	now := east.now
	child = now.startServer()
	agent = now.start("agent", "agent", "/readyz")
	writer = now.launch("writer", "svid watch"+writeAndReload+"true")
	now.eventually("the finding", func() (string, error) { return now.report("status -o json" + c) },
		"program.stale-roots")
	now.stop(writer, agent, child)
}
