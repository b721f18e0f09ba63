package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fillRows adds registrations /PREFIX/N with selectors of about 500 bytes each, and waits until all entries are in
// rows. That takes more than 32 changes.
func (s site) fillRows(prefix string, count, selectors int) {
	s.Helper()
	var all []map[string]any
	for i := range count {
		var groups []string
		for j := range selectors {
			groups = append(groups, fmt.Sprintf("group:g%d%0494d", j, 0))
		}
		all = append(all, map[string]any{
			"spiffeId": fmt.Sprintf("/%s/%d", prefix, i), "machine": fmt.Sprint(prefix, i%8), "selectors": groups,
		})
	}
	data, err := json.Marshal(map[string]any{"registrations": all})
	check(s.T, err)
	s.write("registrations.json", string(data))
	s.await("registration apply -f registrations.json" + c)
	s.awaitHTTP("server", "/metrics", inRows, noBacklog)
}

// configureMethod writes a certificate for the machine "evicted", and returns the keys of a server that enrolls it.
// Only the eviction of such a machine is stored.
func (s site) configureMethod() (serverKeys string) {
	ca := pkitest.New(s, "machines", nil)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: "evicted"}, NotBefore: time.Now().Add(-time.Minute),
		NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, ca.Cert, key.Public(), ca.Key)
	check(s.T, err)
	s.write("host-ca.pem", pkitest.PEM(ca))
	s.write("host.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))+pkitest.KeyPEM(key))
	return `machines: {methods: [{name: host, x509: {roots: host-ca.pem, name: "{subject.cn}"}}]}`
}

// joinByCertificate returns the command that enrolls the machine of configureMethod.
func (s site) joinByCertificate(stateDir string) string {
	return fmt.Sprintf("join --method host --certificate host.pem --server %s --ca-pin %s --state-dir %s",
		s.listen, strings.TrimSpace(s.run("machine ca-pin"+c)), stateDir)
}

// writeRows has the running release store a row of each kind: a machine, a registration for it, a used and an unused
// join token, and an eviction. Its last change is too small to be written to a shard, so it stays in the document.
func (r recorder) writeRows() {
	r.joinToken("vm")
	r.joinToken("later")
	r.run("join --token-file vm.token --state-dir vm")
	r.run(r.joinByCertificate("evicted"))
	r.run("machine evict evicted" + c)
	r.register()
	r.fillRows("small", 40, 1)
	r.run("registration create --machine other --id /pending --selector uid:1" + c)
}

// enrolledFiles are those that writeRows leaves.
var enrolledFiles = []string{"*/machine.json", "*/machine-roots.pem", "*/machine-bundle.json"}

// useRows has the current server use each row of writeRows, and change them.
func (f fixture) useRows() {
	server := f.resume()
	f.awaitHTTP("server", "/metrics", inRows)
	agent := f.start("agent", "machine", "/readyz")
	f.await("svid fetch -o json --id /billing --socket machine.sock", billingID)
	f.refusesReplay("vm")
	_, err := f.try(f.joinByCertificate("again"))
	f.contains("an evicted machine's refusal", fmt.Sprint(err), "machine allow")
	f.run("join --token-file later.token --state-dir later --server " + f.listen)
	f.awaitMachines(c, "/machine/later", "/machine/vm")
	f.fillRows("current", 40, 1) // rewrites the release's shards
	f.stop(agent, server)
}

// rowsInSQLite covers document format 7 with its rows, and export format 2.
func (r recorder) rowsInSQLite() {
	r.configureServer("server", sqlite, r.configureMethod())
	r.run("authority init" + c)
	server := r.startServer()
	r.writeRows()
	for i := range 5 { // each fits in one file, and together they exceed the 5 MiB of export format 1
		r.fillRows(fmt.Sprintf("large%d-", i), 140, 16)
	}
	r.export(2)
	r.stop(server)
	r.handOver(append([]string{"export"}, enrolledFiles...)...)
}

// rowsInPostgres covers the rows in PostgreSQL, and an export of few rows. Up to 0.8.0, that has format 1.
func (r recorder) rowsInPostgres() {
	r.configureServer("server", "replica: server, "+postgresStore(r.T), r.configureMethod())
	r.run("authority init" + c)
	server := r.startServer()
	r.writeRows()
	r.export(2)
	r.stop(server)
	r.handOver(append([]string{"export"}, enrolledFiles...)...)
}

func (f fixture) rows() {
	f.useRows()
	restored, server := f.startRestored("")
	f.awaitAnswers(restored, listMachines, listRegistrations)
	f.stop(server)
}
