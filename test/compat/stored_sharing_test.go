package compat

import (
	"fmt"
	"strings"
)

// This file extends upgrade.hierarchy by what a fleet stores in format 12.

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
func (u upgrade) shareWithCluster(east upgrade) (verify func()) {
	old := u.old
	old.writeSPIREBundle("partner.json")
	old.run("trust import partner.test partner.json" + c)
	recoveryKey := old.field(old.run("recovery-key create recovery.key -o json"+c), "recoveryKey")
	jwtKey := old.jwtKey()
	east.old.awaitDocument("partner.test", recoveryKey, jwtKey, `"pins"`)
	east.old.awaitRemoteEndpoint("k") // a cluster drops it until the parent knows its new bundle key
	east.old.awaitFile("mesh-global.json", "10.1.0.1:8080")
	return func() {
		east.now.await("trust show partner.test"+c, "parent")
		east.now.await(listJWTKeys, jwtKey)
		east.now.awaitDocument(recoveryKey)
		east.now.awaitRemoteEndpoint("k")
	}
}

// shareWithParent covers what a parent keeps of a cluster: its terms, endpoints, JWT key and machine IDs. The check
// needs the parent's server alone. It also gives the cluster a credential that is not its bundle key.
func (u upgrade) shareWithParent(east upgrade) (verify func()) {
	old := u.old
	old.run("downstream set east --issuer-lifetime 100h --share-jwt-keys" + c)
	east.old.joinToken("vm")
	east.old.run("join --token-file vm.token --state-dir vm")
	old.awaitFile("mesh-global.json", "10.2.0.1:8080")
	east.old.run("bundle-key rotate --wait" + c)
	east.old.awaitDocument(`"credential"`)
	jwtKey := east.old.jwtKey()
	lifetime := old.field(old.run("downstream list -o json"+c), "issuerLifetime")
	old.awaitDocument(jwtKey, east.old.caPin(), `"fleet"`, `"machines":"`, `"followsKeys":true`)
	return func() {
		now := u.now
		now.await("downstream list -o json"+c, `"sharesJWTKeys": true`, lifetime)
		now.await(listJWTKeys, jwtKey)
		now.awaitRemoteEndpoint("east")
		now.joinToken("vm")
		now.run("join --token-file vm.token --state-dir vm")
		now.eventually("both CAs have the machine's ID", func() (string, error) {
			out, _ := now.try("status -o json" + c) // a stopped cluster's last report may be critical
			return out, nil
		}, "downstream.machine-id", "/machine/vm")
	}
}

// replaceCluster covers a credential that the parent refuses for good, even with the new join token.
func (u upgrade) replaceCluster() (verify func()) {
	north := u.another("north")
	released := north.old
	current := north.now
	u.old.invite("north", released, "")
	released.stop(released.startServer())
	invitation := u.old.run("downstream add north --replace -o json --server " + u.old.listen + c)
	current.write("join.token", u.old.field(invitation, "joinToken"))
	u.old.awaitDocument(`"replaced":"` + strings.TrimSpace(released.read("roots.pem.pin")))
	return func() {
		server := current.start("server", "server", "/healthz")
		server.WaitLog(u, timeout, "the parent has replaced this cluster's credential")
		current.stop(server)
	}
}

const listJWTKeys = "jwt keys -o json" + c

// jwtKey returns the ID of the server's own JWT key.
func (s site) jwtKey() string {
	s.Helper()
	return s.field(s.await(listJWTKeys, `"id"`), "id")
}

// awaitRemoteEndpoint waits until the global Service has its endpoint in another cluster.
func (s site) awaitRemoteEndpoint(cluster string) {
	s.Helper()
	s.eventually("the remote endpoint", func() (string, error) {
		out, _ := s.try("mesh status -o json" + c) // exits with 1 while that cluster is down
		return out, nil
	}, "shop/cart", fmt.Sprintf("%q: 1", cluster))
}
