package main

import (
	"strings"
	"syscall"
	"testing"
)

// Each of three replicas has one agent, and has issued that agent's certificate.
func TestCommandsAskThreeReplicas(t *testing.T) {
	t.Parallel()
	_, _, state := database(t)
	first := initialized(t, state("ca-1"))
	sites := []*site{first, first.second(state("ca-2")), first.second(state("ca-3"))}
	var servers, agents []*program
	var serials []string
	for _, s := range sites {
		s.write("policy.yaml", readsPolicy)
		s.sh("sed -i '/^profile:/d' server.yaml")
		servers = append(servers, s.withRoles("jwt: {}\npolicy: {files: [policy.yaml], defaultNamespace: foo}\n").serve())
		agents = append(agents, s.agent())
		serials = append(serials, s.serial())
	}
	local, admin, viewer := first.laptops(sites[1].adminAddress(), sites[2].adminAddress())
	const all = `^Agents: 3 connected to 3 replicas \(ca-1, ca-2, ca-3\), `

	viewer.expect("revoke "+revoked+"web --dry-run", 0, `would affect 3 certificates(?s:.*)`+all)
	viewer.expect("revoke "+serials[2]+" --dry-run", 0, `would affect 1 certificate\.`)
	first.until("the first replica knows the others", func() bool { return local.run("svid list").code == 0 },
		func() string { return local.run("svid list").stderr })
	local.expect("revoke "+revoked+"web --dry-run", 0, `would affect 3 certificates(?s:.*)`+all)
	local.expect("log search "+serials[2], 0, ` issued `)
	local.expect("log prove "+serials[1], 0, `signed a tree`)
	local.expect("log events --event started", 0, `ca-3`)
	local.expect("log audit --against agents", 0, `^3 agents serve 3 certificates; 0 of`)
	local.expect("status", 0, ` 3 issued and 0 refused in the last hour \(one replica started .* ago\)$`)
	viewer.expect("log verify --admin tls://"+first.adminAddress(), 0, `(?s)clean.*clean.*clean`)
	if o := viewer.run("status"); !strings.Contains(o.stdout, " 3 issued and 0 refused in the last hour (one ") {
		t.Errorf("status: %+v", o)
	}
	if o := viewer.expect("policy status", 0, `foo/reads: accepted`); strings.Count(o.stdout, "foo/reads") != 1 ||
		strings.Contains(o.stdout, "unknown") {
		t.Errorf("policy status: %+v", o)
	}
	viewer.expect("policy check", 0, `^1 polic`)

	admin.expect("revoke "+revoked+"gone --wait 30s", 0, all+"3 of them have")
	local.expect("revoke "+revoked+"lost --wait 30s", 0, all+"3 of them have")

	const activeKey = `$(chancery jwt keys | awk '/ active / {print $1}')`
	admin.expect("jwt taint "+activeKey, 0, "tainted")
	for _, line := range []string{"policy check", "policy status", "restore " + revoked + "lost", "jwt taint " + activeKey} {
		if o := local.expect(line, 0, ""); strings.Contains(o.stdout+o.stderr, "replica ca-") {
			t.Errorf("%s is incomplete: %+v", line, o)
		}
	}

	signal := func(s syscall.Signal) {
		if err := agents[2].cmd.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	signal(syscall.SIGSTOP)
	admin.expect("revoke 0badc0de --wait 2s", 2, `INCOMPLETE: .*replica ca-3`)
	signal(syscall.SIGCONT)
	first.until("every agent has the CRLs", func() bool { return viewer.run("revoke list").code == 0 },
		func() string { return viewer.run("revoke list").stderr })
	viewer.expect("revoke list", 0, all+"3 of them have")

	servers[2].kill()
	const silent = `replica ca-3, which did not answer`
	viewer.expect("revoke list", 2, `INCOMPLETE: .*the agents of `+silent)
	viewer.expect("revoke "+revoked+"web --dry-run", 2, `would affect 2 certificates in the logs that were searched(?s:.*)`+silent)
	viewer.expect("policy status", 0, `^unknown: the proxies of `+silent)
	// It may be restarting, until it misses a heartbeat.
	viewer.expect("status", 0, `unknown +the health and the agents of replica ca-3(?s:.*)`+
		` 2 issued and 0 refused in the last hour \(.*\); without replica ca-3$`)
	local.expect("revoke "+revoked+"web --dry-run", 2, `^Unknown: the certificates and the agents of replica ca-3`)
	local.expect("policy check", 0, `workloads that only their agents report are missing for replica ca-3`)
	local.expect("policy status", 0, `^unknown: the proxies of replica ca-3`)
	local.expect("log search "+serials[2], 2, `cannot ask replica ca-3: .*refused(?s:.*)INCOMPLETE`)
	local.expect("svid list -o json", 2, `"listIncomplete": true`)
	local.expect("svid list", 2, `INCOMPLETE: the SVIDs of replica ca-3`)
}
