package compat

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	aliceID    = "spiffe://" + parts.TrustDomain + "/admin/alice"
	formerName = ", serverNames: [localhost, former.example.org]"
)

// adminKeys returns the keys of a server that aliceID administers.
func (s site) adminKeys() string {
	return fmt.Sprintf("admins: [%q], adminListen: %q", aliceID, process.FreeAddr(s))
}

// asAdmin returns the flags that reach such a server with a directory of credentials.
func (s site) asAdmin(dir string) string {
	return " --admin tls://" + s.field(s.read("server.yaml"), "adminListen") + " --admin-credentials " + dir
}

// crash covers what a killed server leaves: the journal of its consumers, its former names and nodes, and the marker
// that turns log retention on.
func (r recorder) crash() {
	r.configureServer("server", sqlite, r.adminKeys()+formerName)
	r.run("authority init" + c)
	r.Wrapper = []string{"env", "CHANCERY_NODE=former-node"}
	server := r.startServer()
	r.run("admin-cert create /admin/alice --write alice" + c)
	r.displaceAdminRecord()
	server.Kill()
	<-server.Done()
	if info, err := os.Stat(r.Path("consumers.sealed")); err == nil && info.Size() > 0 {
		r.Fatal("the killed server saved its consumers")
	}
	r.handOver("consumers.journal", "server-names", "server-nodes", "audit.jsonl.bounded", "admin.sock",
		"alice/admin-cert.txt", "alice/*.pem", "alice/bundle.pem.pin")
}

func (f fixture) crash() {
	const register = "registration create --machine vm --id /db --selector uid:1 --dns-name "
	f.replace("server.yaml", formerName, "")
	server := f.resume()
	f.eventually("retention stays on", func() (string, error) { return f.report("status -o json" + c) },
		`"retention": "168h`)
	_, err := f.try(register + "former.example.org" + c)
	f.contains("the refusal of the server's former name", fmt.Sprint(err), "reserved")
	f.run(register + "other.example.org" + c)
	if f.since("0.5.0") {
		out, err := f.report("revoke --node former-node --dry-run -o json" + c)
		check(f.T, err)
		f.contains("the revocation of the server's former node", out, "sealing key")
	}
	f.await("rotate start --root" + c)
	f.await("rotate status"+c, "/admin/alice")
	if out := f.run("rotate status" + c); f.since("0.6.0") && strings.Count(out, "/admin/alice") != 1 {
		f.Errorf("the rotation also waits for the recorded certificate:\n%s", out)
	}
	f.stop(server)
}

// displaceAdminRecord makes the old release record so many admin certificates for Alice that her first one is displaced
// from the record, and blocks a rotation.
func (r recorder) displaceAdminRecord() {
	dir := r.TempDir()
	for range 8 {
		r.run("admin-cert create /admin/alice --ttl 30m --write " + dir + c)
	}
}

// nodeUIDs covers the hash of its Node's UID that a server records with a consumer. A server that crashes leaves it only
// in its journal.
func (r recorder) nodeUIDs(crash bool) {
	api := apiserver.Start(r, "")
	r.createNode(api)
	r.configureServer("server", sqlite, r.configureNodeIn(api, "node"))
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.runJob("agent.sock")
	r.await("rotate plan --root"+c, "/sa/web")
	r.stop(agent)
	if crash {
		server.Kill()
		<-server.Done()
		r.handOver("consumers.journal", "admin.sock")
	} else {
		r.stop(server)
		check(r.T, os.Remove(r.Path("consumers.journal")))
		r.handOver("consumers.sealed")
	}
}

func (f fixture) nodeUIDs() {
	// The cluster is new. By the Node's name alone, the absent consumer could still run there, and would hold the
	// rotation for an hour.
	f.createNode(f.api)
	server := f.resume()
	f.await("rotate start --root" + c)
	f.eventually("the rotation leaves its first phase", func() (string, error) {
		out, err := f.try(showRotation + c)
		return fmt.Sprint(strings.Contains(out, `"phase": "distribute"`), out), err
	}, "false{")
	f.stop(server)
}

// createNode creates the Node of the pod whose token configureNodeIn gives the site.
func (s site) createNode(api *apiserver.Server) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node-2"}}
	_, err := api.Client.CoreV1().Nodes().Create(s.Context(), node, metav1.CreateOptions{})
	check(s.T, err)
}

// Each is the least that needs the form for large numbers.
const fleetPods, fleetCertificates = 20_001, statusrecord.MaxRevoked + 1

// fleet covers the forms that only large numbers bring about: consumers.sealed in parts, a status record with a packed
// list of revoked certificates, and the full CRLs beside an agent's cache.
func (r recorder) fleet() {
	tokens := r.podTokens(fleetPods)
	r.configureServer("server", "replica: a, "+postgresStore(r.T), "jwt: {}")
	r.run("authority init" + c)
	server := r.startServer()
	r.await("log search "+r.issueTo(tokens, fleetCertificates, time.Hour)+c, workloadID)
	_, err := r.report("revoke " + workloadID + c)
	check(r.T, err)
	agent := r.startMachine()
	r.awaitFiles("vm/agent.cache.crls", "log/expiries") // see expiries
	r.await(fetchBilling, billingID)
	r.stop(agent, server)
	if !strings.HasPrefix(r.read("consumers.sealed"), "chancery consumers 2\n") {
		r.Fatal("the release did not write consumers.sealed in version 2")
	}
	r.handOver(machineFiles("log/expiries", "consumers.sealed", "vm/agent.cache.crls", "log/tile/*/???*")...)
	r.omit("log", "consumers.*", "vm", "machine.yaml")
}

func (f fixture) fleet() {
	whole := f.release == "0.3.0"
	if whole { // an agent discards its cache unless it can verify the full CRLs
		agent := f.start("agent", "machine", "/healthz")
		f.awaitSVID("machine.sock", "/billing")
		f.stop(agent)
	}

	// The server has a new log, so it knows these certificates only from the release's status record. A plain list
	// could not have that many.
	server := f.resume(listReplicas)
	metrics := f.awaitHTTP("server", "/metrics", fmt.Sprintf("%s%d\n", used("revoked_certificates"), fleetCertificates))
	var consumers int
	_, sample, _ := strings.Cut(metrics, used("consumers"))
	if fmt.Sscan(sample, &consumers); whole && consumers < fleetPods {
		f.Errorf("the server has %d consumers, want at least %d", consumers, fleetPods)
	}
	f.stop(server)
}

// used returns the prefix of the metric sample for a capacity limit's usage.
func used(limit string) string { return fmt.Sprintf("chancery_capacity_used{name=%q} ", limit) }

// podTokens replaces the site's token issuer, and returns a token of workloadID for each of many pods. They are signed
// with ECDSA, because the RSA of parts.Tokens would take a minute.
func (s site) podTokens(pods int) (tokens []string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(s.T, err)
	private := jose.JSONWebKey{Key: key, KeyID: "pods", Algorithm: string(jose.ES256), Use: "sig"}
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{private.Public()}})
	check(s.T, err)
	s.write("jwks.json", string(keys))
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: private}, nil)
	check(s.T, err)
	object := func(name string) map[string]string { return map[string]string{"name": name, "uid": uuid.NewString()} }
	node := object("node-1")
	account := object("web")
	for i := range pods {
		token, err := jwt.Signed(signer).Claims(map[string]any{
			"iss": parts.TokenIssuer, "aud": parts.TokenAudience, "sub": "system:serviceaccount:default:web",
			"iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(),
			"kubernetes.io": map[string]any{
				"namespace": "default", "node": node, "serviceaccount": account, "pod": object(fmt.Sprint("web-", i)),
			},
		}).Serialize()
		check(s.T, err)
		tokens = append(tokens, token)
	}
	return tokens
}
