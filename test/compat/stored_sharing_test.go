package compat

import (
	"fmt"
	"strings"
)

// This file extends the case hierarchy by what a fleet stores in format 12.

const globalService = `{apiVersion: v1, kind: Service,
 metadata: {name: cart, namespace: shop, labels: {istio.io/global: "true"}},
 spec: {clusterIP: 240.0.0.1, ports: [{name: http, port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: cart, namespace: shop, labels: {security.istio.io/tlsMode: istio}},
 spec: {serviceAccountName: cart, containers: [{name: a, image: a}]}, status: {podIP: %[1]s}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}},
 endpoints: [{addresses: [%[1]s], targetRef: {kind: Pod, name: cart}}]}`

// configureSharing gives a parent and its cluster east a pod of a global Service, and returns the keys of both servers.
func configureSharing(parent, east site) (serverKeys string) {
	parent.write("mesh.yaml", fmt.Sprintf(globalService, "10.1.0.1"))
	east.write("mesh.yaml", fmt.Sprintf(globalService, "10.2.0.1"))
	// With the quotes, configureServer does not take this list for the server's own clusters.
	return fmt.Sprintf(`jwt: {}, mesh: {files: [mesh.yaml], global: {"clusters": [
  {name: k, podRanges: [10.1.0.0/16], server: %q}, {name: east, podRanges: [10.2.0.0/16], server: %q}]}}`,
		parent.listen, east.listen)
}

// shareWithCluster covers what a cluster keeps of its parent: endpoints, a JWT key, a federated bundle and the recovery
// key. The check needs the cluster's server alone.
func (r recorder) shareWithCluster(east recorder) {
	r.writeSPIREBundle("partner.json")
	r.run("trust import partner.test partner.json" + c)
	recoveryKey := r.field(r.run("recovery-key create recovery.key -o json"+c), "recoveryKey")
	east.awaitDocument("partner.test", recoveryKey, r.jwtKey(), `"pins"`)
	east.awaitRemoteEndpoint("k") // a cluster drops it until the parent knows its new bundle key
	east.awaitFile("mesh-global.json", "10.1.0.1:8080")
}

func (f fixture) shareWithCluster(east fixture) {
	east.await("trust show partner.test"+c, "parent")
	east.await(listJWTKeys+c, f.field(f.answer(listJWTKeys), "id"))
	east.awaitDocument(f.field(f.answer(showBundleKey), "recoveryKey"))
	east.awaitRemoteEndpoint("k")
}

// shareWithParent covers what a parent keeps of a cluster: its terms, endpoints, JWT key and machine IDs. The check
// needs the parent's server alone. It also gives the cluster a credential that is not its bundle key.
func (r recorder) shareWithParent(east recorder) {
	r.run("downstream set east --issuer-lifetime 100h --share-jwt-keys" + c)
	east.joinToken("vm")
	east.run("join --token-file vm.token --state-dir vm")
	r.awaitFile("mesh-global.json", "10.2.0.1:8080")
	east.run("bundle-key rotate --wait" + c)
	east.awaitDocument(`"credential"`)
	r.awaitDocument(east.jwtKey(), east.caPin(), `"fleet"`, `"machines":"`)
}

func (f fixture) shareWithParent(east fixture) {
	f.await(listClusters+c, `"sharesJWTKeys": true`, f.field(f.answer(listClusters), "issuerLifetime"))
	f.await(listJWTKeys+c, f.field(east.answer(listJWTKeys), "id"))
	f.awaitRemoteEndpoint("east")
	f.joinToken("vm")
	f.run("join --token-file vm.token --state-dir vm")
	f.eventually("both CAs have the machine's ID", func() (string, error) {
		out, _ := f.try("status -o json" + c) // a stopped cluster's last report may be critical
		return out, nil
	}, "downstream.machine-id", "/machine/vm")
}

// replaceCluster covers a credential that the parent refuses for good, even with the new join token.
func (r recorder) replaceCluster() {
	north := r.another("north")
	r.invite("north", north.site, "")
	north.stop(north.startServer())
	invitation := r.run("downstream add north --replace -o json --server " + r.listen + c)
	north.write("join.token", r.field(invitation, "joinToken"))
	r.awaitDocument(`"replaced":"` + strings.TrimSpace(north.read("roots.pem.pin")))
}

func (f fixture) replaceCluster() {
	server := f.others["north"].start("server", "server", "/healthz")
	server.WaitLog(f, timeout, "the parent has replaced this cluster's credential")
	f.stop(server)
}

// jwtKey returns the ID of the server's own JWT key.
func (s site) jwtKey() string {
	s.Helper()
	return s.field(s.await(listJWTKeys+c, `"id"`), "id")
}

// awaitRemoteEndpoint waits until the global Service has its endpoint in another cluster.
func (s site) awaitRemoteEndpoint(cluster string) {
	s.Helper()
	s.eventually("the remote endpoint", func() (string, error) {
		out, _ := s.try("mesh status -o json" + c) // exits with 1 while that cluster is down
		return out, nil
	}, "shop/cart", fmt.Sprintf("%q: 1", cluster))
}
