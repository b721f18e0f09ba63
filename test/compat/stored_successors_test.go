package compat

import (
	"crypto/mldsa"
	"fmt"
	"regexp"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

var validUntil = regexp.MustCompile(`may be valid until (\d{4}-[^,]+),`)

// format9 covers the longest lifetimes of a replica's certificates, the present one and an earlier one, and the export.
func (u upgrade) format9() {
	const longest = 30 * 24 * time.Hour
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "profile: {maxTTL: 720h}, lifetimes: {issuer: 2160h}")
	old.run("authority init" + c)
	old.stop(old.startServer())
	old.replace("server.yaml", "720h", "48h")
	server := old.startServer()
	old.run("state downgrade --to 9" + c)
	u.exportAs(1, 9)
	old.stop(server)
	old.contains("the document", old.storedDocument(9), `"maxTTL":172800`, `"until"`)
	u.handOver("export")

	now.stop(now.startServer())
	now.contains("the document", now.storedDocument(9), `"maxTTL":172800`)

	// The restored server has the default profile and not the release's log, so only the document knows the lifetimes.
	restored, server := u.startRestored("")
	out, err := now.report("revoke " + workloadID + " -o json" + restored)
	check(u.T, err)
	match := validUntil.FindStringSubmatch(out)
	if match == nil {
		u.Fatalf("the revocation does not say when the lost log's certificates expire:\n%s", out)
	}
	until, err := time.Parse(time.RFC3339, match[1])
	check(u.T, err)
	if time.Until(until).Round(24*time.Hour) != longest {
		u.Errorf("the lost log's certificates expire at %v, want in %v", until, longest)
	}
	now.stop(server)
}

// format10 covers a root with ML-DSA-87 and ML-DSA SVIDs, a rotation with a share, a recorded admin certificate, and
// the export.
func (u upgrade) format10() {
	const (
		alice  = "spiffe://" + parts.TrustDomain + "/admin/alice"
		status = "rotate status -o json"
		keys   = "keys: {type: mldsa87, svidType: mldsa65}"
	)
	old := u.old
	now := u.now
	address := process.FreeAddr(u)
	old.configureServer("server", sqlite, fmt.Sprintf("%s, admins: [%q], adminListen: %q", keys, alice, address))
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.run("state downgrade --to 10" + c)
	old.run("admin-cert create /admin/alice --write alice" + c)
	old.await("rotate start --root --namespace canary --share 25" + c)
	old.await("rotate pause" + c)
	kept := []string{old.field(old.run(status+c), "id"), `"canary"`, `"share": 25`}
	u.exportAs(1, 10)
	old.stop(server)
	old.contains("the document", old.storedDocument(10), `"svidKeyType"`, `"partial"`, `"adminCertificates"`)
	u.handOver("export", "alice/*")

	// Without the key in the config, only the document says which keys SVIDs have.
	now.replace("server.yaml", ", svidType: mldsa65", "")
	server = now.startServer()
	now.await(status+c, kept...)
	agent := now.start("agent", "agent", "/readyz")
	now.await("svid fetch --socket agent.sock --write tls")
	chain, err := trust.ParseCertificates([]byte(now.read("tls/svid.pem")))
	check(u.T, err)
	if key, ok := chain[0].PublicKey.(*mldsa.PublicKey); !ok || key.Parameters() != mldsa.MLDSA65() {
		u.Errorf("the SVID has a %T, want an ML-DSA-65 key", chain[0].PublicKey)
	}
	now.await("inspect tls/bundle.pem", "mldsa87")
	now.stop(agent)

	// After a compromise, the server accepts only a recorded certificate.
	now.await("rotate abort" + c)
	now.await("rotate start --root --reason compromised" + c)
	now.await("whoami --admin tls://"+address+" --admin-credentials alice", alice)
	now.stop(server)

	restored, server := u.startRestored(keys)
	now.await(status+restored, kept...)
	now.stop(server)
}
