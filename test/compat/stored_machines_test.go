package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"fmt"
	"os"
	"strings"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	billingID = "spiffe://" + parts.TrustDomain + "/billing"
	fetchJWT  = "svid fetch --jwt --audience test --id /billing --socket machine.sock"
)

// joinToken writes a join token to the file NAME.token.
func (s site) joinToken(name string) {
	s.Helper()
	s.write(name+".token", s.await("join-token create --name "+name+c))
}

// register gives billingID to this user's processes on the machine vm, and configures that machine's agent.
func (s site) register() {
	s.Helper()
	s.run(fmt.Sprintf("registration create --machine vm --id /billing --selector uid:%d", os.Getuid()) + c)
	s.configure("machine", "machine: {stateDir: vm}, socket: machine.sock")
}

// machineFiles returns the files of the machine vm that upgrade.machines checks, and more.
func machineFiles(more ...string) []string {
	return append(more, "vm/machine.json", "vm/machine-roots.pem", "vm/machine-bundle.json",
		"vm/machine-bundle.json.jwt", "vm/machine-bundle.json.federation", "vm/agent.cache", "vm/cache.key",
		"vm/agent.consumers")
}

// nodeFiles returns the files of a node agent that upgrade.node checks, and more.
func nodeFiles(more ...string) []string {
	return append(more, "cache.key", "node/agent.bundle.cache", "node/agent.consumers", "node/agent.bundle",
		"node/agent.bundle.federation", "node/agent.bundle.jwt")
}

// machines covers document format 5 and its export, join tokens, an unfinished enrollment, and a machine's state
// directory with its cache.
func (u upgrade) machines() {
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}")
	old.run("authority init" + c)
	server := old.startServer()
	old.joinToken("vm")
	old.joinToken("later")
	old.run("join --token-file vm.token --state-dir vm")
	old.register()
	checkProgram := u.extend(undoRelease, u.registerProgram)
	agent := old.start("agent", "machine", "/readyz")
	const fetchBilling = "svid fetch -o json --id /billing --socket machine.sock"
	serial := old.field(old.await(fetchBilling, billingID), "serial")
	old.write("jwt", old.await(fetchJWT))
	u.export(5)
	old.stop(agent, server)
	if _, err := old.try("join --token-file later.token --state-dir later --timeout 1s"); err == nil {
		u.Fatal("a machine enrolled without a server")
	}
	wantAgent := old.field(old.read("vm/agent.consumers"), "agent")
	u.handOver(machineFiles("export", "later/machine-key.pending")...)

	// Without a server, the SVID comes from the cache and the token's key from the JWT bundle file.
	agent = now.start("agent", "machine", "/healthz")
	now.equal("the cached SVID", now.field(now.await(fetchBilling), "serial"), serial)
	now.await("svid validate --audience test --socket machine.sock <jwt", billingID)
	now.equal("the consumer table's ID", now.field(now.read("vm/agent.consumers"), "agent"), wantAgent)

	server = now.startServer()
	now.awaitHTTP("machine", "/readyz")
	header := func(token string) string { return token[:strings.Index(token, ".")] }
	now.equal("the header of a new JWT-SVID, with its key ID", header(now.await(fetchJWT)), header(now.read("jwt")))
	if _, err := now.try("join --token-file vm.token --state-dir again"); err == nil {
		u.Error("a used join token enrolled another machine")
	}
	now.run("join --token-file later.token --state-dir later")
	now.await("machine list"+c, "/machine/vm", "/machine/later")
	checkProgram()
	now.stop(agent, server)

	restored, server := u.startRestored("jwt: {}")
	now.await("machine list"+restored, "/machine/vm")
	now.await("registration list"+restored, "/billing")
	now.stop(server)
}

// registerProgram covers a registration's probe, key type and keys-in-memory, and the default of derived common names.
func (u upgrade) registerProgram() (verify func()) {
	probe := process.FreeAddr(u)
	u.old.run(fmt.Sprintf("registration create --machine later --id /program --selector uid:%d --probe %s "+
		"--key-type p384 --keys-in-memory", os.Getuid(), probe) + c)
	u.old.awaitDocument(`"probes"`, `"keyType"`, `"keysInMemory":true`, `"derivedNames":true`)
	// This one is only for the cache of the agent on vm.
	u.old.run("registration create --machine vm --id /cached --selector uid:4711 --keys-in-memory --probe " + probe + c)
	return func() {
		now := u.now
		now.await("registration list -o json"+c, probe, `"keyType": "p384"`, `"keysInMemory": true`)
		now.configure("later", "machine: {stateDir: later}, socket: later.sock")
		agent := now.start("agent", "later", "/readyz")
		leaf := now.awaitSVID("later.sock", "/program")
		if key, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P384() {
			u.Error("the SVID lacks the registration's key type")
		}
		now.equal("the common name", leaf.Subject.CommonName, "spiffe:program")
		now.stop(agent)
	}
}

// node covers a node agent's state directory with its cache.
func (u upgrade) node() {
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}, "+old.configureNode("node"))
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "node", "/readyz")
	old.awaitHTTP("node", "/metrics", nodeSVID)
	old.awaitFile("node/agent.bundle.jwt")
	old.stop(agent, server)
	wantAgent := old.field(old.read("node/agent.consumers"), "agent")
	u.handOver(nodeFiles()...)

	now.replace("node.yaml", "roots.pem", "missing.pem")
	agent = now.start("agent", "node", "/healthz")
	now.awaitHTTP("node", "/metrics", nodeSVID)
	server = now.startServer()
	now.awaitHTTP("node", "/readyz")
	now.equal("the consumer table's ID", now.field(now.read("node/agent.consumers"), "agent"), wantAgent)
	now.stop(agent, server)
}

// credentials covers an admin's directory, an SVID directory, and the consumers that a server saves when it stops.
func (u upgrade) credentials() {
	const (
		alice = "spiffe://" + parts.TrustDomain + "/admin/alice"
		files = "svid fetch --socket agent.sock --write tls --format pem,combined,pkcs12 --password-file password"
	)
	old := u.old
	now := u.now
	address := process.FreeAddr(u)
	remote := " --admin tls://" + address + " --admin-credentials "
	old.configureServer("server", sqlite,
		fmt.Sprintf("admins: [%q], viewers: [%q], adminListen: %q", alice, workloadID, address))
	old.configureSidecar("agent", "")
	old.write("password", "released\n")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	old.run("admin-cert create /admin/alice --write alice" + c)
	u.displaceAdminRecord()
	old.run(files + " -- true")
	old.stop(agent, server)
	u.handOver(append(u.addedBy(fleetRelease, "alice/bundle.pem.pin", "agent.sock.consumers.writers"),
		"consumers.sealed", "alice/admin-cert.txt", "alice/svid.pem", "alice/svid_key.pem", "alice/bundle.pem",
		"tls/..data", "tls/*.pem", "tls/*.p12", "tls/..*/*.pem", "tls/..*/*.p12", "tls/..*/..reloaded")...)

	// Only the saved consumers let the server name a holder that has not called it.
	server = now.startServer()
	now.await("rotate start --root" + c)
	now.await("rotate status"+c, "/admin/alice")

	now.await("whoami"+remote+"tls", workloadID)
	now.eventually("the admin's directory gets the new root", func() (string, error) {
		out, err := now.try("whoami" + remote + "alice")
		return fmt.Sprint(out, strings.Count(now.read("alice/bundle.pem"), "BEGIN"), " roots"), err
	}, alice, "2 roots")
	now.run("admin-cert create /admin/alice --write alice" + remote + "alice")

	before := now.read("tls/svid.pem")
	agent = now.start("agent", "agent", "/readyz")
	now.run(files)
	if now.read("tls/svid.pem") == before {
		u.Error("the SVID directory was not updated")
	}
	now.contains("svid_combined.pem", now.read("tls/svid_combined.pem"), now.read("tls/svid.pem"))
	now.await("whoami"+remote+"tls", workloadID)
	now.stop(agent, server)
}
