package compat

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/mesh/ads"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

// pins covers the pin files beside a server's and an admin's roots.
func (u upgrade) pins() {
	const alice = "spiffe://" + parts.TrustDomain + "/admin/alice"
	old := u.old
	now := u.now
	address := process.FreeAddr(u)
	whoami := "whoami --admin tls://" + address + " --admin-credentials alice"
	keys, _ := u.holdCeremony()
	keys += fmt.Sprintf(", admins: [%q], adminListen: %q", alice, address)
	old.configureServer("server", sqlite, keys)
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	old.run("admin-cert create /admin/alice --write alice" + c)
	old.awaitFiles("sibling-*.pem")
	old.stop(server)
	pin := old.read("roots.pem.pin")
	u.handOver(append(u.addedBy(undoRelease, "issuer.sealed"), // which upgrade.siblings checks
		"roots.pem.pin", "alice/bundle.pem.pin", "alice/*", "made/*.pem", "ceremony.jsonl", "sibling-*.pem")...)

	// Another CA with the same issuer listens on the server's addresses. Only the pins tell the two apart.
	_, other := newSite(u.T, u.release)
	other.listen = old.listen
	for _, dir := range []string{"issuer", "made"} {
		check(u.T, os.CopyFS(other.path(dir), os.DirFS(old.path(dir))))
	}
	other.configureServer("server", sqlite, keys)
	other.run("authority init" + c)
	server = other.startServer()
	const refusal = "the server belongs to another CA"
	agent := now.start("agent", "agent", "/healthz")
	agent.WaitLog(u, timeout, refusal)
	_, err := now.try(whoami)
	now.contains("the admin's refusal", fmt.Sprint(err), refusal)
	now.stop(agent, server)

	server = now.startServer()
	now.equal("the pin", now.run("machine ca-pin"+c), pin)
	now.await(whoami, alice)
	now.stop(now.start("agent", "agent", "/readyz"), server)
}

// writers covers the directories of an agent's file writers, and their probes.
func (u upgrade) writers() {
	probe := process.FreeAddr(u)
	flags := strings.Join(u.addedBy(undoRelease, "--format pem,bundlemap --probe", probe), " ")
	write := "svid fetch --socket agent.sock --write tls " + flags + " -- true"
	old := u.old
	now := u.now
	rows := func() (pids []int) {
		var table struct{ Rows []struct{ PID int } }
		check(u.T, json.Unmarshal([]byte(old.read("agent.sock.consumers")), &table))
		for _, row := range table.Rows {
			pids = append(pids, row.PID)
		}
		return pids
	}
	old.configureServer("server", sqlite, "")
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	old.run(write)
	old.stop(agent, server)
	released := rows()
	u.handOver("agent.sock.consumers.writers", "tls/*", "tls/*/*")

	// The new writer takes the place of the release's only if the agent knows that both have the same directory.
	server = now.startServer()
	agent = now.start("agent", "agent", "/readyz")
	if u.since(undoRelease) {
		now.await("rotate plan --root -o json"+c, probe) // the closed port leaves the release's writer unproven
	}
	now.run(write)
	now.stop(agent, server)
	if current := rows(); len(released) != 1 || len(current) != 1 || current[0] == released[0] {
		u.Errorf("the consumers were the processes %v and are %v, want one that replaces the other", released, current)
	}
}

// reservedNames covers the DNS names that a server last saw reserved in each of its clusters.
func (u upgrade) reservedNames() {
	const host = "webhook.example.org"
	old := u.old
	now := u.now
	api := apiserver.Start(u, "")
	_, err := api.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(u.Context(),
		&admissionv1.ValidatingWebhookConfiguration{
			ObjectMeta: metav1.ObjectMeta{Name: "released"},
			Webhooks: []admissionv1.ValidatingWebhook{{ // it has no rules, so it is never called
				Name: host, ClientConfig: admissionv1.WebhookClientConfig{URL: new("https://" + host)},
				SideEffects: new(admissionv1.SideEffectClassNone), AdmissionReviewVersions: []string{"v1"},
			}},
		}, metav1.CreateOptions{})
	check(u.T, err)
	kubeconfig, err := os.ReadFile(api.AdminKubeconfig)
	check(u.T, err)
	old.write("kubeconfig", string(kubeconfig))
	old.configureServer("server", sqlite, fmt.Sprintf(`dnsNames: {allow: ["*.example.org"]}, clusters: [
  {name: lost, issuer: %q, audiences: [chancery], kubeconfig: kubeconfig},
  {name: k, issuer: %q, audiences: [%s], jwksFile: jwks.json}]`, api.Issuer, parts.TokenIssuer, parts.TokenAudience))
	old.run("authority init" + c)
	server := old.startServer()
	old.awaitFile("server-names.lost", host)
	old.stop(server)
	u.handOver("server-names.lost")

	now.replace("kubeconfig", strings.TrimPrefix(api.URL, "https://"), process.FreeAddr(u))
	server = now.start("server", "server", "/healthz")
	now.eventually("the name stays reserved", func() (string, error) {
		_, err := now.try("registration create --machine vm --id /db --selector uid:1 --dns-name " + host + c)
		return fmt.Sprint(err), nil
	}, "released in cluster lost")
	now.stop(server)
}

// dailyWork covers the records of backups, the count of audit records that standard output has missed, and a
// minted SVID with its consumer.
func (u upgrade) dailyWork() {
	const mint = "svid mint /released --write minted" + c
	old := u.old
	now := u.now
	old.configureServer("server", sqlite, "auditStdout: true")
	old.run("authority init" + c)
	unread := old
	unread.wrapper = []string{"sh", "-c", `exec "$@" >/dev/full`, "sh"}
	server := unread.startServer()
	old.await(mint)
	old.run("recovery-key create recovery.key" + c)
	old.run("backup -o export" + c)
	old.stop(server)
	gap := old.read("audit-gap")
	u.handOver(append(u.addedBy(volumesRelease, "backup-times"),
		"audit-gap", "last-backup", "export", "recovery.key", "minted/*.pem")...)
	checkTimes := u.extend(volumesRelease, func() func() {
		times := old.read("backup-times")
		return func() {
			now.run("backup -o second" + c) // so soon after the release's, it does not count as another
			now.equal("the times of the backups", now.read("backup-times"), times)
		}
	})

	server = now.startServer()
	now.awaitHTTP("server", "/metrics", "chancery_ca_audit_stdout_dropped_total "+gap+"\n")
	now.await("svid list"+c, "/released", "mint")
	now.await(mint) // it overwrites only a minted SVID
	advisesBackup := func() bool {
		var report struct{ Advice []string }
		out, err := now.report("doctor -o json" + c)
		check(u.T, err)
		check(u.T, json.Unmarshal([]byte(out), &report))
		return strings.Contains(fmt.Sprint(report.Advice), "backup")
	}
	if advisesBackup() {
		u.Error("the release's backup does not count")
	}
	check(u.T, os.Remove(now.path("last-backup")))
	if !advisesBackup() {
		u.Error("a backup counts without its record")
	}
	checkTimes()
	now.stop(server)
}

// gateway covers the checked certificate beside a proxy's bootstrap, which a running Envoy watches.
func (u upgrade) gateway() {
	const (
		flags     = " envoy.json --socket agent.sock --https-cert-dir https"
		bootstrap = "proxy bootstrap --pod-ip 192.0.2.1 --out" + flags
		watch     = "proxy certificates --bootstrap" + flags
		source    = "envoy.json.https/0.json"
	)
	old := u.old
	now := u.now
	renew := func(options ...func(*pkitest.Spec)) (inline string) {
		options = append(options, func(s *pkitest.Spec) { s.KeyUsage = 0 }) // Envoy rejects that of a CA
		pair := pkitest.New(u, "gateway", nil, options...)
		old.write("https/tls.crt", pkitest.PEM(pair))
		old.write("https/tls.key", pkitest.KeyPEM(pair.Key))
		return base64.StdEncoding.EncodeToString([]byte(pkitest.PEM(pair)))
	}
	first := renew()
	old.run(bootstrap)
	watcher := old.launch("certificates", watch)
	old.awaitFile(source, first)
	old.stop(watcher)
	secret := old.field(old.read(source), "name")
	u.handOver("envoy.json", source)

	renew(pkitest.Expired)
	now.run(bootstrap)
	now.contains("the bootstrap", now.read("envoy.json"), source)
	now.contains("the certificate after an expired renewal", now.read(source), first)
	next := renew()
	watcher = now.launch("certificates", watch)
	now.awaitFile(source, next)
	now.equal("the secret's name", now.field(now.read(source), "name"), secret)
	now.stop(watcher)
}

// accessLog covers the choice of access log in a proxy's bootstrap, which a running Envoy repeats to each new agent.
func (u upgrade) accessLog() {
	u.old.run("proxy bootstrap --pod-ip 192.0.2.1 --out envoy.json --socket agent.sock --access-log exceptions")
	u.handOver("envoy.json")
	var bootstrap struct {
		Node struct{ Metadata struct{ Chancery string } }
	}
	var proxy ads.Proxy
	check(u.T, json.Unmarshal([]byte(u.old.read("envoy.json")), &bootstrap))
	check(u.T, json.Unmarshal([]byte(bootstrap.Node.Metadata.Chancery), &proxy))
	u.now.equal("the access log", proxy.AccessLog, mesh.LogExceptions)
}
