package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

const (
	timeout = process.Timeout

	c          = " -c server.yaml"
	showRoots  = "authority show -o pem"
	fetch      = "svid fetch -o json --socket agent.sock"
	workloadID = "spiffe://" + parts.TrustDomain + "/ns/default/sa/web"
	sqlite     = "sqlite: state.db"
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

// site is a directory with servers and agents, as one version of the binary uses it. Its copies share the directory.
type site struct {
	*testing.T
	installation.Installation
	listen  string            // of the server
	metrics map[string]string // the HTTP address of each process, by the name of its config file
	inputs  map[string]bool   // the files that the test wrote
}

// emptySite returns a site without files and without a binary.
func emptySite(t *testing.T) site {
	dir := installation.TempDir(t, "compat") // a recorded site is restored to its path only with this prefix
	return site{
		T: t, Installation: installation.Installation{Dir: dir}, listen: process.FreeAddr(t),
		metrics: map[string]string{}, inputs: map[string]bool{},
	}
}

// releasedSite returns a directory as the previous release uses it. It has the token of workloadID.
func releasedSite(t *testing.T) site {
	binary := released(t, "chancery")
	s := emptySite(t)
	s.Binary = binary
	s.inputs["jwks.json"] = true
	tokens, err := parts.NewTokens(s.Path("jwks.json"))
	check(t, err)
	workload, err := tokens.Pod("default", "web", "web-1", "node-1")
	check(t, err)
	s.write("token", workload.Token)
	return s
}

// upgraded returns the same directory as this tree uses it.
func (s site) upgraded() site {
	s.Binary = currentBinary(s.T)
	return s
}

// newSite returns one directory as the previous release and as this tree use it.
func newSite(t *testing.T) (old, now site) {
	old = releasedSite(t)
	return old, old.upgraded()
}

func (s site) write(name, text string) {
	s.Helper()
	s.inputs[name] = true
	s.Write(s.T, name, text)
}

func (s site) read(name string) string {
	s.Helper()
	return s.Read(s.T, name)
}

func (s site) has(name string) bool {
	_, err := os.Lstat(s.Path(name))
	return err == nil
}

// glob returns the paths that match a pattern.
func (s site) glob(pattern string) []string {
	s.Helper()
	paths, err := filepath.Glob(s.Path(pattern))
	check(s.T, err)
	return paths
}

func (s site) replace(name, from, to string) {
	s.Helper()
	text := s.read(name)
	s.contains(name, text, from)
	s.write(name, strings.Replace(text, from, to, 1))
}

// configure writes NAME.yaml with these keys and a metrics address.
func (s site) configure(name, keys string) {
	s.Helper()
	if s.metrics[name] == "" {
		s.metrics[name] = process.FreeAddr(s)
	}
	s.write(name+".yaml", fmt.Sprintf("{metrics: %q, %s}", s.metrics[name], keys))
}

// configureServer writes the config of a server that accepts the site's token, unless more has clusters.
func (s site) configureServer(name, store, more string) {
	s.Helper()
	if !strings.Contains(more, "clusters:") {
		more = fmt.Sprintf("clusters: [{name: k, issuer: %q, audiences: [%s], jwksFile: %s}], %s",
			parts.TokenIssuer, parts.TokenAudience, s.Path("jwks.json"), more)
	}
	s.configure(name, fmt.Sprintf(`trustDomain: %s, listen: %q, auditLog: audit.jsonl, issuanceLog: log,
  state: {%s, sealingKey: %s}, %s`, parts.TrustDomain, s.listen, store, s.Path("state.key"), more))
}

// configureSidecar writes the config of an agent for workloadID, with the socket NAME.sock.
func (s site) configureSidecar(name, more string) {
	s.Helper()
	s.configure(name, fmt.Sprintf(`server: %q, serverRoots: roots.pem, tokenFile: token, socket: %s.sock,
  identity: %q, %s`, s.listen, name, workloadID, more))
}

// configureNode writes the config of a node agent, and returns the keys that its server needs. The node has one
// other pod, of the service account db. The site's token is replaced by one from the same cluster.
func (s site) configureNode(name string) (serverKeys string) {
	return s.configureNodeIn(apiserver.Start(s, ""), name)
}

// createNodePods creates the pods agent and db, and writes the agent's token.
func (s site) createNodePods(api *apiserver.Server) {
	agent, err := api.CreatePod(s.Context(), apiserver.NewPod("agent", "agent", "node-1"))
	check(s.T, err)
	_, err = api.CreatePod(s.Context(), apiserver.NewPod("db", "db", "node-1"))
	check(s.T, err)
	token, err := api.PodToken(s.Context(), agent)
	check(s.T, err)
	s.write("node.token", token)
}

func (s site) configureNodeIn(api *apiserver.Server, name string) (serverKeys string) {
	s.createNodePods(api)
	web, err := api.CreatePod(s.Context(), apiserver.NewPod("web", "web", "node-2"))
	check(s.T, err)
	token, err := api.PodToken(s.Context(), web)
	check(s.T, err)
	s.write("token", token)
	check(s.T, os.MkdirAll(s.Path("run"), 0o700))
	s.configure(name, fmt.Sprintf(`server: %q, serverRoots: roots.pem, trustDomain: %s, tokenFile: node.token,
  socket: run/agent.sock, node: {stateDir: node}, cache: {keyFile: cache.key}`, s.listen, parts.TrustDomain))
	return fmt.Sprintf(`clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q,
  nodeAgents: [default/agent]}]`, api.Issuer, api.AdminKubeconfig)
}

// nodeSVID is the prefix of the node agent's metric sample for the SVID of the pod db.
const nodeSVID = `chancery_agent_svid_expiry_seconds{certificate="spiffe://` + parts.TrustDomain + `/ns/default/sa/db"}`

func postgresStore(t *testing.T) string {
	db := pgtest.Shared(t)
	return fmt.Sprintf("postgres: {url: %q}", db.URL(db.Database(t), pgtest.Admin))
}

func kubernetesStore(t *testing.T) string { return storeIn(apiserver.Start(t, ""), "kube-system") }

func storeIn(api *apiserver.Server, namespace string) string {
	return fmt.Sprintf("kubernetes: {namespace: %s, kubeconfig: %q}", namespace, api.AdminKubeconfig)
}

// command returns a command that runs in the site's directory.
func (s site) command(args string) process.Command {
	cmd := s.Command(s.T, strings.Fields(args)...)
	cmd.Dir = s.Dir
	return cmd
}

// try runs a command and returns its standard output. It may end in <FILE, for standard input.
func (s site) try(args string) (string, error) {
	args, input, redirected := strings.Cut(args, "<")
	cmd := s.command(args)
	if redirected {
		cmd = cmd.WithInput(s.read(input))
	}
	stdout, stderr, err := cmd.Run()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", s.Binary, args, err, stdout, stderr)
	}
	return stdout, err
}

// report is try for a command that exits with 2 if it has findings.
func (s site) report(args string) (string, error) {
	out, err := s.try(args)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 2 {
		err = nil
	}
	return out, err
}

func (s site) run(args string) string {
	s.Helper()
	out, err := s.try(args)
	check(s.T, err)
	return out
}

// combined runs a command, and returns its standard output and standard error.
func (s site) combined(args string) string {
	s.Helper()
	s.Wrapper = []string{"sh", "-c", `exec "$@" 2>&1`, "sh"}
	return s.run(args)
}

// eventually repeats get until it succeeds and its result has all the texts. Each attempt may start a process, so it
// pauses longer than process.Eventually does.
func (s site) eventually(what string, get func() (string, error), texts ...string) (out string) {
	s.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	first := true
	process.Eventually(s, timeout, what, func() (err error) {
		if !first {
			<-tick.C
		}
		first = false
		if out, err = get(); err != nil {
			return err
		}
		return missing(out, texts...)
	})
	return out
}

// await repeats a command until it succeeds and prints the texts.
func (s site) await(args string, texts ...string) string {
	s.Helper()
	return s.eventually(args, func() (string, error) { return s.try(args) }, texts...)
}

// awaitFile waits until a file exists and has the texts.
func (s site) awaitFile(name string, texts ...string) {
	s.Helper()
	s.eventually(name, func() (string, error) {
		data, err := os.ReadFile(s.Path(name))
		return string(data), err
	}, texts...)
}

// awaitHTTP waits until a process serves the texts on a path of its metrics address.
func (s site) awaitHTTP(name, path string, texts ...string) string {
	s.Helper()
	return s.eventually(name+" serves "+path, func() (string, error) {
		body, err := process.HTTPGet(http.DefaultClient, "http://"+s.metrics[name]+path)
		return string(body), err
	}, texts...)
}

func missing(text string, wanted ...string) error {
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			return fmt.Errorf("no %q in:\n%s", want, text)
		}
	}
	return nil
}

func (s site) contains(what, text string, wanted ...string) {
	s.Helper()
	if err := missing(text, wanted...); err != nil {
		s.Fatalf("%s: %v", what, err)
	}
}

func (s site) equal(what, got, want string) {
	s.Helper()
	if got != want {
		s.Errorf("%s: got\n%s\nwant\n%s", what, got, want)
	}
}

// field returns the first string with this key in a JSON text or a config.
func (s site) field(text, key string) string {
	s.Helper()
	m := regexp.MustCompile(`\b` + key + `"?: ?"([^"]+)"`).FindStringSubmatch(text)
	if m == nil {
		s.Fatalf("no %s in %s", key, text)
	}
	return m[1]
}

func (s site) launch(name, args string) *process.Process {
	return s.command(args).Start(filepath.Base(name))
}

// start runs a server or an agent with NAME.yaml until the probe, /readyz or /healthz, succeeds.
func (s site) start(role, name, probe string) *process.Process {
	s.Helper()
	p := s.launch(name, role+" -c "+name+".yaml")
	p.WaitHTTP(s, timeout, "http://"+s.metrics[name]+probe)
	return p
}

func (s site) startServer() *process.Process {
	s.Helper()
	return s.start("server", "server", "/readyz")
}

// stop ends processes, which must exit cleanly and must not have rejected a stored file.
func (s site) stop(all ...*process.Process) {
	s.Helper()
	for _, p := range all {
		s.stopDespite(p)
	}
}

// stopDespite is stop for a process that may reject some inputs, which the test has made invalid.
func (s site) stopDespite(p *process.Process, inputs ...string) {
	s.Helper()
	check(s.T, p.Stop(s, timeout))
	for _, line := range loadFailure.FindAllString(p.Log(), -1) {
		isAbout := func(name string) bool { return strings.Contains(line, " file="+s.Path(name)+" ") }
		if !slices.ContainsFunc(inputs, isAbout) {
			s.Errorf("a stored file was not loaded: %s", line)
		}
	}
}

// loadFailure matches the log line of a process that goes on without one of its files.
var loadFailure = regexp.MustCompile(
	`(?m)^.*((WARN|ERROR).* file=.* reason=|ignoring the (cached|SVID cache|stored CRLs)).*$`)
