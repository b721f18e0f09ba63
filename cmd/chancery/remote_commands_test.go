package main

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEveryServerCommandTakesAnAddress(t *testing.T) {
	t.Setenv(cli.ConfigEnv, "")
	t.Setenv(cli.AdminEnv, "tls://127.0.0.1:1")
	all := leafCommands()
	for name, cmd := range all {
		_, listed := hostOnly[name]
		if hasAdmin := cmd.Flags().Lookup("admin") != nil; listed == hasAdmin && (listed || usesServer(cmd)) {
			t.Errorf("%s: takes --admin: %t; listed in hostOnly: %t", name, hasAdmin, listed)
		}
	}
	for name := range hostOnly {
		if all[name] == nil {
			t.Errorf("hostOnly lists %q, which is not a command", name)
		}
		args := strings.Fields(strings.Replace(name, "state import", "state import backup", 1))
		for _, args := range [][]string{args, append(slices.Clip(args), "--admin", "tls://127.0.0.1:1")} {
			var out strings.Builder
			if code := run(t.Context(), args, nil, &out, &out); code != 1 ||
				!strings.Contains(out.String(), name+" cannot use an admin address") {
				t.Errorf("%q: exit code %d: %s", args, code, &out)
			}
		}
	}
}

// remoteCase is a command line, the exit code that an admin gets, and a pattern for the output.
type remoteCase struct {
	line string
	code int
	want string
}

// remoteReads must give an admin, a viewer and a local user the same outcome. SERIAL is that of an agent's SVID.
var remoteReads = []remoteCase{
	{"authority show", 0, `^  issuer +active`},
	{"authority show -o json", 0, `"bundleKey"`},
	{"downstream list", 0, `^No downstream server`},
	{"join-token list", 0, ""},
	{"bundle-key show", 0, "sealed in the state"},
	{"jwt discovery site", 1, `has no jwt.issuer`},
	{"jwt keys -o json", 0, `"active"`},
	{"log audit --against agents", 0, `^1 agent serves 1 certificate; 0 of them`},
	{"log events --event started -o json", 0, `"replica":"server","record":\{.*"event":"started"`},
	{"log prove SERIAL", 0, `signed a tree`},
	{"log prove abcd", 1, `serial abcd: not in the log`},
	{"log search SERIAL -o json", 0, `"event":"issued"`},
	{"log search spiffe://cluster.local/ns/foo/sa/web --since 1h", 0, ` intent `},
	{"log verify", 0, `: clean$`},
	{"machine ca-pin", 0, `^[0-9a-f]{32}$`},
	{"machine list -o json", 0, ""},
	{"mesh external", 0, ""},
	{"mesh route --from foo/web --to foo/web:80", 1, `service web.foo.svc.cluster.local has no eligible endpoint`},
	{"mesh status -o json", 0, `\{`},
	{"naming list", 0, `^infra/db:`},
	{"naming show infra/db", 0, `/sa/db`},
	{"policy check", 0, `^1 polic`},
	{"policy compile --for foo/web -f web.yaml SERVER", 0, `GET`},
	{"policy convert linkerd.yaml SERVER", 0, `cidr: 10.7.0.0/16`}, // from linkerd.clusterNetworks
	{"policy diff @server nameless.yaml -f web.yaml", 0, `^no changes`},
	{"policy diff named.yaml nameless.yaml -f web.yaml SERVER", 0, `^no changes`}, // by policy.defaultNamespace
	{"policy explain --from foo/web --to foo/web:80 --method GET -f web.yaml SERVER", 0, `foo/reads`},
	{"policy simulate --access-log access.log --for foo/web -f web.yaml SERVER", 0, `POST`},
	{"policy status", 0, `foo/reads`},
	{"registration list", 0, ""},
	{"replica list", 0, `^replica server.*; release (\d|v|devel)`},
	{"revoke list", 0, ""},
	{"revoke SERIAL --dry-run", 0, `/sa/web`},
	{"rotate plan --root", 0, `rotate start --root`},
	{"rotate status", 0, ""},
	{"status", 0, `^trust domain +cluster.local$`},
	{"trust diff cluster.local own.json", 0, ""},
	{"trust export", 0, `x509-svid`},
	{"svid list", 0, `/sa/web .* agent +CN=spiffe:ns:foo:sa:web`},
	{"spire status", 0, `is not followed`},
	{"spire pods", 1, `reads no ClusterSPIFFEIDs`},
	{"spire drop", 0, `is not followed`},
	{"trust list", 0, `^cluster.local +own`},
	{"trust migrate plan --to new.example", 0, `new.example`},
	{"trust migrate status", 0, ""},
	{"trust show cluster.local", 0, `cluster.local`},
}

// remoteChanges run in order, and a viewer may run none of them. Exit code 1 is the server's refusal.
var remoteChanges = []remoteCase{
	{"admin-cert create /admin/vera --write vera2", 0, `viewer`},
	{"config reload", 0, `has reloaded`},
	{"downstream add East --server ca.example:8443", 1, `not a valid cluster name`},
	{"downstream allow unknown", 1, `unknown`},
	{"downstream forget unknown", 1, `unknown`},
	{"downstream set unknown --issuer-lifetime 2d", 1, `unknown`},
	{"downstream defaults --inherit-federation", 0, `inherit-federation: true`},
	{"join-token create --name vm", 0, `vm`},
	{"join-token delete $(chancery join-token list | awk 'NR == 2 {print $1}')", 0, ""},
	{"jwt rotate", 0, ""},
	{"jwt taint unknown", 1, `unknown`},
	{"machine allow vm", 1, `vm`},
	{"machine evict vm", 1, `vm`},
	{"registration create --id /app --group all --selector uid:1000", 0, `/app`},
	{"registration delete unknown", 1, `unknown`},
	{"registration update unknown --hint new", 1, `unknown`},
	{"registration apply -f other.json", 1, `FILE_INVALID`},
	{"replica forget unknown", 1, `unknown`},
	{"revoke spiffe://cluster.local/ns/foo/sa/gone", 0, `/sa/gone`},
	{"restore spiffe://cluster.local/ns/foo/sa/gone", 0, `/sa/gone`},
	{"revoke /ns/foo/sa/path", 0, `spiffe://cluster.local/ns/foo/sa/path`},
	{"restore /ns/foo/sa/path", 0, `spiffe://cluster.local/ns/foo/sa/path`},
	{"spire follow other.json", 1, `BUNDLE_EMPTY`}, // it has only a Chancery's roots
	{"spire share --spire-socket none.sock", 1, `is not followed`},
	{"svid mint /test --jwt --audience billing", 0, `^ey`},
	{"state export -o backup", 0, `^Exported version \d+ of the authority document of cluster.local\.$`},
	{"backup -o backup2", 0, `^Exported version \d+ of the authority document of cluster.local\.$`},
	{"state reseal", 0, `^The state is sealed with the first key`},
	{"state upgrade", 0, `^The state has format 15, and was not changed`},
	{"bundle-key abort", 1, "no rotation of the bundle key"},
	{"recovery-key create recovery.key", 0, "recovery key"},
	{"bundle-key rotate", 0, "next key"},
	{"trust import other.example other.json", 0, `other.example`},
	{"trust forget other.example", 0, `other.example`},
	{"trust refresh", 1, "no `federation` entries"},
	{"trust migrate abort", 1, `in progress`},
	{"trust migrate issue --share 50", 1, `in progress`},
	{"rotate issue --share 50", 1, `in progress`},
	{"trust migrate override readers --because test", 1, `in progress`},
	{"trust migrate pause", 1, `in progress`},
	{"trust migrate resume", 1, `in progress`},
	{"trust migrate rollback", 1, `in progress`},
	{"trust migrate skip --exited --because test", 1, `in progress`},
	{"rotate resume", 1, `in progress`},
	{"rotate override readers --because test", 1, `in progress`},
	{"rotate rollback", 1, `in progress`},
	{"rotate cross-certificate stop", 1, `rotate cross-certificate stop: .*has no cross-certificate`},
	{"rotate cross-certificate resume", 1, `rotate cross-certificate resume: .*has no cross-certificate`},
	{"rotate undo", 1, `no old root is kept`},
	{"rotate commit", 1, `no old root is kept`},
	{"rotate readmit 0123456789abcdef --because test --confirm", 1, `0123456789abcdef`},
	{"rotate start --root", 0, ""},
	{"rotate pause", 0, `PAUSED by .*/admin/alice`},
	{"rotate skip --exited --because test", 0, `no longer waits for the programs that have exited`},
	{"rotate hurry", 0, ""},
	{"trust migrate start --to new.example", 1, `in progress`},
	{"rotate deadline 1m", 1, `only a rotation with --reason compromised`},
	{"rotate retire --because test", 1, ""},
	{"rotate abort", 0, `abort`},
}

func TestEveryCommandWithAnAddressIsRunRemotely(t *testing.T) {
	covered := []string{"doctor", "whoami", "authority csr", "authority import"} // by the tests below
	covered = append(covered, "ui", "why")                                       // by their own tests
	covered = append(covered, "trust prune-bundles")                             // by test/certmanager
	root := newRoot()
	for _, c := range slices.Concat(remoteReads, remoteChanges) {
		cmd, _, _ := root.Find(strings.Fields(c.line))
		covered = append(covered, commandName(cmd))
	}
	for name, cmd := range leafCommands() {
		if cmd.Flags().Lookup("admin") != nil && !slices.Contains(covered, name) {
			t.Errorf("%s takes --admin; add it to remoteReads or remoteChanges", name)
		}
	}
}

const (
	readsPolicy = "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: reads}\n" +
		"spec: {rules: [{to: [{operation: {methods: [GET]}}]}]}\n"
	webPod = "apiVersion: v1\nkind: Pod\nmetadata: {name: web, namespace: foo, labels: {app: web}}\n" +
		"spec: {serviceAccountName: web, containers: [{name: web, ports: [{containerPort: 80}]}]}\n" +
		"status: {phase: Running, podIP: 10.0.0.1}\n"
	webService = "apiVersion: v1\nkind: Service\nmetadata: {name: web, namespace: foo}\n" +
		"spec: {clusterIP: 10.96.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}\n"
)

// measurement matches what changes from one run to the next: times, ages, sizes and counters.
var measurement = regexp.MustCompile(
	`\b\d+(\.\d+)? ?(µs|ms|s|min|h|[KM]i?B|bytes)\b|\b\d\d:\d\d(:\d\d)?|T\d\d:[\d:.]+Z`)

func (o outcome) stable() outcome {
	return outcome{measurement.ReplaceAllString(o.stdout, "N"), measurement.ReplaceAllString(o.stderr, "N"), o.code}
}

func TestCommandsFromALaptop(t *testing.T) {
	t.Parallel()
	s := newSite(t, "").withRoles("jwt: {}\npolicy: {files: [policy.yaml], defaultNamespace: foo}\n" +
		"linkerd: {clusterNetworks: [10.7.0.0/16]}\n" +
		"rotation: {readers: 10m}\n" + // so that the rotation is paused before it activates
		"mesh: {files: [mesh.yaml], kuma: {mode: report}, ztunnel: {}}\n" +
		"naming: {rules: [{service: infra/db, identities: [spiffe://cluster.local/ns/infra/sa/db]}]}\n")
	s.write("policy.yaml", readsPolicy)
	s.write("mesh.yaml", webPod+"---\n"+webService)
	s.sh("sed -i '/^profile:/d' server.yaml; chancery authority init -c server.yaml && cp roots.pem trusted.pem")
	server := s.serve()
	s.agent()
	local, admin, viewer := s.laptops()
	local.write("nameless.yaml", readsPolicy)
	local.write("named.yaml", strings.Replace(readsPolicy, "name: reads", "name: reads, namespace: foo", 1))
	local.write("linkerd.yaml", "apiVersion: policy.linkerd.io/v1beta1\nkind: ServerAuthorization\n"+
		"metadata: {name: all}\nspec: {server: {name: web}, client: {unauthenticated: true}}\n")
	local.write("web.yaml", webPod)
	local.write("access.log", `{"method":"POST","path":"/","response_code":200,"upstream_host":"10.0.0.1:80",`+
		`"downstream_peer_uri_san":"spiffe://cluster.local/ns/foo/sa/web"}`+"\n")
	local.write("own.json", local.run("trust export").stdout)
	other := initialized(t, "")
	other.serve()
	local.write("other.json", other.sh("chancery trust export -c server.yaml"))
	serial := s.serial()

	for _, c := range remoteReads {
		line := strings.Replace(c.line, "SERIAL", serial, 1)
		remote := strings.Replace(line, "SERVER", "--admin $"+cli.AdminEnv, 1)
		here := strings.Replace(line, "SERVER", "-c $"+cli.ConfigEnv, 1)
		var got [3]outcome
		for try := 0; try == 0 || (try < 3 && (got[0] != got[1] || got[0] != got[2])); try++ { // the server may move on
			got = [3]outcome{local.run(here).stable(), admin.expect(remote, c.code, c.want).stable(),
				viewer.run(remote).stable()}
		}
		if got[0] != got[1] || got[0] != got[2] {
			t.Errorf("%s differs:\nlocal %+v\nadmin %+v\nviewer %+v", line, got[0], got[1], got[2])
		}
	}
	viewer.expect("whoami", 0, `/admin/vera`)
	checkRemoteDoctor(s, local, viewer)
	checkRemoteLog(s, viewer, serial)

	for _, c := range remoteChanges {
		denied := viewer.run(c.line)
		o := admin.expect(c.line, c.code, c.want)
		// A command that reads first may fail before it asks for a change.
		refused := strings.Contains(denied.stderr, "needs the role admin")
		if denied.code != 1 || (!refused && (c.code == 0 || denied != o)) {
			t.Errorf("%s as a viewer: %+v", c.line, denied)
		}
		if c.code != 0 {
			if here := local.run(c.line); here != o {
				t.Errorf("%s differs:\nlocal %+v\nadmin %+v", c.line, here, o)
			}
		}
	}
	viewer.expect("log events --event admin --actor alice", 0, `  server  admin +\S+/admin/alice  state export$`)
	if o := viewer.run("log events --event admin --limit 2"); strings.Count(o.stdout, "\n") != 2 ||
		!strings.Contains(o.stderr, "only the newest 2") {
		t.Errorf("--limit 2: %+v", o)
	}

	// The export is on the laptop and restores the server. An address never falls back to the store.
	server.stop()
	s.sh("test ! -e backup; chancery state import -c server.yaml --dry-run " + local.path("backup"))
	admin.env = append(admin.env, local.env...)
	for _, line := range []string{"authority show", "replica list", "state export -o -", "log search abcd"} {
		if o := admin.expect(line, 1, `127\.0\.0\.1`); o.stdout != "" {
			t.Errorf("%s without a server: %s", line, o.stdout)
		}
	}
	admin.expect("doctor", 3, `^critical +server\.down`)
}

func checkRemoteDoctor(s *site, local, viewer laptop) {
	s.sh("chmod 644 secret/state.key")
	defer s.sh("chmod 600 secret/state.key")
	findings := func(o outcome) string { before, _, _ := strings.Cut(o.stdout, `"ca": {`); return before }
	here := local.expect("doctor -o json", 3, `"file\.exposed"`)
	there := viewer.expect("doctor -o json", 3,
		`^The checks ran on the server \(replica server\), for its own config `+regexp.QuoteMeta(s.path("server.yaml")))
	if findings(here.stable()) != findings(there.stable()) {
		s.t.Errorf("doctor differs:\nlocal %s\nviewer %s", here.stdout, there.stdout)
	}
	keys := regexp.MustCompile(`"\w+":`)
	a := keys.FindAllString(here.stdout, -1)
	b := keys.FindAllString(there.stdout, -1)
	if !slices.Equal(a, b) {
		s.t.Errorf("the keys of doctor differ:\nlocal %s\nviewer %s", a, b)
	}
	viewer.expect("doctor", 3, `^critical +file\.exposed +sealing key(?s:.*)^checked: server, state, `)
	viewer.expect("doctor -c web.yaml --admin $"+cli.AdminEnv, 1, `a server checks only its own config`)
	viewer.expect("doctor --offline", 1, `use -c FILE on its host`)
}

func checkRemoteLog(s *site, viewer laptop, serial string) {
	viewer.expect("log verify --save saved", 0, `: clean$`)
	viewer.expect("log verify --key saved/*.pub --checkpoint saved/*.checkpoint", 0, `: clean$`)
	viewer.write("proof.json", viewer.run("log prove -o json "+serial).stdout)
	viewer.expect("log check-proof proof.json --key saved/*.pub", 0, serial)
	// PowerShell redirects output as UTF-16.
	wide := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder()
	viewer.write("wide.json", pkitest.Must(wide.String(viewer.run("log prove -o json "+serial).stdout)))
	viewer.expect("log check-proof wide.json --key saved/*.pub", 0, serial)
	s.sh("cmp log/log.pub " + viewer.path("saved") + "/*.pub")

	// Damage on the server is found on the laptop, and named by the server's path.
	s.sh("sed -i s,/sa/web,/sa/bew, log/tile/entries/000.p/*")
	viewer.expect("log verify", 1, `^`+regexp.QuoteMeta(s.path("log"))+`/tile/entries/.* not the entry that was signed`)
	viewer.expect("log prove "+serial, 2, `not in the tree that the log signed`)
	s.sh("sed -i s,/sa/bew,/sa/web, log/tile/entries/000.p/*")
	if left, _ := os.ReadDir(viewer.path("tmp")); len(left) > 0 {
		s.t.Errorf("log verify left %v", left)
	}
}

func TestIssuerRenewalFromALaptop(t *testing.T) {
	t.Parallel()
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		t.Fatal(err)
	}
	template := func(name string, years int) *x509.Certificate {
		return &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
			NotAfter: time.Now().AddDate(years, 0, 0), IsCA: true, BasicConstraintsValid: true,
			KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		}
	}
	root := template("root", 10)
	create := func(c *x509.Certificate, public any) string {
		der, err := x509.CreateCertificate(rand.Reader, c, root, public, key)
		if err == nil && c == root {
			root, err = x509.ParseCertificate(der)
		}
		if err != nil {
			t.Fatal(err)
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	sign := func(request string) string {
		blocks, err := pki.Decode([]byte(request))
		if err != nil || len(blocks) != 1 {
			t.Fatalf("%v: %s", err, request)
		}
		csr, err := x509.ParseCertificateRequest(blocks[0].Bytes)
		if err != nil {
			t.Fatal(err)
		}
		return create(template("issuer", 1), csr.PublicKey)
	}
	s := newSite(t, "").withRoles("")
	s.write("root.pem", create(root, key.Public()))
	s.sh("chancery authority init -c server.yaml --root root.pem")
	s.write("issuer.pem", sign(s.sh("chancery authority csr -c server.yaml")))
	s.sh("chancery authority import -c server.yaml issuer.pem")
	s.serve()
	_, admin, viewer := s.laptops()

	viewer.expect("authority csr", 1, `needs the role admin`)
	admin.write("next.pem", sign(admin.expect("authority csr", 0, `BEGIN CERTIFICATE REQUEST`).stdout))
	viewer.expect("authority import next.pem", 1, `needs the role admin`)
	admin.expect("authority import issuer.pem", 1, `issuer.pem: no such file`) // it exists only on the server
	o := admin.expect("authority import next.pem", 0, "^Renew it after .* `chancery authority csr`")
	if id := regexp.MustCompile(`^Issuer (\w+) is active`).FindStringSubmatch(o.stdout); id != nil {
		viewer.expect("authority show", 0, `issuer +active.*`+id[1][:8])
	} else {
		t.Errorf("authority import: %+v", o)
	}
}

func TestLogsOfSeveralReplicasFromALaptop(t *testing.T) {
	t.Parallel()
	_, _, state := database(t)
	first := initialized(t, state("ca-1")).withRoles("")
	first.serve()
	second := first.second(state("ca-2")).withRoles("")
	stopping := second.serve()
	second.agent()
	serial := second.serial()
	_, admin, viewer := first.laptops(second.adminAddress())

	viewer.expect("log search "+serial, 0, ` issued `+serial)
	viewer.expect("log prove "+serial, 0, `signed a tree`)
	viewer.expect("log prove abcd", 1, `(?s)not in the log.*not in the log`)
	viewer.expect("log audit --against agents", 0, `^1 agent serves 1 certificate; 0 of them`)
	viewer.expect("log events --event started", 0, `(?s)  ca-1  started.*  ca-2  started`)
	viewer.expect("log verify", 0, `(?s): clean\n.*: clean\n`)
	if o := viewer.run("log verify --key " + second.path("log/log.pub")); o.code != 0 ||
		strings.Count(o.stdout, ": clean") != 1 {
		t.Errorf("--key did not select one log: %+v", o)
	}
	if o := viewer.run("doctor"); strings.Count(o.stderr, "The checks ran on") != 2 ||
		strings.Contains(o.stderr, "not checked") {
		t.Errorf("doctor: %+v", o)
	}
	one := " --admin tls://" + first.adminAddress()
	viewer.await("doctor"+one, `checks ran on the server \(replica ca-2\)`)
	viewer.expect("status", 0,
		`^replicas +2 of 2 answered, 2 ready(?s:.*)^agents +1 connected, \d with the latest roots and CRLs; release`)
	viewer.expect("status"+one, 0, `^replicas +2 of 2 answered`)
	viewer.expect("replica list"+one, 0, `^replica ca-1.*; release (\d|v|devel).*\nreplica ca-2.*; release (\d|v|devel)`)
	viewer.expect("log search "+serial+one, 0, ` issued `+serial)

	const unasked = `INCOMPLETE: .*replica ca-2 was not asked`
	stopping.stop()
	viewer.await("doctor"+one, "replicas were not checked: ca-2")
	viewer.expect("status"+one, 0, `\ANo findings so far(?s:.*)^unknown +the health and the agents of replica ca-2`)
	viewer.expect("log search "+serial+one, 2, unasked)
	viewer.expect("status", 0, `\ANo findings so far(?s:.*)^unknown +a server did not answer, and may be restarting`)
	for _, line := range []string{"search " + serial, "prove " + serial, "verify", "events", "audit --against agents"} {
		viewer.expect("log "+line, 2, unasked)
	}
	viewer.expect("log verify --key "+second.path("log/log.pub"), 2, `no replica that was asked has the log`)

	admin.expect("replica forget ca-2", 0, `^Replica ca-2 is declared dead`)
	viewer.expect("log events", 0, `/admin/alice +replica forget`)
	viewer.expect("log search "+serial, 2, `ca-2 was not asked for its issuance log, because it is declared dead`)
}
