package compat

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
	"github.com/chancery-project/chancery/test/process"
)

// keepOldRoot covers the root that a rotation keeps. The check undoes the rotation. Each runs its own server.
func (u upgrade) keepOldRoot() (undo func()) {
	old := u.old
	server := old.startServer()
	old.rotateRoot(c, nil)
	old.stop(server)
	old.contains("the document", old.storedDocument(u.format(12)), `"undo"`)
	return func() {
		now := u.now
		server := now.startServer()
		now.await("rotate undo" + c)
		now.run("rotate status -w" + c)
		now.stop(server)
	}
}

// readmittedRoot covers the record of a stolen issuer, its readmitted root, and the pending request for a new root.
func (u upgrade) readmittedRoot() {
	if !process.Full() {
		u.Skip("waits for an issuer to expire; set CHANCERY_FULL=1")
	}
	old := u.old
	now := u.now
	root := pkitest.New(u, "root", nil)
	stolen := pkitest.New(u, "stolen", root, func(s *pkitest.Spec) { s.NotAfter = time.Now().Add(20 * time.Second) })
	for name, text := range pkitest.CACerts([]*pkitest.CA{stolen}, root) {
		old.write("cacerts/"+name, text)
	}
	old.configureServer("server", sqlite, "issuer: {cacerts: cacerts}, "+shortLived)
	old.run("authority init" + c)
	server := old.startServer()
	old.await("rotate start --issuer --reason compromised --new-root generate" + c)
	old.run("rotate status -w" + c)
	old.stop(server)
	old.configureServer("server", sqlite, shortLived)
	server = old.startServer()
	time.Sleep(time.Until(stolen.Cert.NotAfter))
	old.await("rotate readmit cacerts/root-cert.pem --confirm --because test" + c)
	old.await("rotate start --root --new-root cacerts/root-cert.pem" + c)
	block, _ := pem.Decode([]byte(old.await("authority csr"+c, "BEGIN CERTIFICATE REQUEST")))
	old.stop(server)
	old.contains("the document", old.storedDocument(u.format(12)),
		`"theft"`, `"readmitted"`, `"requestedNext"`, `"byAdmin"`)
	u.handOver()

	request, err := x509.ParseCertificateRequest(block.Bytes)
	check(u.T, err)
	template := pkitest.New(u, "next", root).Cert
	template.SubjectKeyId = nil
	der, err := x509.CreateCertificate(rand.Reader, template, root.Cert, request.PublicKey, root.Key)
	check(u.T, err)
	now.write("next.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
	server = now.startServer()
	now.await("authority import next.pem" + c)
	now.run("rotate status -w" + c)
	now.equal("the roots", now.run(showRoots+c), pkitest.PEM(root))
	now.stop(server)
}

// heldRotation covers a pause that holds identities, and the failure in the status record that has caused it.
func (u upgrade) heldRotation() {
	if !process.Full() {
		u.Skip("waits until a failure counts; set CHANCERY_FULL=1")
	}
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	old.write("reload", "test -e first.pem || cp tls/svid.pem first.pem; cmp tls/svid.pem first.pem")
	writer := old.launch("writer", "svid watch --socket agent.sock --write tls -- sh reload")
	old.awaitFile("first.pem")
	time.Sleep(10 * time.Second) // an agent takes a failure so soon after its start for an old one
	old.await("rotate start --root --now" + c)
	old.awaitDocument(`"held":true`)
	old.eventually("the status record has the failure", func() (string, error) {
		e, err := old.evidence()
		return e.Failure, err
	}, "reload")
	issuer := old.field(old.run("rotate status -o json"+c), "fromIssuer")
	because := old.field(old.run("rotate status -o json"+c), "pausedBecause")
	old.stop(server, writer, agent)
	old.storedDocument(u.format(12))
	u.handOver("first.pem", "agent.sock.consumers.writers", "tls/*", "tls/*/*")

	// An agent without an SVID has not moved yet.
	server = now.startServer()
	now.await("rotate status -o json"+c, because)
	agent = now.start("agent", "agent", "/readyz")
	now.equal("the issuer", fmt.Sprintf("%x", now.awaitSVID("agent.sock", "/sa/web").AuthorityKeyId), issuer)
	now.stop(agent, server)
}
