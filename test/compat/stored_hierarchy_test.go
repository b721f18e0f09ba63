package compat

import (
	"fmt"
	"regexp"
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
func (r recorder) hierarchy() {
	east := r.another("east")
	keys := configureSharing(r.site, east.site)
	r.configureServer("server", sqlite, keys)
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	parent := r.startServer()
	r.invite("east", east.site, keys)
	r.invite("west", r.another("west").site, "")
	child := east.startServer()

	// Each side revokes a certificate, and waits until its CRL has reached the other.
	serials := []string{r.revokeOne(), east.revokeOne()}
	r.awaitOnCRLs(serials...)
	east.awaitOnCRLs(serials...)
	r.await(listClusters+c, `"signingRoot"`)
	r.shareWithParent(east)
	// The parent would soon refuse the stream with the cluster's earlier bundle key, which drops the stored endpoints.
	r.stop(child)
	child = east.startServer()
	r.shareWithCluster(east)
	r.replaceCluster()
	r.export(1)
	r.stop(child, parent)
	r.contains("the parent's document", r.document(), `"downstream"`, `"join"`, `"report"`, `"crls"`)
	r.contains("the cluster's document", east.document(), `"parent"`, `"crls"`)
	shared := []string{"mesh-global.json", "mesh-objects.json", "agent.sock.bundle.jwt"}
	r.handOver(append(shared, "recovery.key", "export")...)
	east.handOver(append(shared, enrolledFiles...)...)
}

func (f fixture) hierarchy() {
	east := f.others["east"]
	var serials []string
	for _, ca := range []fixture{f, east} {
		for _, match := range revokedSerial.FindAllStringSubmatch(ca.answer(listRevocations), -1) {
			serials = append(serials, match[1])
		}
	}
	if len(slices.Compact(slices.Sorted(slices.Values(serials)))) != 2 {
		f.Fatalf("the revoked serials are %v, want one of each CA", serials)
	}
	clusters := []string{`"east"`, `"west"`, f.field(f.answer(listClusters), "signingRoot")}

	// Each side runs alone at first, so it knows the other only from its document.
	child := east.resume()
	east.awaitOnCRLs(serials...)
	if f.since("0.5.0") {
		f.shareWithCluster(east)
	}
	f.stop(child)
	parent := f.resume()
	f.await(listClusters+c, clusters...)
	f.awaitOnCRLs(serials...)
	if f.since("0.5.0") {
		f.shareWithParent(east)
		f.replaceCluster()
	}

	child = east.startServer()
	f.awaitOnCRLs(east.revokeOne())
	f.stop(f.others["west"].startServer(), child, parent) // it is ready once it has an issuer

	restored, parent := f.startRestored("")
	f.await(listClusters+restored, clusters...)
	f.stop(parent)
}

var revokedSerial = regexp.MustCompile(`"serial": "0*(\w+)"`)

// revokeOne revokes a new certificate, and returns its serial as CRLs show it.
func (s site) revokeOne() (serial string) {
	s.Helper()
	serial = s.issue(1, time.Hour)
	s.await("log search "+serial+c, workloadID)
	s.await("revoke " + serial + c)
	return strings.TrimLeft(serial, "0")
}

// awaitOnCRLs starts an agent without a cache, and waits until it gets CRLs with these serials.
func (s site) awaitOnCRLs(serials ...string) {
	s.Helper()
	agent := s.start("agent", "agent", "/readyz")
	s.await(fetch, serials...)
	s.stop(agent)
}
