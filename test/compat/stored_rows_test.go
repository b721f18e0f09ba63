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

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
)

// fillRows adds registrations /PREFIX/N with selectors of about 500 bytes each, and waits until all entries are in
// rows. That takes more than 32 changes.
func (s site) fillRows(prefix string, count, selectors int) {
	s.Helper()
	s.fillRowsWith(func() string { return strings.Repeat("X", 26) }, prefix, count, selectors)
}

// fillRowsWith is fillRows with a source of the selectors' text.
func (s site) fillRowsWith(text func() string, prefix string, count, selectors int) {
	s.Helper()
	var all []map[string]any
	for i := range count {
		var groups []string
		for j := range selectors {
			var name strings.Builder
			for name.Len() < 480 {
				name.WriteString(text())
			}
			groups = append(groups, fmt.Sprintf("group:g%d%s", j, &name))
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

// entries is what a server lists of its rows.
type entries struct{ registrations, machines string }

func (s site) entries(config string) entries {
	s.Helper()
	machines := machinePath.FindAllString(s.run("machine list"+config), -1)
	return entries{s.run("registration list -o json" + config), fmt.Sprint(machines)}
}

func (s site) hasEntries(config string, want entries) {
	s.Helper()
	got := s.entries(config)
	s.equal("the machines", got.machines, want.machines)
	if got.registrations != want.registrations { // too long to print
		s.Errorf("the registrations changed from %d to %d bytes", len(want.registrations), len(got.registrations))
	}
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
func (u upgrade) writeRows() entries {
	old := u.old
	old.joinToken("vm")
	old.joinToken("later")
	old.run("join --token-file vm.token --state-dir vm")
	old.run(old.joinByCertificate("evicted"))
	old.run("machine evict evicted" + c)
	old.register()
	old.fillRows("small", 40, 1)
	old.run("registration create --machine other --id /pending --selector uid:1" + c)
	return old.entries(c)
}

// enrolledFiles are those that writeRows leaves.
var enrolledFiles = []string{"*/machine.json", "*/machine-roots.pem", "*/machine-bundle.json"}

// useRows has the current server use each row of writeRows, and change them.
func (u upgrade) useRows(want entries) {
	now := u.now
	server := now.startServer()
	now.awaitHTTP("server", "/metrics", inRows)
	now.hasEntries(c, want)
	agent := now.start("agent", "machine", "/readyz")
	now.await("svid fetch -o json --id /billing --socket machine.sock", billingID)
	now.refusesReplay("vm")
	_, err := now.try(now.joinByCertificate("again"))
	now.contains("an evicted machine's refusal", fmt.Sprint(err), "machine allow")
	now.run("join --token-file later.token --state-dir later")
	now.awaitMachines(c, "/machine/later", "/machine/vm")
	now.fillRows("current", 40, 1) // rewrites the release's shards
	now.stop(agent, server)
}

// rowsInSQLite covers document format 7 with its rows, and export format 2.
func (u upgrade) rowsInSQLite() {
	old := u.old
	old.configureServer("server", sqlite, old.configureMethod())
	old.run("authority init" + c)
	server := old.startServer()
	u.writeRows()
	for i := range 5 { // each fits in one file, and together they exceed the 5 MiB of export format 1
		old.fillRows(fmt.Sprintf("large%d-", i), 140, 16)
	}
	want := old.entries(c)
	u.exportAs(2, u.format(3))
	old.stop(server)
	old.storedDocument(u.format(7))
	u.handOver(append([]string{"export"}, enrolledFiles...)...)

	u.useRows(want)
	restored, server := u.startRestored("")
	u.now.hasEntries(restored, want)
	u.now.stop(server)
}

// rowsInPostgres covers the rows in PostgreSQL, and an export of format 1 that was made from rows.
func (u upgrade) rowsInPostgres() {
	old := u.old
	old.configureServer("server", "replica: server, "+postgresStore(u.T), old.configureMethod())
	old.run("authority init" + c)
	server := old.startServer()
	want := u.writeRows()
	u.export(5)
	old.stop(server)
	u.handOver(append([]string{"export"}, enrolledFiles...)...)

	u.useRows(want)
	restored, server := u.startRestored("")
	u.now.hasEntries(restored, want)
	u.now.stop(server)
}
