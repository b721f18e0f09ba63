package compat

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// invite has a running parent add a cluster, and configures and initializes the server of that cluster.
func (s site) invite(name string, child site, more string) {
	s.Helper()
	invitation := s.await(fmt.Sprintf("downstream add %s --server %s -o json", name, s.listen) + c)
	child.write("join.token", s.field(invitation, "joinToken"))
	child.write("parent-roots.pem", s.read("roots.pem"))
	child.configureServer("server", sqlite, fmt.Sprintf(
		"parent: {chancery: {server: %q, cluster: %s, joinTokenFile: join.token, bundleKey: %q}}, %s",
		s.listen, name, s.field(invitation, "bundleKey"), more))
	child.configureSidecar("agent", "")
	child.run("authority init --root parent-roots.pem" + c)
}

// hierarchy covers what format 11 added: a downstream server's copy of its parent's state, and the parent's records of
// a cluster that has joined, with its report and CRL, and of one that has not. It also covers the parent's export.
func (u upgrade) hierarchy() {
	const list = "downstream list -o json"
	old := u.old
	now := u.now
	east := u.another("east")
	west := u.another("west").now
	var keys string
	if u.since(undoRelease) {
		keys = configureSharing(old, east.old)
	}
	old.configureServer("server", sqlite, keys)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	parent := old.startServer()
	old.invite("east", east.old, keys)
	old.invite("west", west, "")
	child := east.old.startServer()

	// Each side revokes a certificate, and waits until its CRL has reached the other.
	revoke := func(s site) (serial string) {
		serial = s.issue(1, time.Hour)
		s.await("log search "+serial+c, workloadID)
		s.await("revoke " + serial + c)
		return strings.TrimLeft(serial, "0")
	}
	serials := []string{revoke(old), revoke(east.old)}
	for _, s := range []site{old, east.old} {
		s.awaitOnCRLs(serials...)
	}
	signing := old.field(old.await(list+c, `"signingRoot"`), "signingRoot")
	checkParent := u.extend(undoRelease, func() func() { return u.shareWithParent(east) })
	// The parent would soon refuse the stream with the cluster's earlier bundle key, which drops the stored endpoints.
	old.stop(child)
	child = east.old.startServer()
	checkCluster := u.extend(undoRelease, func() func() { return u.shareWithCluster(east) })
	checkReplaced := u.extend(undoRelease, u.replaceCluster)
	u.export(11)
	old.stop(child, parent)
	old.contains("the parent's document", old.storedDocument(u.format(11)),
		`"downstream"`, `"join"`, `"report"`, `"crls"`)
	old.contains("the cluster's document", east.old.storedDocument(u.format(11)), `"parent"`, `"crls"`)
	shared := u.addedBy(undoRelease, "mesh-global.json", "mesh-objects.json", "agent.sock.bundle.jwt")
	u.handOver(slices.Concat(shared, u.addedBy(undoRelease, "recovery.key"), []string{"export"})...)
	east.handOver(slices.Concat(shared, u.addedBy(undoRelease, enrolledFiles...))...)

	// Each side runs alone at first, so it knows the other only from its document.
	child = east.now.startServer()
	east.now.awaitOnCRLs(serials...)
	checkCluster()
	now.stop(child)
	parent = now.startServer()
	now.await(list+c, `"east"`, `"west"`, signing)
	now.awaitOnCRLs(serials...)
	checkParent()
	checkReplaced()

	child = east.now.startServer()
	now.awaitOnCRLs(revoke(east.now))
	now.stop(west.startServer(), child, parent) // it is ready once it has an issuer

	restored, parent := u.startRestored("")
	now.await(list+restored, `"east"`, `"west"`, signing)
	now.stop(parent)
}

// awaitOnCRLs starts an agent without a cache, and waits until it gets CRLs with these serials.
func (s site) awaitOnCRLs(serials ...string) {
	s.Helper()
	agent := s.start("agent", "agent", "/readyz")
	s.await(fetch, serials...)
	s.stop(agent)
}
