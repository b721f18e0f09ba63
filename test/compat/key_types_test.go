package compat

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// awaitKeyTypes waits until the agent serves an SVID and an issuer with these key types.
func (s site) awaitKeyTypes(want string) {
	s.Helper()
	s.eventually("the key types "+want, func() (string, error) {
		if _, err := s.try("svid fetch --socket agent.sock --write tls"); err != nil {
			return "", err
		}
		return s.keyTypesIn("tls/svid.pem"), nil
	}, want)
}

func (s site) keyTypesIn(file string) string {
	chain, err := trust.ParseCertificates([]byte(s.read(file)))
	check(s.T, err)
	var all []string
	for _, cert := range chain {
		kt, _ := ca.TypeOf(cert.PublicKey)
		all = append(all, string(kt))
	}
	return strings.Join(all, " ")
}

// The release's server has a P-256 certificate under this config, and the current one has P-384.
func TestP384ReplicasRunBesideTheRelease(t *testing.T) {
	if !process.Full() {
		t.Skip("rotates a root with real processes; set CHANCERY_FULL=1")
	}
	t.Parallel()
	const config = "keys: {type: p384}, profile: {defaultTTL: 10s, maxTTL: 10s, keyTypes: [p384]}"
	old, now := newSite(t)
	store := postgresStore(t)
	now.listen = process.FreeAddr(t)
	old.configureServer("server", "replica: a, "+store, config)
	now.configureServer("b/server", "replica: b, "+store, config)
	now.configureSidecar("agent", "")
	old.configureSidecar("agent-a", "")
	old.run("authority init" + c)
	old.startServer()
	now.start("server", "b/server", "/readyz")
	old.start("agent", "agent", "/readyz")
	now.start("agent", "agent-a", "/readyz")
	old.rotateRoot(c, []*workload{old.watch("agent.sock"), old.watch("agent-a.sock")})
	old.awaitKeyTypes("p384 p384")
	for _, status := range []string{old.await("status -o json" + c), now.await("status -o json -c b/server.yaml")} {
		if strings.Contains(status, "has other settings") {
			t.Errorf("equal configs are reported as different: %s", status)
		}
	}
}

// Only ES384 ends the rollback. The release's agent runs throughout.
func TestTheReleaseServesTheNewKeyTypes(t *testing.T) {
	t.Parallel()
	const (
		before = "keys: {type: p384}, jwt: {}"
		after  = "keys: {type: p384, issuerType: p256, svidType: p384}, jwt: {keyType: ES384}"
		token  = "svid fetch --jwt --audience test --socket agent.sock"
	)
	old, now := newSite(t)
	old.configureServer("server", sqlite, before)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)

	now.configureServer("server", sqlite, after)
	server := now.startServer()
	now.await("rotate start --issuer --now" + c)
	now.run("rotate status -w" + c)
	old.start("agent", "agent", "/readyz")
	old.awaitKeyTypes("p384 p256")
	now.await("jwt keys"+c, "ES256")
	status, err := now.report("status -o json" + c)
	check(t, err)
	now.contains("the status", status, "jwt.key-type")
	now.run("svid mint /web --write minted" + c)
	now.equal("the minted key types", now.keyTypesIn("minted/svid.pem"), "p384 p256")
	now.stop(server)

	old.configureServer("server", sqlite, before)
	server = old.startServer()
	now.await("svid mint /web --write minted-by-old" + c)
	old.equal("the release's key types", old.keyTypesIn("minted-by-old/svid.pem"), "p256 p256")
	old.await(token + " --audience rolled-back")
	old.stop(server)

	now.configureServer("server", sqlite, after)
	now.startServer()
	now.await("state upgrade" + c)
	now.eventually("an active ES384 key", func() (string, error) {
		keys, err := now.try("jwt keys" + c)
		return strings.Join(strings.Fields(keys), " "), err
	}, "ES384 active")
	old.write("jwt", old.await(token+" --audience upgraded"))
	old.contains("the token", old.run("inspect jwt"), "ES384")
	old.await("svid validate --audience test --socket agent.sock <jwt", workloadID)
}
