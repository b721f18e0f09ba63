package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	check(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

// site is a server and an agent in one directory, run by one version of the binary.
type site struct {
	*testing.T
	dir, binary string
}

func (s site) try(args string) (string, error) {
	cmd := exec.Command(s.binary, strings.Fields(args)...)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", args, err, out)
	}
	return string(out), err
}

func (s site) run(args string) string {
	s.Helper()
	out, err := s.try(args)
	check(s.T, err)
	return out
}

// await repeats a command until it succeeds and prints the text.
func (s site) await(args, text string) {
	s.Helper()
	process.Eventually(s, time.Minute, args+" prints "+text, func() error {
		out, err := s.try(args)
		if err == nil && !strings.Contains(out, text) {
			return errors.New(out)
		}
		return err
	})
}

func (s site) start(role, url string) *process.Process {
	p := process.Start(s, process.Config{Name: role, Path: s.binary, Dir: s.dir, Args: []string{role, "-c", role + ".yaml"}})
	p.WaitHTTP(s, time.Minute, "http://"+url)
	return p
}

func (s site) read(name string) string {
	s.Helper()
	data, err := os.ReadFile(filepath.Join(s.dir, name))
	check(s.T, err)
	return string(data)
}

// field returns the first string with this key in a JSON text.
func (s site) field(text, key string) string {
	s.Helper()
	m := regexp.MustCompile(`"` + key + `": ?"([^"]+)"`).FindStringSubmatch(text)
	if m == nil {
		s.Fatalf("no %s in %s", key, text)
	}
	return m[1]
}

func TestStored(t *testing.T) {
	released := filepath.Join(process.Tool(t, "released"), "chancery")
	current, err := parts.Binary(t.Context(), t.TempDir())
	check(t, err)
	sqlite := func(*testing.T) string { return "sqlite: state.db" }
	const format3, format4 = "rotate start --root", "trust migrate start --to next.test"
	for name, c := range map[string]struct {
		store    func(*testing.T) string
		rotation string
	}{
		"sqlite3": {sqlite, format3},
		"sqlite4": {sqlite, format4},
		"postgres": {func(t *testing.T) string {
			db := pgtest.New(t)
			return fmt.Sprintf("replica: a, postgres: {url: %q}", db.URL(db.Database(t), pgtest.Admin))
		}, format4},
		"kubernetes": {func(t *testing.T) string {
			return fmt.Sprintf("replica: a, kubernetes: {namespace: kube-system, kubeconfig: %q}", apiserver.Start(t, "").AdminKubeconfig)
		}, format3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			upgrade(t, site{t, dir, released}, site{t, dir, current}, c.store(t), c.rotation)
		})
	}
}

// upgrade has the released binary write everything it stores, and the current one continue from there.
func upgrade(t *testing.T, old, now site, store, rotation string) {
	const (
		c      = " -c server.yaml"
		roots  = "authority show -o pem"
		barred = "spiffe://" + parts.TrustDomain + "/ns/a/sa/barred"
		fetch  = "svid fetch -o json --socket agent.sock"
	)
	tokens, err := parts.NewTokens(old.dir + "/jwks.json")
	check(t, err)
	workload, err := tokens.Workload(0, 1)
	check(t, err)
	listen, serverHTTP, agentHTTP := process.FreeAddr(t), process.FreeAddr(t), process.FreeAddr(t)
	config := func(store string) string {
		return fmt.Sprintf(`{trustDomain: %s, listen: %q, metrics: %q, auditLog: audit.jsonl, issuanceLog: log,
  state: {%s, sealingKey: %[5]s/state.key}, policy: {files: [%[5]s/policy.yaml]}, rotation: {readers: 1h},
  naming: {rules: [{service: a/web, identities: []}]},
  clusters: [{name: k, issuer: %q, audiences: [%s], jwksFile: %[5]s/jwks.json}]}`,
			parts.TrustDomain, listen, serverHTTP, store, old.dir, parts.TokenIssuer, parts.TokenAudience)
	}
	write(t, old.dir+"/server.yaml", config(store))
	write(t, old.dir+"/r/server.yaml", config("sqlite: state.db"))
	write(t, old.dir+"/token", workload.Token)
	write(t, old.dir+"/policy.yaml", "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: closed, namespace: bench-0}\nspec: {}")
	write(t, old.dir+"/agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: roots.pem, tokenFile: token, socket: agent.sock,
  identity: %q, metrics: %q, labels: {}}`, listen, workload.ID, agentHTTP))

	old.run("authority init" + c)
	server, agent := old.start("server", serverHTTP+"/readyz"), old.start("agent", agentHTTP+"/readyz")
	serial := old.field(old.run(fetch), "serial")
	requestService(t, old.dir)
	old.await("log search "+serial+c, workload.ID)
	old.run("revoke " + serial + c)
	old.run("revoke " + barred + c)
	old.await(rotation+c, "")
	old.await("rotate status -o json"+c, `"distribute"`)
	wantRotation, wantRoots := old.field(old.run("rotate status -o json"+c), "id"), old.run(roots+c)
	old.run("state export -o export" + c)
	check(t, agent.Stop(t, time.Minute))
	check(t, server.Stop(t, time.Minute))
	write(t, old.dir+"/checkpoint", old.read("log/checkpoint"))
	wantAgent := old.field(old.read("agent.sock.consumers"), "agent")
	old.read("agent.sock.bundle.federation")

	// The agent starts without a server and without serverRoots, so it depends on its own files.
	write(t, old.dir+"/agent.yaml", strings.Replace(old.read("agent.yaml"), "roots.pem", "missing.pem", 1))
	agent = now.start("agent", agentHTTP+"/healthz")
	policies, err := process.HTTPGet(http.DefaultClient, "http://"+agentHTTP+"/policies")
	if !strings.Contains(string(policies), "closed") || strings.Contains(agent.Log(), "ERROR") {
		t.Errorf("the agent did not load its files: %v\n%s", err, policies)
	}
	server = now.start("server", serverHTTP+"/readyz")
	now.await(fetch, strings.TrimLeft(serial, "0")) // on a CRL
	if got := now.field(now.read("agent.sock.consumers"), "agent"); got != wantAgent {
		t.Errorf("the consumer table's ID changed from %s to %s", wantAgent, got)
	}
	now.await(roots+c, wantRoots)
	now.await("revoke list"+c, barred)
	now.await("rotate status -o json"+c, wantRotation)
	now.run("log prove " + serial + c)
	check(t, server.Stop(t, time.Minute))
	now.run("log verify log --checkpoint checkpoint --key log/log.pub")
	now.run("state import export -c r/server.yaml --as test --confirm " + parts.TrustDomain)
	now.await(roots+" -c r/server.yaml", wantRoots)
}

// requestService makes the agent write its secure naming file.
func requestService(t *testing.T, dir string) {
	conn, err := grpc.NewClient("unix:"+dir+"/agent.sock", grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(t, err)
	defer conn.Close()
	process.Eventually(t, time.Minute, "the agent knows the service", func() error {
		request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{"service:a/web"}}
		_, fetchErr := secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(t.Context(), request)
		_, statErr := os.Stat(dir + "/agent.sock.bundle.naming")
		return errors.Join(fetchErr, statErr)
	})
}
