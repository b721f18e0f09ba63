package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	billingID    = "spiffe://" + parts.TrustDomain + "/billing"
	fetchBilling = "svid fetch -o json --id /billing --socket machine.sock"
	fetchJWT     = "svid fetch --jwt --audience test --id /billing --socket machine.sock"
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
func (r recorder) machines() {
	r.configureServer("server", sqlite, "jwt: {}")
	r.run("authority init" + c)
	server := r.startServer()
	r.joinToken("vm")
	r.joinToken("later")
	r.run("join --token-file vm.token --state-dir vm")
	r.register()
	r.registerProgram()
	agent := r.start("agent", "machine", "/readyz")
	r.await(fetchBilling, billingID)
	r.write("jwt", r.await(fetchJWT))
	r.export(2)
	r.stop(agent, server)
	if _, err := r.try("join --token-file later.token --state-dir later --timeout 1s"); err == nil {
		r.Fatal("a machine enrolled without a server")
	}
	r.handOver(machineFiles("export", "later/machine-key.pending")...)
}

func (f fixture) machines() {
	join := "join --server " + f.listen
	wantAgent := f.field(f.read("vm/agent.consumers"), "agent")

	// Without a server, the SVID comes from the cache and the token's key from the JWT bundle file.
	agent := f.start("agent", "machine", "/healthz")
	f.contains("the release's SVIDs", f.answers["machine"][fetchFromMachine], f.field(f.await(fetchBilling), "serial"))
	f.await("svid validate --audience test --socket machine.sock <jwt", billingID)
	f.equal("the consumer table's ID", f.field(f.read("vm/agent.consumers"), "agent"), wantAgent)

	server := f.resume()
	f.awaitHTTP("machine", "/readyz")
	header := func(token string) string { return token[:strings.Index(token, ".")] }
	f.equal("the header of a new JWT-SVID, with its key ID", header(f.await(fetchJWT)), header(f.read("jwt")))
	if _, err := f.try(join + " --token-file vm.token --state-dir again"); err == nil {
		f.Error("a used join token enrolled another machine")
	}
	f.run(join + " --token-file later.token --state-dir later")
	f.await("machine list"+c, "/machine/vm", "/machine/later")
	if f.since("0.5.0") {
		f.registerProgram()
	}
	f.stop(agent, server)

	restored, server := f.startRestored("jwt: {}")
	f.await("machine list"+restored, "/machine/vm")
	f.await("registration list"+restored, "/billing")
	f.stop(server)
}

// registerProgram covers a registration's probe, key type and keys-in-memory, and the default of derived common names.
func (r recorder) registerProgram() {
	probe := process.FreeAddr(r)
	r.run(fmt.Sprintf("registration create --machine later --id /program --selector uid:%d --probe %s "+
		"--key-type p384 --keys-in-memory", os.Getuid(), probe) + c)
	r.awaitDocument(`"probes"`, `"keyType"`, `"keysInMemory":true`, `"derivedNames":true`)
	// This one is only for the cache of the agent on vm.
	r.run("registration create --machine vm --id /cached --selector uid:4711 --keys-in-memory --probe " + probe + c)
}

func (f fixture) registerProgram() {
	f.await(listRegistrations+c, `"probes"`, `"keyType": "p384"`, `"keysInMemory": true`)
	f.configure("later", "machine: {stateDir: later}, socket: later.sock")
	agent := f.start("agent", "later", "/readyz")
	leaf := f.awaitSVID("later.sock", "/program")
	if key, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P384() {
		f.Error("the SVID lacks the registration's key type")
	}
	f.equal("the common name", leaf.Subject.CommonName, "spiffe:program")
	f.stop(agent)
}

// node covers a node agent's state directory with its cache.
func (r recorder) node() {
	r.configureServer("server", sqlite, "jwt: {}, "+r.configureNode("node"))
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "node", "/readyz")
	r.awaitHTTP("node", "/metrics", nodeSVID)
	r.awaitFile("node/agent.bundle.jwt")
	r.stop(agent, server)
	r.handOver(nodeFiles()...)
}

func (f fixture) node() {
	wantAgent := f.field(f.read("node/agent.consumers"), "agent")
	f.replace("node.yaml", "roots.pem", "missing.pem")
	agent := f.start("agent", "node", "/healthz")
	f.awaitHTTP("node", "/metrics", nodeSVID)
	f.rejoinCluster()
	server := f.resume()
	f.awaitHTTP("node", "/readyz")
	f.equal("the consumer table's ID", f.field(f.read("node/agent.consumers"), "agent"), wantAgent)
	f.stop(agent, server)
}

// rejoinCluster creates the pods of configureNode in the fixture's cluster, which is new. It gives the agent a token
// that is valid at the recorded time.
func (f fixture) rejoinCluster() {
	f.createNodePods(f.api)
	token, err := jwt.ParseSigned(f.read("node.token"), []jose.SignatureAlgorithm{jose.RS256})
	check(f.T, err)
	var claims map[string]any
	check(f.T, token.UnsafeClaimsWithoutVerification(&claims))
	claims["iat"] = time.Now().Unix()
	claims["nbf"] = claims["iat"]
	claims["exp"] = time.Now().Add(time.Hour).Unix()
	key := jose.JSONWebKey{Key: f.api.TokenKey, KeyID: token.Headers[0].KeyID}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: key}, nil)
	check(f.T, err)
	backdated, err := jwt.Signed(signer).Claims(claims).Serialize()
	check(f.T, err)
	f.write("node.token", backdated)
}

const writeAllFormats = "svid fetch --socket agent.sock --write tls --format pem,combined,pkcs12 --password-file password"

// credentials covers an admin's directory, an SVID directory, and the consumers that a server saves when it stops.
func (r recorder) credentials() {
	r.configureServer("server", sqlite, fmt.Sprintf("%s, viewers: [%q]", r.adminKeys(), workloadID))
	r.configureSidecar("agent", "")
	r.write("password", "released\n")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.run("admin-cert create /admin/alice --write alice" + c)
	r.displaceAdminRecord()
	r.run(writeAllFormats + " -- true")
	r.stop(agent, server)
	r.handOver("alice/bundle.pem.pin", "agent.sock.consumers.writers",
		"consumers.sealed", "alice/admin-cert.txt", "alice/svid.pem", "alice/svid_key.pem", "alice/bundle.pem",
		"tls/..data", "tls/*.pem", "tls/*.p12", "tls/..*/*.pem", "tls/..*/*.p12", "tls/..*/..reloaded")
}

func (f fixture) credentials() {
	// Only the saved consumers let the server name a holder that has not called it.
	server := f.resume()
	f.await("rotate start --root" + c)
	f.await("rotate status"+c, "/admin/alice")

	f.await("whoami"+f.asAdmin("tls"), workloadID)
	f.eventually("the admin's directory gets the new root", func() (string, error) {
		out, err := f.try("whoami" + f.asAdmin("alice"))
		return fmt.Sprint(out, strings.Count(f.read("alice/bundle.pem"), "BEGIN"), " roots"), err
	}, aliceID, "2 roots")
	f.run("admin-cert create /admin/alice --write alice" + f.asAdmin("alice"))

	before := f.read("tls/svid.pem")
	agent := f.start("agent", "agent", "/readyz")
	f.run(writeAllFormats)
	if f.read("tls/svid.pem") == before {
		f.Error("the SVID directory was not updated")
	}
	f.contains("svid_combined.pem", f.read("tls/svid_combined.pem"), f.read("tls/svid.pem"))
	f.await("whoami"+f.asAdmin("tls"), workloadID)
	f.stop(agent, server)
}
