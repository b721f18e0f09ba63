package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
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

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// deadline covers document format 6 and its export.
func (r recorder) deadline() {
	r.configureServer("server", sqlite, "")
	r.run("authority init" + c)
	server := r.startServer()
	r.issue(1, time.Hour) // its holder never returns, so the rotation waits for the deadline
	r.await("rotate start --root --reason compromised --deadline 30m" + c)
	r.await(showRotation+c, `"distribute"`)
	r.export(1)
	r.stop(server)
	r.handOver("export")
}

func (f fixture) deadline() {
	want := f.answer(showRotation)
	kept := []string{`"compromised"`, f.field(want, "id"), `"deadline": "` + f.field(want, "deadline")}
	server := f.resume()
	f.await(showRotation+c, append(kept, `"until": "`+f.field(want, "deadline"))...) // when a gate gives up
	f.stop(server)
	restored, server := f.startRestored("")
	f.await(showRotation+restored, kept...)
	f.stop(server)
}

// format8 covers all that needs document format 8: SPIRE's bundle, the names and lifetimes of a registration, and a
// machine's last-seen time. It also covers the export, and SPIRE's bundle in an agent's files.
func (r recorder) format8() {
	r.configureServer("server", sqlite, "jwt: {}, machines: {purgeAfter: 1m}") // stores a contact every 6 s
	r.run("authority init" + c)
	server := r.startServer()
	r.joinToken("vm")
	r.run("join --token-file vm.token --state-dir vm")
	r.run(fmt.Sprintf("registration create --machine vm --id /db --selector uid:%d --dns-name db.example.org "+
		"--common-name released --ttl 17m --jwt-ttl 2m", os.Getuid()) + c)
	spire := r.writeSPIREBundle("spire.json")
	r.run("spire follow spire.json" + c)
	r.configure("machine", "machine: {stateDir: vm}, socket: machine.sock")
	agent := r.start("agent", "machine", "/readyz")
	r.awaitBundle("machine.sock", spire)
	r.eventually("a contact is stored", func() (string, error) {
		_, fetchErr := r.try("svid fetch --jwt --socket machine.sock --audience " + rand.Text())
		document, _, readErr := readDocument(r.Context(), r.Path("state.db"))
		return string(document), errors.Join(fetchErr, readErr)
	}, `"lastSeen"`)
	r.export(2)
	r.stop(agent, server)
	r.handOver(machineFiles("export")...)
}

func (f fixture) format8() {
	lastSeen := f.field(f.document(), "lastSeen")
	bundle, err := spiffebundle.Load(spiffeid.RequireTrustDomainFromString(parts.TrustDomain), f.Path("spire.json"))
	check(f.T, err)
	spire := bundle.X509Authorities()[0]
	agent := f.start("agent", "machine", "/healthz")
	f.awaitBundle("machine.sock", spire)
	f.stop(agent)

	check(f.T, os.RemoveAll(f.Path("machine-contacts"))) // it may hold a later contact; see upgrade.contacts
	f.replace("server.yaml", "purgeAfter: 1m", "purgeAfter: 30d")
	server := f.resume()
	f.equal("the last-seen time", f.field(f.run("machine list -o json"+c), "lastSeen"), lastSeen)
	// A new state directory has no cache, so all that this agent serves comes from the document.
	f.write("new/machine.json", f.read("vm/machine.json"))
	f.write("new/machine-roots.pem", f.read("vm/machine-roots.pem"))
	f.configure("machine", "machine: {stateDir: new}, socket: machine.sock")
	agent = f.start("agent", "machine", "/readyz")
	f.awaitBundle("machine.sock", spire)
	address := workloadapi.WithAddr("unix://" + f.Path("machine.sock"))
	svid, err := workloadapi.FetchX509SVID(f.Context(), address)
	check(f.T, err)
	token, err := workloadapi.FetchJWTSVID(f.Context(), jwtsvid.Params{Audience: "test"}, address)
	check(f.T, err)
	leaf := svid.Certificates[0]
	f.equal("the SVID's names", fmt.Sprint(leaf.Subject.CommonName, leaf.DNSNames), "released[db.example.org]")
	if time.Until(leaf.NotAfter) > 17*time.Minute || time.Until(token.Expiry) > 2*time.Minute {
		f.Errorf("the registration's lifetimes are ignored: SVIDs expire at %v and %v", leaf.NotAfter, token.Expiry)
	}
	f.stop(agent, server)

	restored, server := f.startRestored("jwt: {}")
	f.awaitAnswers(restored, listRegistrations)
	f.eventually("the restored server follows SPIRE", func() (string, error) {
		return f.report("spire status -o json" + restored)
	}, `"following": true`, spireKeyID, fmt.Sprintf("%x", spire.SubjectKeyId))
	f.stop(server)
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
	address := workloadapi.WithAddr("unix://" + s.Path(socket))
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
