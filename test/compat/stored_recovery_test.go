package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const (
	recoverState  = "state recover --since 1h --as test --confirm " + parts.TrustDomain + c
	showBundleKey = "bundle-key show -o json"
)

func (s site) caPin() string {
	s.Helper()
	return strings.TrimSpace(s.run("machine ca-pin" + c))
}

// recovery covers a recovery key, a ticket, a recovered state with its closed log, a waiting rotation of the bundle
// key, and the export. It also covers the keys that an agent and a federated peer have learned.
func (u upgrade) recovery() {
	old := u.old
	now := u.now
	endpoint := process.FreeAddr(u)
	// The endpoint's unknown readers make a rotation of the bundle key wait.
	old.configureServer("server", sqlite, fmt.Sprintf("bundleEndpoint: {listen: %q, profile: https_spiffe}", endpoint))
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	recoveryKey := old.field(old.run("recovery-key create recovery.key -o json"+c), "recoveryKey")
	old.write("first.pem", old.read("roots.pem"))
	old.write("first.pem.pin", old.caPin())
	old.replace("agent.yaml", "roots.pem", "first.pem")
	old.stop(server)

	old.run("recovery-key sign recovery.key --ticket used.ticket")
	old.run(recoverState + " --ticket used.ticket")
	server = old.startServer()
	pin := old.caPin()
	agent := old.start("agent", "agent", "/readyz")
	old.awaitFile("agent.sock.bundle.keys", recoveryKey, pin)
	checkPeer := u.federatePeer(endpoint, old.read("first.pem.pin"), recoveryKey)
	nextPin := old.field(old.run("bundle-key rotate -o json"+c), "nextPin")
	old.eventually("the status record confirms the next key", func() (string, error) {
		e, err := old.evidence()
		return e.NextBundleKey, err
	}, nextPin)
	old.run("recovery-key sign recovery.key --ticket unused.ticket")
	u.export(12)
	old.stop(agent, server)
	old.contains("the document", old.storedDocument(u.format(12)), `"keyHistory"`, `"nextBundleKey"`, `"recovered"`)
	u.handOver("export", "recovery.key", "*.ticket", "agent.sock.bundle.keys",
		"log.before-*/*", "log.before-*/tile/*/*.p/*")

	closed, err := filepath.Glob(now.path("log.before-*"))
	check(u.T, err)
	now.run("log verify " + strings.Join(closed, " "))
	now.checkLearnedKeys(pin, recoveryKey)
	restored, server := u.startRestored("")
	now.await(showBundleKey+restored, pin, recoveryKey)
	now.stop(server)

	server = now.startServer()
	now.await(showBundleKey+c, pin, nextPin, recoveryKey)
	now.run("bundle-key rotate --force --wait" + c)
	now.equal("the pin after the release's rotation", now.caPin(), nextPin)
	now.stop(server)

	// The agent and the peer have only the first pin in their configs, so the ticket must lead them to its key.
	ticketPin := now.field(now.run(recoverState+" --ticket unused.ticket -o json"), "pin")
	server = now.startServer()
	agent = now.start("agent", "agent", "/readyz")
	now.awaitFile("agent.sock.bundle.keys", ticketPin)
	checkPeer(ticketPin)
	now.run("recovery-key create next.key --replace recovery.key" + c)
	now.stop(agent, server)
}

// checkLearnedKeys opens a stopped agent's files with this tree's code. A server would teach it the same keys again.
func (s site) checkLearnedKeys(pin, recoveryKey string) {
	s.Helper()
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	anchor, err := client.OpenAnchor(client.AnchorConfig{File: s.path("agent.sock.bundle"), Domain: domain})
	check(s.T, err)
	learned := anchor.FollowKeys(nil)
	s.equal("the agent's pin", learned.Pin, pin)
	s.equal("the agent's recovery key", learned.Recovery, recoveryKey)
}

// federatePeer has a CA of the release fetch the bundle. The check upgrades that CA, which must follow to a later pin.
func (u upgrade) federatePeer(endpoint, pin, recoveryKey string) (verify func(laterPin string)) {
	peer := u.another("peer")
	old := peer.old
	now := peer.now
	old.configureServer("server", sqlite, fmt.Sprintf(`federation: [{trustDomain: %[1]s, url: "https://%[2]s/%[1]s",
  profile: https_spiffe, endpointID: "spiffe://%[1]s/chancery/server", bundleKey: %[3]q}]`,
		parts.TrustDomain, endpoint, pin))
	old.replace("server.yaml", parts.TrustDomain, "peer.test")
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitDocument(`"foreign"`)
	old.stop(server)
	var stored struct{ Document document.Document }
	check(u.T, json.Unmarshal([]byte(old.storedDocument(u.format(12))), &stored))
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(u.T, err)
	bundle, err := spiffebundle.Parse(domain, stored.Document.Foreign[parts.TrustDomain].Bundle)
	check(u.T, err)
	now.equal("the recovery key that the peer has learned", bundle.Learned.Recovery, recoveryKey)
	return func(laterPin string) {
		server := now.startServer()
		now.await("trust show "+parts.TrustDomain+c, laterPin)
		now.stop(server)
	}
}

// interruptedRecovery covers the new sealing key of a recovery that has stored the state and got no further.
func (u upgrade) interruptedRecovery() {
	u.old.configureServer("server", sqlite, "")
	u.old.run("authority init" + c)
	_, err := u.old.withMounts("mount --bind state.key state.key").try(recoverState) // no rename replaces a mount point
	u.old.contains("the release's error", fmt.Sprint(err), "the state was recovered")
	next := u.old.read("state.key.next")
	u.handOver("state.key.next")

	u.now.run(recoverState)
	if u.now.read("state.key") != next {
		u.Error("the sealing key is not that of the release's recovery")
	}
	u.now.contains("the document", u.now.storedDocument(u.format(12)), `"recovered"`)
}
