package compat

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

// The limit on machines and registrations shows where a server keeps them.
const (
	entriesLimit = `chancery_capacity_limit{name="machine_and_registration_bytes"} `
	inRows       = entriesLimit + "8.388608e+07"
	noBacklog    = `chancery_capacity_used{name="registration_backlog_bytes"} 0` + "\n"
)

// TestRollingUpgradeSharesRows has a released and a current replica change the same rows, with each as the leader, and
// then goes back to the release without an import.
func TestRollingUpgradeSharesRows(t *testing.T) {
	t.Parallel()
	old, now := newSite(t)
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
	_, err := s.try("join --state-dir again --token-file " + name + ".token --server " + s.listen)
	s.contains("a used token's refusal", fmt.Sprint(err), "already enrolled a machine")
}
