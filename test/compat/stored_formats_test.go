package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/spiffebundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// storedDocument returns the document of a stopped SQLite server, which must have this format.
func (s site) storedDocument(format int) string {
	s.Helper()
	data, version, err := store.Read(s.Context(), s.path("state.db"))
	check(s.T, err)
	var stored struct{ Document struct{ Format int } }
	check(s.T, json.Unmarshal(data, &stored))
	s.equal("the format of the stored document", fmt.Sprint(stored.Document.Format), fmt.Sprint(format))
	if format >= document.UndoFormat {
		s.checkNothingIsLost(data, version)
	}
	return string(data)
}

// checkNothingIsLost decodes a document with this tree's code, which must encode it to the same values.
func (s site) checkNothingIsLost(data []byte, version uint64) {
	s.Helper()
	sealer, err := keys.LoadSealer(s.path("state.key"))
	check(s.T, err)
	decoded, err := document.Decode(data, version, sealer)
	check(s.T, err)
	encoded, err := decoded.Encode(sealer)
	check(s.T, err)
	values := func(envelope []byte) string {
		var e struct{ Document any }
		check(s.T, json.Unmarshal(envelope, &e))
		return fmt.Sprint(e.Document)
	}
	s.equal("the document after decoding and encoding", values(encoded), values(data))
}

// awaitDocument waits until the document of a running SQLite server has the texts.
func (s site) awaitDocument(texts ...string) {
	s.Helper()
	s.eventually("the document", func() (string, error) {
		data, _, err := store.Read(s.Context(), s.path("state.db"))
		return string(data), err
	}, texts...)
}

// deadline covers document format 6 and its export.
func (u upgrade) deadline() {
	const status = "rotate status -o json"
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "")
	old.run("authority init" + c)
	server := old.startServer()
	old.issue(1, time.Hour) // its holder never returns, so the rotation waits for the deadline
	old.await("rotate start --root --reason compromised --deadline 30m" + c)
	want := old.await(status+c, `"distribute"`)
	u.export(6)
	old.stop(server)
	old.storedDocument(u.format(6))
	u.handOver("export")

	kept := []string{`"compromised"`, old.field(want, "id"), `"deadline": "` + old.field(want, "deadline")}
	server = now.startServer()
	now.await(status+c, append(kept, `"until": "`+old.field(want, "deadline"))...) // when a gate gives up
	now.stop(server)
	restored, server := u.startRestored("")
	now.await(status+restored, kept...)
	now.stop(server)
}

// format8 covers all that needs document format 8: SPIRE's bundle, the names and lifetimes of a registration, and a
// machine's last-seen time. It also covers the export, and SPIRE's bundle in an agent's files.
func (u upgrade) format8() {
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "jwt: {}, machines: {purgeAfter: 1m}") // stores a contact every 6 s
	old.run("authority init" + c)
	server := old.startServer()
	old.joinToken("vm")
	old.run("join --token-file vm.token --state-dir vm")
	old.run(fmt.Sprintf("registration create --machine vm --id /db --selector uid:%d --dns-name db.example.org "+
		"--common-name released --ttl 17m --jwt-ttl 2m", os.Getuid()) + c)
	spire := old.writeSPIREBundle("spire.json")
	old.run("spire follow spire.json" + c)
	old.configure("machine", "machine: {stateDir: vm}, socket: machine.sock")
	agent := old.start("agent", "machine", "/readyz")
	old.awaitBundle("machine.sock", spire)
	old.eventually("a contact is stored", func() (string, error) {
		_, fetchErr := old.try("svid fetch --jwt --socket machine.sock --audience " + rand.Text())
		document, _, readErr := store.Read(u.Context(), old.path("state.db"))
		return string(document), errors.Join(fetchErr, readErr)
	}, `"lastSeen"`)
	registrations := old.run("registration list -o json" + c)
	u.export(8)
	old.stop(agent, server)
	lastSeen := old.field(old.storedDocument(u.format(8)), "lastSeen")
	u.handOver(machineFiles("export")...)

	agent = now.start("agent", "machine", "/healthz")
	now.awaitBundle("machine.sock", spire)
	now.stop(agent)

	check(u.T, os.RemoveAll(now.path("machine-contacts"))) // it may hold a later contact; see upgrade.contacts
	now.replace("server.yaml", "purgeAfter: 1m", "purgeAfter: 30d")
	server = now.startServer()
	now.equal("the last-seen time", now.field(now.run("machine list -o json"+c), "lastSeen"), lastSeen)
	// A new state directory has no cache, so all that this agent serves comes from the document.
	now.write("new/machine.json", now.read("vm/machine.json"))
	now.write("new/machine-roots.pem", now.read("vm/machine-roots.pem"))
	now.configure("machine", "machine: {stateDir: new}, socket: machine.sock")
	agent = now.start("agent", "machine", "/readyz")
	now.awaitBundle("machine.sock", spire)
	address := workloadapi.WithAddr("unix://" + now.path("machine.sock"))
	svid, err := workloadapi.FetchX509SVID(u.Context(), address)
	check(u.T, err)
	token, err := workloadapi.FetchJWTSVID(u.Context(), jwtsvid.Params{Audience: "test"}, address)
	check(u.T, err)
	leaf := svid.Certificates[0]
	now.equal("the SVID's names", fmt.Sprint(leaf.Subject.CommonName, leaf.DNSNames), "released[db.example.org]")
	if time.Until(leaf.NotAfter) > 17*time.Minute || time.Until(token.Expiry) > 2*time.Minute {
		u.Errorf("the registration's lifetimes are ignored: SVIDs expire at %v and %v", leaf.NotAfter, token.Expiry)
	}
	now.stop(agent, server)

	restored, server := u.startRestored("jwt: {}")
	now.await("registration list -o json"+restored, registrations)
	now.eventually("the restored server follows SPIRE", func() (string, error) {
		return now.report("spire status -o json" + restored)
	}, `"following": true`, spireKeyID, fmt.Sprintf("%x", spire.SubjectKeyId))
	now.stop(server)
}

const spireKeyID = "key-of-spire"

// writeSPIREBundle writes the bundle of another CA for the same trust domain, and returns its root.
func (s site) writeSPIREBundle(name string) *x509.Certificate {
	domain := spiffeid.RequireTrustDomainFromString(parts.TrustDomain)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "SPIRE"}, URIs: []*url.URL{domain.ID().URL()},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(s.T, err)
	root, err := x509.ParseCertificate(der)
	check(s.T, err)
	bundle := spiffebundle.FromX509Authorities(domain, []*x509.Certificate{root})
	check(s.T, bundle.AddJWTAuthority(spireKeyID, key.Public()))
	data, err := bundle.Marshal()
	check(s.T, err)
	s.write(name, string(data))
	return root
}

// awaitBundle waits until an agent serves SPIRE's root and JWT key.
func (s site) awaitBundle(socket string, root *x509.Certificate) {
	s.Helper()
	domain := spiffeid.RequireTrustDomainFromString(parts.TrustDomain)
	address := workloadapi.WithAddr("unix://" + s.path(socket))
	process.Eventually(s, timeout, socket+" serves SPIRE's bundle", func() error {
		roots, rootsErr := workloadapi.FetchX509Bundles(s.Context(), address)
		keys, keysErr := workloadapi.FetchJWTBundles(s.Context(), address)
		if err := errors.Join(rootsErr, keysErr); err != nil {
			return err
		}
		if b, ok := roots.Get(domain); !ok || !slices.ContainsFunc(b.X509Authorities(), root.Equal) {
			return errors.New("it lacks the root")
		}
		if b, ok := keys.Get(domain); !ok || !b.HasJWTAuthority(spireKeyID) {
			return errors.New("it lacks the JWT key")
		}
		return nil
	})
}
