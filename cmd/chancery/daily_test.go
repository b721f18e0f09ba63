package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// await repeats a command until its output matches.
func (l laptop) await(line, pattern string) {
	l.t.Helper()
	process.Eventually(l.t, process.Timeout, line, func() error {
		if o := l.run(line); !regexp.MustCompile("(?m)" + pattern).MatchString(o.stdout + o.stderr) {
			return fmt.Errorf("want %q, got %+v", pattern, o)
		}
		return nil
	})
}

// dailySite runs a server with default lifetimes and the scope shop.
func dailySite(t *testing.T, more string) *site {
	if testing.Short() {
		t.Skip("runs servers: not under -short")
	}
	t.Parallel()
	s := initialized(t, "")
	s.sh("sed -i '/^profile:/d' server.yaml")
	return s.withRoles("jwt: {}\nscopes: [{name: shop, admins: [spiffe://cluster.local/admin/sam], " +
		"idPaths: [/shop, /ns/foo/sa/web], machines: [shop-*], groups: [shop]}]\n" + more)
}

func (s *site) machine(name string) *program {
	s.sh("chancery join-token create -c server.yaml --name " + name + " >" + name + ".token")
	return s.start("agent", "--join-file", name+".token", "--state-dir", name, "--socket", s.path(name+".sock"),
		"--metrics", "127.0.0.1:0")
}

func TestMintListAndInspect(t *testing.T) {
	s := dailySite(t, "")
	server := s.serve()
	local, _, _ := s.laptops()
	for range 2 {
		local.expect("svid mint /web --write web --dns-name web.example.org --common-name web", 0, "a rotation waits")
	}
	local.expect("svid mint /web --write alice", 1, "was not minted")
	local.expect("inspect web/svid.pem", 0, `(?s)/web$.*web.example.org.*CN=web.*an admin has minted it`)
	local.expect("svid mint /web --jwt --audience db --ttl 1m | chancery inspect -", 0,
		`(?s)^JWT-SVID.*/web$.*audiences +db$.*not verified`)
	local.expect("trust export | chancery inspect -", 0, `(?s)^SPIFFE bundle.*jwt-svid:.*CN=chancery root`)
	for _, scheme := range []string{"", "tls://", "https://"} {
		local.expect("inspect "+scheme+s.listen, 0, `(?s)/chancery/server$.*not verified`)
	}
	local.expect("inspect "+s.metrics, 1, "no TLS handshake")
	local.write("broken", "eyJ.eyJ.x")
	local.expect("inspect broken", 1, "invalid JWT-SVID")

	away := s.machine("away")
	s.machine("here")
	local.await("svid list", `(?s)/web +- +mint +CN=web .*/admin/alice.*( machine +CN=spiffe:machine:.*){2}`)
	away.kill()
	server.stop()
	s.serve()
	local.await("svid list", `/machine/here +here +machine`)
	local.expect("svid list", 0, `/machine/away +away +absent +CN=spiffe:machine:away`)

	local.expect("revoke --node @machines/away --node @machines/here --reason compromised --wait 0s", 0, "")
	local.expect("revoke list", 0, `(?s)@machines/away.*keyCompromise.*@machines/here`)
	local.await("svid list | grep -c /machine/here", `^1$`) // without the one that it has replaced
	local.await("svid list", `away +absent,revoked`)
	local.expect("rotate plan --root --reason keyCompromise", 0, "--reason compromised")
}

func TestTeamSeesOnlyItsOwnHealth(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	local, _, _ := s.laptops()
	local.expect("admin-cert create /admin/sam --write sam", 0, "")
	sam := laptop{t, local.dir, []string{cli.AdminEnv + "=tls://" + s.adminAddress(), "CHANCERY_ADMIN_CREDENTIALS=sam"}}
	own := s.machine("shop-1")
	other := s.machine("bank-1")
	s.agent()
	local.await("svid list", "bank-1 +machine")
	other.kill()
	sam.await("why shop-1", "Server and agent agree")
	sam.expect("why /machine/shop-1", 0, "is in use")
	sam.expect("why bank-1", 1, "outside your scope")
	sam.expect("why /machine/bank-1", 1, "outside your scope")
	sam.expect("why foo/other", 1, "outside your scope")
	sam.expect("why bank/web", 1, "outside your scope")
	if o := sam.expect("status -o json", 0, `(?s)machine shop-1.*pod foo/`); strings.Contains(o.stdout, "bank") {
		t.Errorf("status shows another team: %s", o.stdout)
	}

	_, port, _ := strings.Cut(s.metrics, ":") // it does not speak TLS
	sam.expect(fmt.Sprint("registration create --id /shop/web --machine shop-1 --probe ", port, " --selector uid:", os.Getuid()), 0, "")
	sam.await("svid fetch --socket "+s.path("shop-1.sock"), "/shop/web")
	s.start("svid", "watch", "--id", "/shop/web", "--write", "web", "--socket", s.path("shop-1.sock"))
	sam.await("status", `machine shop-1.*`+port)
	own.kill()
	sam.await("status", `^warning +scope.unhealthy +machine shop-1 .*agent`)
	local.expect("registration create --id /monitoring --machine shop-1 --selector uid:1", 0, "")
	sam.expect("status", 2, "shop-1 is also used outside your scope")
}

func TestRegistrationsFromADirectory(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	local, _, _ := s.laptops()
	const create = "registration create --selector uid:1 --id "
	local.expect(create+"/shop/web --group shop", 0, "")
	local.expect(create+"/infra2/db --machine a --machine b --hint x --hint y", 0, `(?s)machine a.*machine b.*--hint takes one`)
	local.expect(create+"/infra/old --machine 'not valid' --machine a", 1, `(?s)machine a.*--machine 'not valid'`)
	for _, dir := range []string{"git/.github", "git/sub", "empty"} {
		pkitest.Must(0, os.MkdirAll(local.path(dir), 0o700))
	}
	pkitest.Must(0, os.Symlink("..", local.path("git/sub/loop")))
	local.write("git/.github/ci.yaml", "on: push")
	local.write("git/README.md", "# Registrations")
	local.write("git/a.yaml", "registrations: [{spiffeId: /infra/a, group: all, selectors: [uid:1]}]")
	local.write("git/sub/b.YML", "registrations: [{spiffeId: /infra/b, group: all, selectors: [uid:1]}]")
	local.expect("registration apply -f empty --prune", 1, "has no .yaml")
	local.expect("registration apply -f git --prune --prefix ''", 1, "a path such as")
	local.expect("registration apply -f git --prune --dry-run", 0, `(?s)4 to delete.*deletes registrations of scope shop`)
	local.expect("registration apply -f git --prune --prefix /infra/", 0, `(?s)delete \w+: \S+/infra/old.*2 created, 0 updated, 1 deleted`)

	const lockOut = create + "/monitoring --group shop"
	for _, answer := range []string{"n", "y"} {
		out, err := s.try("echo " + answer + " | script -qec 'chancery " + lockOut + " -c server.yaml' /dev/null")
		stored := strings.Contains(local.run("registration list").stdout, "/monitoring")
		if !strings.Contains(out, "locks that team out of group shop") || stored != (answer == "y") || stored != (err == nil) {
			t.Errorf("after the answer %s, it is stored: %t; %v: %s", answer, stored, err, out)
		}
	}
	local.expect(create+"/backup --machine shop-1", 0, "locks that team out of machine shop-1")
}

func TestNoRepeatedFlagIsDroppedInSilence(t *testing.T) {
	var warning strings.Builder
	root := newRoot()
	root.SetErr(&warning)
	targets := 0
	walk(root, func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name := commandName(cmd)
			warning.Reset()
			handleRepeatedFlags(root, append(strings.Fields(name), "--"+f.Name+"=secret", "--"+f.Name+"=2"))
			allCount := regexp.MustCompile("Array|Slice|ToString").MatchString(f.Value.Type())
			if slices.Contains(targetFlags[name], f.Name) {
				allCount = true
				targets++
			}
			if got := warning.String(); (got == "") != allCount || strings.Contains(got, "=secret") {
				t.Errorf("%s --%s: the warning is %q", name, f.Name, got)
			}
		})
	})
	if want := len(slices.Concat(slices.Collect(maps.Values(targetFlags))...)); targets != want {
		t.Errorf("only %d of the %d flags in targetFlags exist", targets, want)
	}
}

func TestDoctorChecksTheProductionList(t *testing.T) {
	s := dailySite(t, "")
	server := s.serve()
	local, admin, _ := s.laptops()
	missing := func(want string) {
		t.Helper()
		for _, l := range []laptop{local, admin} {
			var report struct{ Advice []string }
			pkitest.Must(0, json.Unmarshal([]byte(l.run("doctor -o json").stdout), &report))
			var got []string
			for _, line := range report.Advice {
				got = append(got, regexp.MustCompile("key|backup|one server|metrics|audit").FindString(line))
			}
			if strings.Join(got, ", ") != want {
				t.Errorf("the advice is %q, want %s", report.Advice, want)
			}
		}
	}
	missing("key, backup, one server, metrics, audit")
	admin.expect("backup -o early", 0, "")
	missing("key, one server, metrics, audit")
	local.expect("recovery-key create recovery.key", 0, "")
	local.expect("backup -o no/such/directory", 1, "")
	missing("backup, one server, metrics, audit")
	local.expect("backup -o late", 0, "")
	pkitest.Must(http.Get("http://" + s.metrics + "/metrics")).Body.Close()
	missing("one server, audit")
	s.sh("touch -d '27 hours ago' $(find . -name last-backup)")
	missing("backup, one server, audit")

	s.sh("sed -i '/^admins:/d' server.yaml; echo 'auditStdout: true' >>server.yaml")
	pkitest.Must(0, server.cmd.Process.Signal(syscall.SIGHUP))
	admin.await("whoami", "neither an admin nor a viewer")
	local.expect("status", 2, "config.unapplied .* need a restart: auditStdout$")
}

// Both streams go into one pipe, whose reader stops and then goes away.
func TestAuditStdoutNeverStopsIssuance(t *testing.T) {
	s := dailySite(t, "auditStdout: true\n")
	server := exec.Command("chancery", "server", "-c", s.path("server.yaml"), "--log-format", "json")
	pipe := pkitest.Must(server.StdoutPipe())
	server.Stderr = server.Stdout
	pkitest.Must(0, server.Start())
	defer server.Wait()
	defer server.Process.Kill()
	for lines := json.NewDecoder(pipe); ; {
		var record audit.Record
		if pkitest.Must(0, lines.Decode(&record)); record.Event == audit.Issued {
			break
		}
	}
	local, _, _ := s.laptops()
	for range 10 { // more than a pipe holds
		local.expect("svid mint /web --jwt"+strings.Repeat(" --audience "+strings.Repeat("a", 1000), 16), 0, "")
	}
	s.trusts()
	local.expect("status", 0, "")
	pipe.Close()
	local.await("status", `audit-log.gap .* lacks audit records: \d+`)
	s.trusts()
	pkitest.Must(0, server.Process.Signal(syscall.SIGTERM))
	pkitest.Must(0, server.Wait())
	next := s.serve()
	s.until("the next process tells its reader", func() bool { return strings.Contains(next.out.String(), `"event":"gap"`) },
		next.out.String)
	local.expect("status", 2, "audit-log.gap")
}
