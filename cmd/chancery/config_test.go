package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// says runs a command line in this process, with the site's server.yaml.
func (s *site) says(line string, code int, pattern string) string {
	s.t.Helper()
	var out strings.Builder
	got := run(s.t.Context(), append(strings.Fields(line), "-c", s.path("server.yaml")), nil, &out, &out)
	if got != code || !regexp.MustCompile(pattern).MatchString(out.String()) {
		s.t.Errorf("%s: want exit code %d and %q, got %d:\n%s", line, code, pattern, got, &out)
	}
	return out.String()
}

func TestConfigThatCannotStartIsRefusedEverywhere(t *testing.T) {
	t.Parallel()
	s := initialized(t, "")
	s.sh("cp server.yaml good.yaml; cp " + initialized(t, "").path("secret/state.key") + " other.key")
	server := s.serve()
	const viewer = "; echo \"viewers: [spiffe://cluster.local/v]\nadminListen: '127.0.0.1:0'\" >>server.yaml"
	for edit, key := range map[string]string{
		"s/cluster.local/new.example/":                  "trustDomain",
		"s,^auditLog: ,&none/,":                         "auditLog",
		"s,^issuanceLog: ,&other,":                      "issuanceLog",
		"/^issuanceLog/d":                               "issuanceLog",
		"s,secret/state.key,none.key,":                  "state.sealingKey",
		"s,secret/state.key,other.key,":                 "state.sealingKey",
		"s,state.db,other.db,":                          "state.sqlite",
		"s/" + s.metrics + "/" + s.listen + "/":         "listen and metrics",
		"$a addrFile: none/addr":                        "addrFile",
		"$a dnsNames: {services: true}":                 "dnsNames.services",
		"$a policy: {files: [store], meshConfig: none}": "policy.meshConfig",
	} {
		s.sh("sed '" + edit + "' good.yaml >server.yaml" + viewer)
		s.says("config check", 1, key)
		s.says("config reload", 1, "changed nothing.*"+key)
		if out := s.says("status", 2, "(?s)config.invalid.*"+key); strings.Contains(out, "config.unapplied") {
			t.Errorf("%s: status advises a restart:\n%s", edit, out)
		}
	}
	s.sh("! grep 'config reload of' audit.jsonl")

	s.sh("cp good.yaml server.yaml; echo 'brokers: [spiffe://cluster.local/b]\njwt: {}' >>server.yaml")
	s.says("config reload", 0, "Applied: brokers\nThese keys need a restart: jwt\n$")
	s.sh("grep 'config reload of brokers' audit.jsonl | grep unix:")
	// A fault of the host does not keep access from being withdrawn.
	s.sh("cp good.yaml server.yaml; mv secret away")
	s.says("config reload -o json", 0, `"applied": \[\s*"brokers"`)
	s.sh("mv away secret")

	server.stop()
	s.says("config check", 0, "; 0 skipped")
	s.sh("echo 'addrFile: none/addr' >>server.yaml")
	s.says("doctor --offline", 2, "config.invalid")
}

func TestTheServerAndBothChecksRefuseMissingRows(t *testing.T) {
	t.Parallel()
	s := initialized(t, "")
	s.says("config check", 0, "")
	st := pkitest.Must(pkitest.Must(server.Load(s.path("server.yaml"), extensions.Server())).Storage.OpenState(t.Context()))
	err := replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		lost := document.Shard{Digest: bytes.Repeat([]byte{1}, 32), Stamp: "lost"}
		next.Rows = &document.Rows{Shards: map[int]document.Shard{0: lost}}
		return nil
	})
	if err := errors.Join(err, st.Store.Close()); err != nil {
		t.Fatal(err)
	}
	s.says("config check", 1, "state.sqlite: .*shard 0")
	s.says("doctor --offline", 3, "(?s)state.refused.*shard 0")
	s.failsWith("timeout 60 chancery server -c server.yaml", "shard 0")
}

func TestTypoDoesNotHideTheRunningServer(t *testing.T) {
	t.Parallel()
	s := initialized(t, "")
	s.sh("cp server.yaml good.yaml")
	server := s.serve()
	for _, typo := range []string{"viewer: []", "admins: [unclosed", "profile: {}", "jwt:", "lifetimes: {root: soon}"} {
		s.sh("cp good.yaml server.yaml; echo '" + typo + "' >>server.yaml; mv audit.jsonl audit.1")
		s.says("config reload", 1, "changed nothing")
		s.says("backup -o -", 0, "^Warning: config ")
		s.sh("test -s audit.jsonl") // the refused reload has reopened it
		s.says("revoke /stolen", 0, "stolen")
		s.says("log events --event admin", 0, "authority init")
		s.says("status", 2, "config.invalid")
	}
	s.sh("sed 's/dir:/dirr:/' good.yaml >server.yaml")
	s.says("revoke /stolen", 1, "^chancery: .*state.dirr")
	server.stop()
	s.sh("cp good.yaml server.yaml; echo 'viewer: []' >>server.yaml")
	s.says("backup -o -", 1, `^chancery: .*unknown field "viewer"`)
}

func TestConfigCheckOnAnotherHost(t *testing.T) {
	t.Parallel()
	s := newSite(t, `{postgres: {url: "postgres://a@127.0.0.1:1/a?sslmode=verify-full&sslrootcert=/none/ca.pem", `+
		`passwordFile: none}, sealingKey: none.key}`)
	before := filesOf(s.dir)
	s.says("config check", 0, "(?s)skipped  state.postgres.url.*skipped  state.postgres.passwordFile.*the server")
	s.says("config check --kind agent", 1, "unknown field")
	if filesOf(s.dir) != before {
		t.Error("the check has changed a file")
	}
	s.sh("echo 'machine: {}' >>server.yaml")
	s.says("config check -o json", 1, `(?s)"error": .*machines.*"kind": "server"`)
	s.failsWith("chancery config reload -c agent.yaml", "is an agent's config")
	s.sh("mv agent.yaml server.yaml; echo 'labelsFile: none' >>server.yaml")
	s.says("config check", 0, "(?s)skipped  labelsFile.*the agent")
	s.failsWith("echo 'svidTTL: soon' >>server.yaml; chancery config check server.yaml", "svidTTL")
}

func TestConfigCheckReadsPostgreSQL(t *testing.T) {
	t.Parallel()
	_, _, state := database(t)
	s := initialized(t, state("a"))
	s.says("config check", 0, "; 0 skipped")
	s.sh("cp server.yaml good.yaml; sed -i 's/{url:/{schema: other, url:/' server.yaml")
	s.says("config check", 1, "state.postgres")
	s.sh(`sed 's|url: "[^"]*"|url: "postgres://a@` + process.FreeAddr(t) + `/a"|' good.yaml >server.yaml`)
	s.says("config check", 0, "skipped  state.postgres")
}

func TestConfigCheckRefusesADatabaseWithAnotherName(t *testing.T) {
	t.Parallel()
	c := pgtest.New(t)
	c.Exec(t, "postgres", "ALTER ROLE admin PASSWORD 'right'")
	dir := t.TempDir()
	pkitest.Must(0, os.WriteFile(dir+"/password", []byte("right"), 0o600))
	url := fmt.Sprintf("postgres://admin@localhost:%d/postgres?sslmode=verify-full&sslrootcert=%s", c.Port, c.TLS(t))
	s := initialized(t, fmt.Sprintf(
		"{postgres: {url: %q, passwordFile: %s/password}, sealingKey: secret/state.key, replica: a, dir: .}", url, dir))
	s.says("config check", 0, "; 0 skipped")
	s.sh("sed -i s/@localhost/@127.0.0.1/ server.yaml")
	s.says("config check", 1, "state.postgres.*use a host in url that the certificate names")
}

func TestConfigCheckByAnotherUser(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	s := initialized(t, "")
	s.sh(`cp "$(command -v chancery)" .; chown -R 54321 .; chown 0 secret/state.key; chmod a+rx . server.yaml chancery`)
	s.says("config check", 0, "skipped  file permissions: .*54321")
	const check = " --regid 54321 --clear-groups ./chancery config check server.yaml"
	s.failsWith("setpriv --reuid 54321"+check, "state.sealingKey", "permission denied")
	s.sh("setpriv --reuid 54322" + check + " >out; grep 'skipped  state.sqlite' out")
}

func TestUnitReloadsAReleasedServer(t *testing.T) {
	t.Parallel()
	released := process.Tool(t, "released-70f804cba/chancery")
	s := newSite(t, "")
	unit := string(pkitest.Must(os.ReadFile("../../deploy/systemd/chancery-server.service")))
	lines := strings.Join(regexp.MustCompile(`(?m)^ExecReload=.*\n`).FindAllString(unit, -1), "")
	s.write("reload", strings.NewReplacer("ExecReload=", "", "/usr/local/bin/", "", "/etc/chancery/", "", "$$", "$").
		Replace(lines))
	s.sh(released + " authority init -c server.yaml")
	server := exec.CommandContext(t.Context(), released, "server", "-c", s.path("server.yaml"))
	pkitest.Must(0, server.Start())
	t.Cleanup(func() { server.Wait() })
	s.until("the server is ready", func() bool { return s.readiness() == "" }, s.readiness)
	reload := fmt.Sprintf(" >>server.yaml; MAINPID=%d sh -e reload", server.Process.Pid)
	s.sh("echo 'brokers: [spiffe://cluster.local/b]'" + reload + "; grep 'config reload of brokers' audit.jsonl")
	s.failsWith("echo 'viewer: []'"+reload, "the server has changed nothing")
}

// TestEverySettingThatAMessageSpellsOutExists checks advice of the form `key: value`, which has no dotted name.
func TestEverySettingThatAMessageSpellsOutExists(t *testing.T) {
	known := map[string]bool{}
	for _, config := range configTypes {
		walkConfig(config, "", func(path string, _ reflect.Type) { known[path[strings.LastIndex(path, ".")+1:]] = true })
	}
	setting := regexp.MustCompile("`[a-z][\\w.]*: [^`]*`")
	key := regexp.MustCompile(`(\w+): `)
	checked := 0
	for _, m := range productMessages(t) {
		if m.file || strings.Contains(m.at, "/regfile/") || strings.Contains(m.at, "/kuma/") { // other formats
			continue
		}
		for _, named := range key.FindAllStringSubmatch(strings.Join(setting.FindAllString(m.text, -1), ""), -1) {
			checked++
			if !known[named[1]] {
				t.Errorf("%s: there is no config key %s: %s", m.at, named[1], m.text)
			}
		}
	}
	if checked < 5 {
		t.Errorf("found only %d keys", checked)
	}
}
