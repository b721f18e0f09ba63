package compat

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"time"
)

// useKeys shows that the current server can sign with the issuer's key and with the root's.
func (u upgrade) useKeys(wantRoots string) {
	u.now.configureSidecar("agent", "")
	server := u.now.startServer()
	agent := u.now.start("agent", "agent", "/readyz")
	u.now.await(fetch, workloadID)
	u.now.await("rotate start --issuer" + c)
	u.now.await("rotate status -o json"+c, `"toIssuer"`)
	u.now.equal("the roots", u.now.run(showRoots+c), wantRoots)
	u.now.stop(agent, server)
}

// keyFiles covers the encrypted keys of keys.dir.
func (u upgrade) keyFiles() {
	u.old.write("passphrase", rand.Text()+"\n")
	u.old.configureServer("server", sqlite, "keys: {dir: keys, passphraseFile: passphrase}")
	u.old.run("authority init" + c)
	roots := u.old.read("roots.pem")
	if u.since(undoRelease) { // the agent then accepts the server only if that can open its bundle key in keys.dir
		server := u.old.startServer()
		u.old.contains("the bundle key", u.old.run("bundle-key rotate --wait -o json"+c), `"keyRef"`)
		u.old.stop(server)
	}
	u.handOver("keys/*.age")
	u.useKeys(roots)
}

// sealingKeys covers a rotation of the sealing key that the release began: the private keys are sealed with the second
// key of the file, and what the server wrote since with the first.
func (u upgrade) sealingKeys() {
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.run("authority init" + c)
	roots := old.read("roots.pem")
	key := make([]byte, 32)
	rand.Read(key)
	undo := u.extend(undoRelease, u.keepOldRoot)
	next := base64.StdEncoding.EncodeToString(key) + "\n"
	old.write("state.key", next+"\n"+old.read("state.key"))
	server := old.startServer()
	old.run("revoke " + workloadID + "-barred" + c)
	old.stop(server)
	u.handOver("consumers.sealed")

	server = now.startServer()
	now.await("revoke list"+c, workloadID+"-barred")
	now.await("state reseal" + c)
	now.stop(server)
	now.write("state.key", next)
	undo()
	u.useKeys(roots)
}

// holdCeremony has the release make an issuer in the directory "issuer", and another CA with a CRL under the same root.
// It returns the keys of a server with that issuer and that sibling, and those of a further step of a ceremony.
func (u upgrade) holdCeremony() (serverKeys, validity string) {
	old := u.old
	end := time.Now().AddDate(1, 0, 0).UTC().Format(time.RFC3339)
	validity = "key: {generate: p256}, notAfter: " + end
	old.write("ceremony.yaml", fmt.Sprintf(`{trustDomain: cluster.local, auditLog: ceremony.jsonl, output: made,
  steps: [
  {name: root, kind: root, %[1]s},
  {name: own, kind: issuer, by: root, %[1]s},
  {name: other, kind: issuer, by: root, %[1]s},
  {name: other-crl, kind: crl, by: other, number: 4711, nextUpdate: %[2]s}]}`, validity, end))
	old.run("authority ceremony -c ceremony.yaml --sign")
	cacerts := map[string]string{"ca-cert": "own", "ca-key": "own-key", "cert-chain": "own", "root-cert": "root"}
	for to, from := range cacerts {
		old.write("issuer/"+to+".pem", old.read("made/"+from+".pem"))
	}
	return "issuer: {cacerts: issuer}, siblings: [{name: other, files: [made/other-crl.pem, made/other.pem]}]", validity
}

// siblings covers the output of a ceremony as a plugged-in issuer, its saved key, and the cached CRLs of another CA
// under its root.
func (u upgrade) siblings() {
	old := u.old
	now := u.now
	keys, validity := u.holdCeremony()
	old.configureServer("server", sqlite, keys)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitFiles("sibling-*.pem")
	old.stop(server)
	u.handOver(append(u.addedBy(undoRelease, "issuer.sealed"), "made/*.pem", "ceremony.jsonl", "sibling-*.pem")...)

	check(u.T, os.Remove(now.path("made/other-crl.pem")))
	if u.since(undoRelease) {
		now.write("issuer/ca-key.pem", "invalid") // so the server can sign only with the saved key
	}
	server = now.startServer()
	agent := now.start("agent", "agent", "/readyz")
	serial := now.field(now.run(fetch), "serial")
	now.await("log search "+serial+c, workloadID)
	now.try("revoke " + serial + c) // exits with 2, because the sibling's files are gone
	now.await(fetch, `"4711"`)      // proxies get CRLs only while something is revoked
	now.stop(agent, server)

	// The release's root key signs in another ceremony, which continues its audit log.
	before := now.read("ceremony.jsonl")
	now.write("next.yaml", `{trustDomain: cluster.local, auditLog: ceremony.jsonl, output: next,
  existing: [{name: root, certificate: made/root.pem, key: made/root-key.pem}],
  steps: [{name: next, kind: issuer, by: root, `+validity+`}]}`)
	now.run("authority ceremony -c next.yaml --sign")
	if after := now.read("ceremony.jsonl"); after == before || !strings.HasPrefix(after, before) {
		u.Errorf("the ceremony's audit log was not continued:\n%s", after)
	}
}

// adoptedCRL covers the last good content of a plugged-in ca-crl.pem.
func (u upgrade) adoptedCRL() {
	old := u.old
	now := u.now
	u.holdCeremony()
	old.write("issuer/ca-crl.pem", old.read("made/other-crl.pem")+old.read("made/other.pem"))
	old.configureServer("server", sqlite, "issuer: {cacerts: issuer}, siblings: []")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitFiles("sibling-*.pem")
	serial := old.issue(1, time.Hour)
	old.await("log search "+serial+c, workloadID)
	old.try("revoke " + serial + c) // exits with 2, because the root has no CRL
	old.stop(server)
	u.handOver("issuer.sealed", "made/*.pem", "ceremony.jsonl", "sibling-*.pem")

	now.write("issuer/ca-crl.pem", "invalid")
	server = now.startServer()
	now.awaitOnCRLs(`"4711"`)
	now.stopDespite(server, "issuer/ca-crl.pem")
}
