package compat

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// pins covers the pin files beside a server's and an admin's roots.
func (r recorder) pins() {
	r.configureServer("server", sqlite, r.holdCeremony()+", "+r.adminKeys())
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	r.run("admin-cert create /admin/alice --write alice" + c)
	r.awaitFiles("sibling-*.pem")
	r.stop(server)
	r.handOver("roots.pem.pin", "alice/bundle.pem.pin", "alice/*",
		"issuer.sealed", "made/*.pem", "ceremony.jsonl", "sibling-*.pem") // which siblings checks
}

func (f fixture) pins() {
	pin := f.read("roots.pem.pin")
	whoami := "whoami" + f.asAdmin("alice")

	// Another CA with the same issuer listens on the server's addresses. Only the pins tell the two apart.
	other := f.site
	other.Dir = emptySite(f.T).Dir
	for _, dir := range []string{"issuer", "made"} {
		check(f.T, os.CopyFS(other.Path(dir), os.DirFS(f.Path(dir))))
	}
	other.write("server.yaml", strings.Replace(f.read("server.yaml"), f.Path("state.key"), "state.key", 1))
	other.run("authority init" + c)
	server := other.startServer()
	const refusal = "the server belongs to another CA"
	agent := f.start("agent", "agent", "/healthz")
	agent.WaitLog(f, timeout, refusal)
	_, err := f.try(whoami)
	f.contains("the admin's refusal", fmt.Sprint(err), refusal)
	f.stop(agent, server)

	server = f.resume()
	f.equal("the pin", f.run("machine ca-pin"+c), pin)
	f.await(whoami, aliceID)
	f.stop(f.start("agent", "agent", "/readyz"), server)
}

// writers covers the directories of an agent's file writers, and their probes.
func (r recorder) writers() {
	r.configureServer("server", sqlite, "")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.run("svid fetch --format pem,bundlemap --probe " + process.FreeAddr(r) + writeAndReload + "true")
	r.stop(agent, server)
	r.handOver("agent.sock.consumers.writers", "tls/*", "tls/*/*")
}

func (f fixture) writers() {
	server := f.resume()
	agent := f.start("agent", "agent", "/readyz")
	if f.since("0.5.0") { // the closed port leaves the release's writer unproven
		f.await("rotate plan --root -o json"+c, f.field(f.read("agent.sock.consumers.writers"), "probes"))
	}
	f.run("svid fetch" + writeAndReload + "true")
	f.stop(agent, server)
}

// An agent knows a writer's directory by its inode, which no fixture keeps.
func TestAWriterReplacesThatOfTheRelease(t *testing.T) {
	t.Parallel()
	r := newRecorder(t)
	r.writers()
	rows := func() (pids []int) {
		var table struct{ Rows []struct{ PID int } }
		check(t, json.Unmarshal([]byte(r.read("agent.sock.consumers")), &table))
		for _, row := range table.Rows {
			pids = append(pids, row.PID)
		}
		return pids
	}
	before := rows()
	fixture{site: r.upgraded(), recording: &recording{release: latest}}.writers()
	if after := rows(); len(before) != 1 || len(after) != 1 || after[0] == before[0] {
		t.Errorf("the consumers were the processes %v and are %v, want one that replaces the other", before, after)
	}
}

const webhookHost = "webhook.example.org"

// reservedNames covers the DNS names that a server last saw reserved in each of its clusters.
func (r recorder) reservedNames() {
	api := apiserver.Start(r, "")
	_, err := api.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(r.Context(),
		&admissionv1.ValidatingWebhookConfiguration{
			ObjectMeta: metav1.ObjectMeta{Name: "released"},
			Webhooks: []admissionv1.ValidatingWebhook{{ // it has no rules, so it is never called
				Name: webhookHost, ClientConfig: admissionv1.WebhookClientConfig{URL: new("https://" + webhookHost)},
				SideEffects: new(admissionv1.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
			}},
		}, metav1.CreateOptions{})
	check(r.T, err)
	kubeconfig, err := os.ReadFile(api.AdminKubeconfig)
	check(r.T, err)
	r.write("kubeconfig", string(kubeconfig))
	r.configureServer("server", sqlite, fmt.Sprintf(`dnsNames: {allow: ["*.example.org"]}, clusters: [
  {name: lost, issuer: %q, audiences: [chancery], kubeconfig: kubeconfig},
  {name: k, issuer: %q, audiences: [%s], jwksFile: jwks.json}]`, api.Issuer, parts.TokenIssuer, parts.TokenAudience))
	r.run("authority init" + c)
	server := r.startServer()
	r.awaitFile("server-names.lost", webhookHost)
	r.stop(server)
	r.handOver("server-names.lost")
}

func (f fixture) reservedNames() {
	f.write("kubeconfig", fmt.Sprintf(`{current-context: k, contexts: [{name: k, context: {cluster: k}}],
  clusters: [{name: k, cluster: {server: "https://%s"}}]}`, process.FreeAddr(f)))
	checkMigrated := f.expectMigration()
	server := f.start("server", "server", "/healthz")
	checkMigrated()
	f.eventually("the name stays reserved", func() (string, error) {
		_, err := f.try("registration create --machine vm --id /db --selector uid:1 --dns-name " + webhookHost + c)
		return fmt.Sprint(err), nil
	}, "released in cluster lost")
	f.stop(server)
}

const mint = "svid mint /released --write minted" + c

// dailyWork covers the records of backups, the count of audit records that standard output has missed, and a
// minted SVID with its consumer.
func (r recorder) dailyWork() {
	r.configureServer("server", sqlite, "auditStdout: true")
	r.run("authority init" + c)
	unread := r.site
	unread.Wrapper = []string{"sh", "-c", `exec "$@" >/dev/full`, "sh"}
	server := unread.startServer()
	r.await(mint)
	r.run("recovery-key create recovery.key" + c)
	r.run("backup -o export" + c)
	r.stop(server)
	r.handOver("backup-times", "audit-gap", "last-backup", "export", "recovery.key", "minted/*.pem")
}

func (f fixture) dailyWork() {
	gap := f.read("audit-gap")
	server := f.resume()
	f.awaitHTTP("server", "/metrics", "chancery_ca_audit_stdout_dropped_total "+gap+"\n")
	f.await("svid list"+c, "/released", "mint")
	f.await(mint) // it overwrites only a minted SVID
	advisesBackup := func() bool {
		var report struct{ Advice []string }
		out, err := f.report("doctor -o json" + c)
		check(f.T, err)
		check(f.T, json.Unmarshal([]byte(out), &report))
		return strings.Contains(fmt.Sprint(report.Advice), "backup")
	}
	if advisesBackup() {
		f.Error("the release's backup does not count")
	}
	check(f.T, os.Remove(f.Path("last-backup")))
	if !advisesBackup() {
		f.Error("a backup counts without its record")
	}
	if f.since("0.7.0") {
		times := f.read("backup-times")
		f.run("backup -o second" + c) // so soon after the release's, it does not count as another
		f.equal("the times of the backups", f.read("backup-times"), times)
	}
	f.stop(server)
}

const (
	gatewayFlags     = " envoy.json --socket agent.sock --https-cert-dir https"
	gatewayBootstrap = "proxy bootstrap --pod-ip 192.0.2.1 --out" + gatewayFlags
	gatewayWatch     = "proxy certificates --bootstrap" + gatewayFlags
	gatewaySource    = "envoy.json.https/0.json"
)

// gateway covers the checked certificate beside a proxy's bootstrap, which a running Envoy watches.
func (r recorder) gateway() {
	first := r.renewGateway()
	r.run(gatewayBootstrap)
	watcher := r.launch("certificates", gatewayWatch)
	r.awaitFile(gatewaySource, first)
	r.stop(watcher)
	r.handOver("envoy.json", gatewaySource)
}

func (f fixture) gateway() {
	first := base64.StdEncoding.EncodeToString([]byte(f.read("https/tls.crt")))
	secret := f.field(f.read(gatewaySource), "name")
	f.renewGateway(pkitest.Expired)
	f.run(gatewayBootstrap)
	f.contains("the bootstrap", f.read("envoy.json"), gatewaySource)
	f.contains("the certificate after an expired renewal", f.read(gatewaySource), first)
	next := f.renewGateway()
	watcher := f.launch("certificates", gatewayWatch)
	f.awaitFile(gatewaySource, next)
	f.equal("the secret's name", f.field(f.read(gatewaySource), "name"), secret)
	f.stop(watcher)
}

// renewGateway writes a new certificate, and returns it as gatewaySource would have it.
func (s site) renewGateway(options ...func(*pkitest.Spec)) (inline string) {
	options = append(options, func(s *pkitest.Spec) { s.KeyUsage = 0 }) // Envoy rejects that of a CA
	pair := pkitest.New(s, "gateway", nil, options...)
	s.write("https/tls.crt", pkitest.PEM(pair))
	s.write("https/tls.key", pkitest.KeyPEM(pair.Key))
	return base64.StdEncoding.EncodeToString([]byte(pkitest.PEM(pair)))
}

// accessLog covers the choice of access log in a proxy's bootstrap, which a running Envoy repeats to each new agent.
func (r recorder) accessLog() {
	r.run("proxy bootstrap --pod-ip 192.0.2.1 --out envoy.json --socket agent.sock --access-log exceptions")
	r.handOver("envoy.json")
}

func (f fixture) accessLog() {
	var bootstrap struct {
		Node struct{ Metadata struct{ Chancery string } }
	}
	var proxy ads.Proxy
	check(f.T, json.Unmarshal([]byte(f.read("envoy.json")), &bootstrap))
	check(f.T, json.Unmarshal([]byte(bootstrap.Node.Metadata.Chancery), &proxy))
	f.equal("the access log", proxy.AccessLog, mesh.LogExceptions)
}
