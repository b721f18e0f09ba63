package compat

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const recoverState = "state recover --since 1h --as test --confirm " + parts.TrustDomain + c

func (s site) caPin() string {
	s.Helper()
	return strings.TrimSpace(s.run("machine ca-pin" + c))
}

// recovery covers a recovery key, a ticket, a recovered state with its closed log, a waiting rotation of the bundle
// key, and the export. It also covers the keys that an agent and a federated peer have learned.
func (r recorder) recovery() {
	endpoint := process.FreeAddr(r)
	// The endpoint's unknown readers make a rotation of the bundle key wait.
	r.configureServer("server", sqlite, fmt.Sprintf("bundleEndpoint: {listen: %q, profile: https_spiffe}", endpoint))
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	recoveryKey := r.field(r.run("recovery-key create recovery.key -o json"+c), "recoveryKey")
	r.write("first.pem", r.read("roots.pem"))
	r.write("first.pem.pin", r.caPin())
	r.replace("agent.yaml", "roots.pem", "first.pem")
	r.stop(server)

	r.run("recovery-key sign recovery.key --ticket used.ticket")
	r.run(recoverState + " --ticket used.ticket")
	server = r.startServer()
	pin := r.caPin()
	agent := r.start("agent", "agent", "/readyz")
	r.awaitFile("agent.sock.bundle.keys", recoveryKey, pin)
	r.federatePeer(endpoint, r.read("first.pem.pin"))
	nextPin := r.field(r.run("bundle-key rotate -o json"+c), "nextPin")
	r.eventually("the status record confirms the next key", func() (string, error) {
		e, err := r.evidence()
		return e.NextBundleKey, err
	}, nextPin)
	r.run("recovery-key sign recovery.key --ticket unused.ticket")
	r.export(1)
	r.stop(agent, server)
	r.contains("the document", r.document(), `"keyHistory"`, `"nextBundleKey"`, `"recovered"`)
	r.handOver("export", "recovery.key", "*.ticket", "agent.sock.bundle.keys",
		"log.before-*/*", "log.before-*/tile/*/*.p/*")
}

func (f fixture) recovery() {
	pin := f.field(f.answer(showBundleKey), "pin")
	nextPin := f.field(f.answer(showBundleKey), "nextPin")
	recoveryKey := f.field(f.answer(showBundleKey), "recoveryKey")
	f.run("log verify " + strings.Join(f.glob("log.before-*"), " "))
	f.checkLearnedKeys(pin, recoveryKey)
	restored, server := f.startRestored("")
	f.await(showBundleKey+restored, pin, recoveryKey)
	f.stop(server)

	// The release's rotation waited for the endpoint's readers, and now finishes.
	server = f.resume(showBundleKey, showAuthority, listTrust)
	f.await("machine ca-pin"+c, nextPin)
	f.await(showBundleKey+c, pin, recoveryKey)
	f.stop(server)

	// The agent and the peer have only the first pin in their configs, so the ticket must lead them to its key.
	ticketPin := f.field(f.run(recoverState+" --ticket unused.ticket -o json"), "pin")
	server = f.startServer()
	agent := f.start("agent", "agent", "/readyz")
	f.awaitFile("agent.sock.bundle.keys", ticketPin)
	f.others["peer"].federatePeer(recoveryKey, ticketPin)
	f.run("recovery-key create next.key --replace recovery.key" + c)
	f.stop(agent, server)
}

// checkLearnedKeys opens a stopped agent's files with this tree's code. A server would teach it the same keys again.
func (s site) checkLearnedKeys(pin, recoveryKey string) {
	s.Helper()
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	pinnedState := client.OpenPinnedTrust(client.PinnedTrustConfig{File: s.Path("agent.sock.bundle"), Domain: domain})
	learned := pinnedState.FollowKeys(nil)
	s.equal("the agent's pin", learned.Pin, pin)
	s.equal("the agent's recovery key", learned.Recovery, recoveryKey)
}

// federatePeer has another CA fetch the bundle. That CA must later follow to another pin.
func (r recorder) federatePeer(endpoint, pin string) {
	peer := r.another("peer")
	peer.configureServer("server", sqlite, fmt.Sprintf(`federation: [{trustDomain: %[1]s, url: "https://%[2]s/%[1]s",
  profile: https_spiffe, endpointID: "spiffe://%[1]s/chancery/server", bundleKey: %[3]q}]`,
		parts.TrustDomain, endpoint, pin))
	peer.replace("server.yaml", parts.TrustDomain, "peer.test")
	peer.run("authority init" + c)
	server := peer.startServer()
	peer.awaitDocument(`"foreign"`)
	peer.stop(server)
}

func (f fixture) federatePeer(recoveryKey, laterPin string) {
	var stored struct{ Document document.Document }
	check(f.T, json.Unmarshal([]byte(f.document()), &stored))
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(f.T, err)
	bundle, err := spiffebundle.Parse(domain, stored.Document.Federated[parts.TrustDomain].Bundle)
	check(f.T, err)
	f.equal("the recovery key that the peer has learned", bundle.Learned.Recovery, recoveryKey)
	server := f.resume(listTrust)
	f.await("trust show "+parts.TrustDomain+c, laterPin)
	f.stop(server)
}

// interruptedRecovery covers the new sealing key of a recovery that has stored the state and got no further.
func (r recorder) interruptedRecovery() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	_, err := r.withMounts("mount --bind state.key state.key").try(recoverState) // no rename replaces a mount point
	r.contains("the release's error", fmt.Sprint(err), "the state was recovered")
	r.handOver("state.key.next")
}

func (f fixture) interruptedRecovery() {
	next := f.read("state.key.next")
	f.run(recoverState)
	if f.read("state.key") != next {
		f.Error("the sealing key is not that of the release's recovery")
	}
	f.contains("the document", f.document(), `"recovered"`)
	f.stop(f.resume())
}
