package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// The limit on machines and registrations shows where a server keeps them.
const (
	entriesLimit = `chancery_capacity_limit{name="machine_and_registration_bytes"} `
	inDocument   = entriesLimit + "4.718592e+06"
	inRows       = entriesLimit + "8.388608e+07"
	noBacklog    = `chancery_capacity_used{name="registration_backlog_bytes"} 0` + "\n"
)

// TestRollingUpgradeMovesEntriesToRows upgrades two replicas of a release without rows, one at a time, while both
// change machines and registrations, and then goes back to the release.
func TestRollingUpgradeMovesEntriesToRows(t *testing.T) {
	withoutRows := func(r release) bool { return r.since(machinesRelease) && !r.since(rowsRelease) }
	eachReleaseIf(t, withoutRows, func(t *testing.T, r release) {
		old, now := newSite(t, r)
		const b = " -c b/server.yaml"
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
		now.awaitHTTP("b/server", "/metrics", inDocument)
		expect := func(s site, config string, machines ...string) {
			t.Helper()
			s.await("registration list"+config, "/one", "/two", "/three", "/four")
			names := machinePath.FindAllString(s.await("machine list"+config, machines...), -1)
			s.equal("the machines", strings.Join(names, " "), strings.Join(machines, " "))
		}
		expect(old, c, "/machine/kept")
		_, err := now.try("state upgrade" + b)
		now.contains("an upgrade beside the release", fmt.Sprint(err), "replica a has not reported support")

		old.stop(a)
		a = now.start("server", "server", "/readyz")
		now.await("state upgrade" + c) // once both replicas have reported
		now.awaitHTTP("server", "/metrics", inRows)
		now.run("join --token-file spare.token --state-dir spare")
		now.stop(upgraded)
		upgraded = now.start("server", "b/server", "/readyz")
		expect(now, b, "/machine/kept", "/machine/spare")
		now.refusesReplay("evicted")

		now.run("state downgrade --to 5" + c)
		now.stop(a, upgraded)
		old.startServer()
		expect(old, c, "/machine/kept", "/machine/spare")
		old.refusesReplay("evicted")
	})
}

// TestRollingUpgradeSharesRows has a released and a current replica change the same rows, with each as the leader, and
// then goes back to the release without an import.
func TestRollingUpgradeSharesRows(t *testing.T) {
	eachRelease(t, rowsRelease, func(t *testing.T, r release) {
		old, now := newSite(t, r)
		const b = " -c b/server.yaml"
		store := postgresStore(t)
		now.listen = process.FreeAddr(now)
		old.configureServer("server", "replica: a, "+store, "")
		now.configureServer("b/server", "replica: b, "+store, "")
		old.run("authority init" + c)
		a := old.startServer()
		old.fillRows("first", 40, 1)
		upgraded := now.start("server", "b/server", "/readyz")

		enroll := func(s site, config, name string, at site) {
			s.write(name+".token", s.await("join-token create --name "+name+config))
			s.await(fmt.Sprintf("join --token-file %[1]s.token --state-dir %[1]s --server %s", name, at.listen))
			s.await(fmt.Sprintf("registration create --selector uid:1 --machine %[1]s --id /%[1]s", name) + config)
		}
		// Each server enrolls a machine with the other's token. The leader then writes the changes to the shards.
		change := func(round string) {
			enroll(old, c, "a"+round, now)
			enroll(now, b, "b"+round, old)
			old.fillRows("round"+round, 40, 1)
		}
		settle := func(machines ...string) string {
			t.Helper()
			for name, s := range map[string]site{"server": old, "b/server": now} {
				s.awaitMachines(" -c "+name+".yaml", machines...)
				s.awaitHTTP(name, "/metrics", inRows, noBacklog)
			}
			return now.await("registration list"+b, old.run("registration list"+c))
		}
		old.awaitHTTP("server", "/metrics", "chancery_ca_drives 1")
		change("1")
		now.contains("the registrations", settle("/machine/a1", "/machine/b1"), "/first/39", "/round1/39")

		old.stop(a)
		now.awaitHTTP("b/server", "/metrics", "chancery_ca_drives 1")
		a = old.startServer()
		old.await("machine evict b1" + c)
		now.await("machine evict a1" + b)
		change("2")
		want := settle("/machine/a2", "/machine/b2")
		now.contains("the registrations", want, "/first/39", "/round1/39", "/round2/39", "local/a2", "local/b2")

		now.stop(a, upgraded)
		a = old.startServer()
		old.awaitMachines(c, "/machine/a2", "/machine/b2")
		old.equal("the registrations", old.run("registration list"+c), want)
		old.refusesReplay("a1")
		old.stop(a)
	})
}

// awaitMachines waits until a server lists exactly these machines.
func (s site) awaitMachines(config string, machines ...string) {
	s.Helper()
	s.eventually("the machines", func() (string, error) {
		out, err := s.try("machine list" + config)
		return fmt.Sprint(machinePath.FindAllString(out, -1)), err
	}, fmt.Sprint(machines))
}

var machinePath = regexp.MustCompile(`/machine/\w+`)

// refusesReplay checks that the join token in NAME.token is known as used.
func (s site) refusesReplay(name string) {
	s.Helper()
	_, err := s.try("join --state-dir again --token-file " + name + ".token")
	s.contains("a used token's refusal", fmt.Sprint(err), "already enrolled a machine")
}
