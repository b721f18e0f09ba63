package compat

import (
	"crypto/mldsa"
	"regexp"
	"time"

	"github.com/chancery-project/chancery/trust"
)

var validUntil = regexp.MustCompile(`may be valid until (\d{4}-[^,]+),`)

// format9 covers the longest lifetimes of a replica's certificates, the present one and an earlier one, and the export.
func (r recorder) format9() {
	r.configureServer("server", sqlite, "profile: {maxTTL: 720h}, lifetimes: {issuer: 2160h}")
	r.run("authority init" + c)
	r.stop(r.startServer())
	r.replace("server.yaml", "720h", "48h")
	server := r.startServer()
	r.export(1)
	r.stop(server)
	r.contains("the document", r.document(), `"maxTTL":172800`, `"until"`)
	r.handOver("export")
}

func (f fixture) format9() {
	const longest = 30 * 24 * time.Hour
	f.stop(f.resume())
	f.contains("the document", f.document(), `"maxTTL":172800`)

	// The restored server has the default profile and not the release's log, so only the document knows the lifetimes.
	restored, server := f.startRestored("")
	out, err := f.report("revoke " + workloadID + " -o json" + restored)
	check(f.T, err)
	match := validUntil.FindStringSubmatch(out)
	if match == nil {
		f.Fatalf("the revocation does not say when the lost log's certificates expire:\n%s", out)
	}
	until, err := time.Parse(time.RFC3339, match[1])
	check(f.T, err)
	if time.Until(until).Round(24*time.Hour) != longest {
		f.Errorf("the lost log's certificates expire at %v, want in %v", until, longest)
	}
	f.stop(server)
}

const mldsaKeys = "keys: {type: mldsa87, svidType: mldsa65}"

// format10 covers a root with ML-DSA-87 and ML-DSA SVIDs, a rotation with a share, a recorded admin certificate, and
// the export.
func (r recorder) format10() {
	r.configureServer("server", sqlite, mldsaKeys+", "+r.adminKeys())
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	r.run("admin-cert create /admin/alice --write alice" + c)
	r.await("rotate start --root --namespace canary --share 25" + c)
	r.await("rotate pause" + c)
	r.export(1)
	r.stop(server)
	r.contains("the document", r.document(), `"svidKeyType"`, `"partial"`, `"adminCertificates"`)
	r.handOver("export", "alice/*")
}

func (f fixture) format10() {
	kept := []string{f.field(f.answer(showRotation), "id"), `"canary"`, `"share": 25`}

	// Without the key in the config, only the document says which keys SVIDs have.
	f.replace("server.yaml", ", svidType: mldsa65", "")
	server := f.resume()
	f.await(showRotation+c, kept...)
	agent := f.start("agent", "agent", "/readyz")
	f.await("svid fetch --socket agent.sock --write tls")
	chain, err := trust.ParseCertificates([]byte(f.read("tls/svid.pem")))
	check(f.T, err)
	if key, ok := chain[0].PublicKey.(*mldsa.PublicKey); !ok || key.Parameters() != mldsa.MLDSA65() {
		f.Errorf("the SVID has a %T, want an ML-DSA-65 key", chain[0].PublicKey)
	}
	f.await("inspect tls/bundle.pem", "mldsa87")
	f.stop(agent)

	// After a compromise, the server accepts only a recorded certificate.
	if _, err := f.try("rotate abort" + c); err != nil { // the new issuer had signed before the pause
		f.run("rotate rollback" + c)
	}
	f.await("rotate start --root --reason compromised" + c)
	f.await("whoami"+f.asAdmin("alice"), aliceID)
	f.stop(server)

	restored, server := f.startRestored(mldsaKeys)
	f.await(showRotation+restored, kept...)
	f.stop(server)
}
