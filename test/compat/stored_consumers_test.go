package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/uuid"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// crash covers what a killed server leaves: the journal of its consumers, its former names and nodes, and the marker
// that turns log retention on.
func (u upgrade) crash() {
	const register = "registration create --machine vm --id /db --selector uid:1 --dns-name "
	old := u.old
	now := u.now
	const alice = "spiffe://" + parts.TrustDomain + "/admin/alice"
	admins := fmt.Sprintf("admins: [%q], adminListen: %q", alice, process.FreeAddr(u))
	old.configureServer("server", sqlite, admins+", serverNames: [localhost, former.example.org]")
	old.run("authority init" + c)
	old.wrapper = []string{"env", "CHANCERY_NODE=former-node"}
	server := old.startServer()
	old.run("admin-cert create /admin/alice --write alice" + c)
	u.displaceAdminRecord()
	retention := old.field(old.run("status -o json"+c), "retention")
	server.Kill()
	<-server.Done()
	if info, err := os.Stat(old.path("consumers.sealed")); err == nil && info.Size() > 0 {
		u.Fatal("the killed server saved its consumers")
	}
	added := append(u.addedBy(fleetRelease, "alice/bundle.pem.pin"), u.addedBy(undoRelease, "server-nodes")...)
	u.handOver(append(added,
		"consumers.journal", "server-names", "audit.jsonl.bounded", "admin.sock", "alice/admin-cert.txt", "alice/*.pem")...)

	now.configureServer("server", sqlite, admins)
	server = now.startServer()
	now.eventually("retention stays on", func() (string, error) { return now.report("status -o json" + c) },
		`"retention": "`+retention)
	_, err := now.try(register + "former.example.org" + c)
	now.contains("the refusal of the server's former name", fmt.Sprint(err), "reserved")
	now.run(register + "other.example.org" + c)
	if u.since(undoRelease) {
		out, err := now.report("revoke --node former-node --dry-run -o json" + c)
		check(u.T, err)
		now.contains("the revocation of the server's former node", out, "sealing key")
	}
	now.await("rotate start --root" + c)
	now.await("rotate status"+c, "/admin/alice")
	if out := now.run("rotate status" + c); u.since(crossRelease) && strings.Count(out, "/admin/alice") != 1 {
		u.Errorf("the rotation also waits for the recorded certificate:\n%s", out)
	}
	now.stop(server)
}

// displaceAdminRecord makes the old release record so many admin certificates for Alice that her first one is displaced
// from the record, and blocks a rotation.
func (u upgrade) displaceAdminRecord() {
	dir := u.TempDir()
	for range 8 {
		u.old.run("admin-cert create /admin/alice --ttl 30m --write " + dir + c)
	}
}

// fleet covers the forms that only large numbers bring about: consumers.sealed in parts, a status record with a packed
// list of revoked certificates, and the full CRLs beside an agent's cache.
func (u upgrade) fleet() {
	if !process.Full() {
		u.Skip("issues 50,000 certificates; set CHANCERY_FULL=1")
	}
	const (
		pods, certificates = 20_001, board.MaxRevoked + 1 // each is the least that needs the new form
		fetchBilling       = "svid fetch -o json --id /billing --socket machine.sock"
	)
	old := u.old
	now := u.now
	store := postgresStore(u.T)
	tokens := old.podTokens(pods)
	old.configureServer("server", "replica: a, "+store, "jwt: {}")
	old.run("authority init" + c)
	server := old.startServer()
	old.joinToken("vm")
	old.run("join --token-file vm.token --state-dir vm")
	old.register()
	last := old.issueTo(tokens, certificates, time.Hour)
	old.await("log search "+last+c, workloadID)
	_, err := old.report("revoke " + workloadID + c)
	check(u.T, err)
	agent := old.start("agent", "machine", "/readyz")
	old.awaitFiles("vm/agent.cache.crls")
	serial := old.field(old.await(fetchBilling, billingID), "serial")
	index := u.addedBy(volumesRelease, "log/expiries") // see upgrade.expiries
	old.awaitFiles(index...)
	old.stop(agent, server)
	if !strings.HasPrefix(old.read("consumers.sealed"), "chancery consumers 2\n") {
		u.Fatal("the release did not write consumers.sealed in version 2")
	}
	old.write("checkpoint", old.read("log/checkpoint"))
	u.handOver(machineFiles(append(index, "consumers.sealed", "vm/agent.cache.crls", "log/tile/*/???*")...)...)

	// An agent discards its whole cache unless it can verify the full CRLs.
	agent = now.start("agent", "machine", "/healthz")
	now.equal("the cached SVID", now.field(now.await(fetchBilling), "serial"), serial)
	now.stop(agent)

	// A new replica has another log, so it knows these certificates only from the release's status record. A plain list
	// could not have that many.
	b := now
	b.listen = process.FreeAddr(u)
	b.configureServer("b/server", "replica: b, "+store, "jwt: {}")
	server = b.start("server", "b/server", "/readyz")
	b.awaitHTTP("b/server", "/metrics", fmt.Sprintf("%s%d\n", used("revoked_certificates"), certificates))
	b.stop(server)

	check(u.T, os.Remove(now.path("consumers.journal"))) // it has the same consumers
	server = now.startServer()
	var consumers int
	_, sample, _ := strings.Cut(now.awaitHTTP("server", "/metrics", used("consumers")), used("consumers"))
	if fmt.Sscan(sample, &consumers); consumers < pods {
		u.Errorf("the server has %d consumers, want at least %d", consumers, pods)
	}
	now.stop(server)
	now.run("log verify log --checkpoint checkpoint --key log/log.pub")
}

// used returns the prefix of the metric sample for a capacity limit's usage.
func used(limit string) string { return fmt.Sprintf("chancery_capacity_used{name=%q} ", limit) }

// podTokens replaces the site's token issuer, and returns a token of workloadID for each of many pods. They are signed
// with ECDSA, because the RSA of parts.Tokens would take a minute.
func (s site) podTokens(pods int) (tokens []string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	private := jose.JSONWebKey{Key: key, KeyID: "pods", Algorithm: string(jose.ES256), Use: "sig"}
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{private.Public()}})
	check(s.T, err)
	s.write("jwks.json", string(keys))
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: private}, nil)
	check(s.T, err)
	object := func(name string) map[string]string { return map[string]string{"name": name, "uid": uuid.NewString()} }
	node := object("node-1")
	account := object("web")
	for i := range pods {
		token, err := jwt.Signed(signer).Claims(map[string]any{
			"iss": parts.TokenIssuer, "aud": parts.TokenAudience, "sub": "system:serviceaccount:default:web",
			"iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
			"kubernetes.io": map[string]any{
				"namespace": "default", "node": node, "serviceaccount": account, "pod": object(fmt.Sprint("web-", i)),
			},
		}).Serialize()
		check(s.T, err)
		tokens = append(tokens, token)
	}
	return tokens
}
