package compat

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// useKeys shows that a server can sign with the issuer's key and with the root's, and stops it.
func (f fixture) useKeys(server *process.Process, wantRoots string) {
	f.configureSidecar("agent", "")
	agent := f.start("agent", "agent", "/readyz")
	f.await(fetch, workloadID)
	f.await("rotate start --issuer" + c)
	f.await("rotate status -o json"+c, `"toIssuer"`)
	f.equal("the roots", f.run(showRoots+c), wantRoots)
	f.stop(agent, server)
}

// keyFiles covers the encrypted keys of keys.dir.
func (r recorder) keyFiles() {
	r.write("passphrase", rand.Text()+"\n")
	r.configureServer("server", sqlite, "keys: {dir: keys, passphraseFile: passphrase}")
	r.run("authority init" + c)
	server := r.startServer() // an agent then accepts the server only if that can open its bundle key in keys.dir
	r.contains("the bundle key", r.run("bundle-key rotate --wait -o json"+c), `"keyRef"`)
	r.stop(server)
	r.handOver("keys/*.age")
}

func (f fixture) keyFiles() { f.useKeys(f.resume(), f.answer(showRoots)) }

// sealingKeys covers a rotation of the sealing key that the release began: the private keys are sealed with the second
// key of the file, and what the server wrote since with the first. One of them is that of the old root, which a rotation
// has kept.
func (r recorder) sealingKeys() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	r.write("first.pem", r.read("roots.pem"))
	server := r.startServer()
	r.rotateRoot(c, nil)
	r.stop(server)
	r.contains("the document", r.document(), `"undo"`)
	key := make([]byte, 32)
	rand.Read(key)
	r.write("state.key", base64.StdEncoding.EncodeToString(key)+"\n\n"+r.read("state.key"))
	server = r.startServer()
	r.run("revoke " + barredWorkload + c)
	r.stop(server)
	r.handOver("consumers.sealed")
}

func (f fixture) sealingKeys() {
	server := f.resume()
	f.await("revoke list"+c, barredWorkload)
	f.await("state reseal" + c)
	f.stop(server)
	next, _, _ := strings.Cut(f.read("state.key"), "\n")
	f.write("state.key", next)
	server = f.startServer()
	if f.since("0.5.0") {
		f.await("rotate undo" + c)
		f.run("rotate status -w" + c)
	}
	f.useKeys(server, f.read("first.pem"))
}

// holdCeremony has the release make an issuer in the directory "issuer", and another CA with a CRL under the same root.
// It returns the keys of a server with that issuer and that sibling.
func (r recorder) holdCeremony() (serverKeys string) {
	end := time.Now().AddDate(1, 0, 0).UTC().Format(time.RFC3339)
	validity := "key: {generate: p256}, notAfter: " + end
	r.write("ceremony.yaml", fmt.Sprintf(`{trustDomain: cluster.local, auditLog: ceremony.jsonl, output: made,
  steps: [
  {name: root, kind: root, %[1]s},
  {name: own, kind: issuer, by: root, %[1]s},
  {name: other, kind: issuer, by: root, %[1]s},
  {name: other-crl, kind: crl, by: other, number: 4711, nextUpdate: %[2]s}]}`, validity, end))
	r.run("authority ceremony -c ceremony.yaml --sign")
	cacerts := map[string]string{"ca-cert": "own", "ca-key": "own-key", "cert-chain": "own", "root-cert": "root"}
	for to, from := range cacerts {
		r.write("issuer/"+to+".pem", r.read("made/"+from+".pem"))
	}
	return "issuer: {cacerts: issuer}, siblings: [{name: other, files: [made/other-crl.pem, made/other.pem]}]"
}

// siblings covers the output of a ceremony as a plugged-in issuer, its saved key, and the cached CRLs of another CA
// under its root.
func (r recorder) siblings() {
	r.configureServer("server", sqlite, r.holdCeremony())
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFiles("sibling-*.pem")
	r.stop(server)
	r.handOver("issuer.sealed", "made/*.pem", "ceremony.jsonl", "sibling-*.pem")
}

func (f fixture) siblings() {
	check(f.T, os.Remove(f.Path("made/other-crl.pem")))
	if f.since("0.5.0") {
		f.write("issuer/ca-key.pem", "invalid") // so the server can sign only with the saved key
	}
	server := f.resume()
	agent := f.start("agent", "agent", "/readyz")
	serial := f.field(f.run(fetch), "serial")
	f.await("log search "+serial+c, workloadID)
	f.try("revoke " + serial + c) // exits with 2, because the sibling's files are gone
	f.await(fetch, `"4711"`)      // proxies get CRLs only while something is revoked
	f.stop(agent, server)

	// The release's root key signs in another ceremony, which continues its audit log.
	before := f.read("ceremony.jsonl")
	end := time.Now().AddDate(0, 1, 0).UTC().Format(time.RFC3339)
	f.write("next.yaml", `{trustDomain: cluster.local, auditLog: ceremony.jsonl, output: next,
  existing: [{name: root, certificate: made/root.pem, key: made/root-key.pem}],
  steps: [{name: next, kind: issuer, by: root, key: {generate: p256}, notAfter: `+end+`}]}`)
	f.run("authority ceremony -c next.yaml --sign")
	if after := f.read("ceremony.jsonl"); after == before || !strings.HasPrefix(after, before) {
		f.Errorf("the ceremony's audit log was not continued:\n%s", after)
	}
}

// adoptedCRL covers the last good content of a plugged-in ca-crl.pem.
func (r recorder) adoptedCRL() {
	r.holdCeremony()
	r.write("issuer/ca-crl.pem", r.read("made/other-crl.pem")+r.read("made/other.pem"))
	r.configureServer("server", sqlite, "issuer: {cacerts: issuer}, siblings: []")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFiles("sibling-*.pem")
	serial := r.issue(1, time.Hour)
	r.await("log search "+serial+c, workloadID)
	r.try("revoke " + serial + c) // exits with 2, because the root has no CRL
	r.stop(server)
	r.handOver("issuer.sealed", "made/*.pem", "ceremony.jsonl", "sibling-*.pem")
}

func (f fixture) adoptedCRL() {
	f.write("issuer/ca-crl.pem", "invalid")
	server := f.resume()
	f.awaitOnCRLs(`"4711"`)
	f.stopDespite(server, "issuer/ca-crl.pem")
}
