package compat

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// readmittedRoot covers the record of a stolen issuer, its readmitted root, and the pending request for a new root.
func (r recorder) readmittedRoot() {
	root := pkitest.New(r, "root", nil)
	stolen := pkitest.New(r, "stolen", root, func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(20 * time.Second) })
	for name, text := range pkitest.CACerts([]*pkitest.CA{stolen}, root) {
		r.write("cacerts/"+name, text)
	}
	r.configureServer("server", sqlite, "issuer: {cacerts: cacerts}, "+shortLived)
	r.run("authority init" + c)
	server := r.startServer()
	r.await("rotate start --issuer --reason compromised --new-root generate" + c)
	r.run("rotate status -w" + c)
	r.stop(server)
	r.configureServer("server", sqlite, shortLived)
	server = r.startServer()
	time.Sleep(time.Until(stolen.Cert.NotAfter))
	r.await("rotate readmit cacerts/root-cert.pem --confirm --because test" + c)
	r.await("rotate start --root --new-root cacerts/root-cert.pem" + c)
	r.write("request.pem", r.await("authority csr"+c, "BEGIN CERTIFICATE REQUEST"))
	r.write("root-key.pem", pkitest.KeyPEM(root.Key))
	r.stop(server)
	r.contains("the document", r.document(),
		`"theft"`, `"readmitted"`, `"requestedNext"`, `"byAdmin"`)
	r.handOver()
}

func (f fixture) readmittedRoot() {
	pair, err := tls.LoadX509KeyPair(f.Path("cacerts/root-cert.pem"), f.Path("root-key.pem"))
	check(f.T, err)
	root := &pkitest.CA{Cert: pair.Leaf, Key: pair.PrivateKey.(crypto.Signer)}
	block, _ := pem.Decode([]byte(f.read("request.pem")))
	request, err := x509.ParseCertificateRequest(block.Bytes)
	check(f.T, err)
	template := pkitest.New(f, "next", root).Cert
	template.SubjectKeyId = nil
	der, err := x509.CreateCertificate(rand.Reader, template, root.Cert, request.PublicKey, root.Key)
	check(f.T, err)
	f.write("next.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	server := f.resume()
	f.await("authority import next.pem" + c)
	f.run("rotate status -w" + c)
	f.equal("the roots", f.run(showRoots+c), pkitest.PEM(root))
	f.stop(server)
}

// heldRotation covers a pause that holds identities, and the failure in the status record that has caused it.
func (r recorder) heldRotation() {
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.write("reload", "test -e first.pem || cp tls/svid.pem first.pem; cmp tls/svid.pem first.pem")
	writer := r.launch("writer", "svid watch --socket agent.sock --write tls -- sh reload")
	r.awaitFile("first.pem")
	time.Sleep(10 * time.Second) // an agent takes a failure so soon after its start for an old one
	r.await("rotate start --root --now" + c)
	r.awaitDocument(`"held":true`)
	r.eventually("the status record has the failure", func() (string, error) {
		e, err := r.evidence()
		return e.Failure, err
	}, "reload")
	r.stop(server, writer, agent)
	r.handOver("first.pem", "agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) heldRotation() {
	issuer := f.field(f.answer(showRotation), "fromIssuer")

	// An agent without an SVID has not moved yet.
	server := f.resume()
	f.await(showRotation+c, f.field(f.answer(showRotation), "pausedBecause"))
	agent := f.start("agent", "agent", "/readyz")
	f.equal("the issuer", fmt.Sprintf("%x", f.awaitSVID("agent.sock", "/sa/web").AuthorityKeyId), issuer)
	f.stop(agent, server)
}
