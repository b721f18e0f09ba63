package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// TestRollingUpgradeMovesEntriesToRows upgrades two replicas one at a time while both change machines and
// registrations, and then goes back to the release.
func TestRollingUpgradeMovesEntriesToRows(t *testing.T) {
	eachRelease(t, machinesRelease, func(t *testing.T, r release) {
		old, now := newSite(t, r)
		const b, inline, inRows = " -c b/server.yaml", "4.718592e+06", "8.388608e+07"
		limit := `chancery_capacity_limit{name="machine_and_registration_bytes"} `
		store := postgresStore(t)
		now.listen = process.FreeAddr(now)
		old.configureServer("server", "replica: a, "+store, "")
		now.configureServer("b/server", "replica: b, "+store, "")
		old.run("authority init" + c)
		a := old.startServer()
		for _, name := range []string{"kept", "evicted", "spare"} {
			old.joinToken(name)
		}
		old.run("join --token-file kept.token --state-dir kept")
		old.run("join --token-file evicted.token --state-dir evicted")
		register := func(s site, path, config string) {
			args := "registration create --machine kept --id /" + path
			for i := range 16 { // so that three exceed what stays in the document
				args += fmt.Sprintf(" --selector group:g%d%0480d", i, 0)
			}
			s.await(args + config)
		}
		register(old, "one", c)
		register(old, "two", c)

		// The new server leads, and must leave the entries where the released one finds them.
		upgraded := now.start("server", "b/server", "/readyz")
		old.stop(a)
		now.awaitHTTP("b/server", "/metrics", "chancery_ca_drives 1")
		a = old.startServer()
		register(now, "three", b)
		old.run("machine evict evicted" + c)
		register(old, "four", c)
		now.awaitHTTP("b/server", "/metrics", limit+inline)
		expect := func(s site, config string, machines ...string) {
			t.Helper()
			s.await("registration list"+config, "/one", "/two", "/three", "/four")
			names := regexp.MustCompile(`/machine/(\w+)`).FindAllString(s.await("machine list"+config, machines...), -1)
			s.equal("the machines", strings.Join(names, " "), strings.Join(machines, " "))
		}
		expect(old, c, "/machine/kept")

		old.stop(a)
		a = now.start("server", "server", "/readyz")
		now.awaitHTTP("server", "/metrics", limit+inRows)
		now.run("join --token-file spare.token --state-dir spare")
		now.stop(upgraded)
		upgraded = now.start("server", "b/server", "/readyz")
		expect(now, b, "/machine/kept", "/machine/spare")
		replay := func(s site) {
			_, err := s.try("join --token-file evicted.token --state-dir again")
			s.contains("a used token's refusal", fmt.Sprint(err), "already enrolled a machine")
		}
		replay(now)

		now.stop(a, upgraded)
		now.run("state export -o back.json" + c)
		now.run("state import back.json --as test --confirm cluster.local --stopped a,b" + c)
		old.startServer()
		expect(old, c, "/machine/kept", "/machine/spare")
		replay(old)
	})
}
