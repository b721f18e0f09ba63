package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
)

const moveWait = 5 * time.Minute

// move is a SPIRE server and a Chancery server of one trust domain, with the commands of docs/move-in/spire.md.
type move struct {
	t      *testing.T
	spire  *spire
	server *Server
}

func newMove(t *testing.T, cfg serverYAML) *move {
	m := &move{t: t, spire: startSPIRE(t, nil, "")}
	cfg.JWT = map[string]any{}
	cfg.IssuanceLog = "log"
	m.server = writeServer(t, cfg)
	m.server.yaml.TrustDomain = spireDomain
	m.server.writeConfig(t)
	m.chancery("authority", "init")
	m.server.Start(t)
	m.server.WaitReady(t)
	m.await("a JWT key signs", func() error { return contains(m.chancery("jwt", "keys"), "active") })
	return m
}

func (m *move) chancery(args ...string) string {
	m.t.Helper()
	return MustRun(m.t, append(args, "-c", m.server.Config)...)
}

// fails runs a command that must fail with some text in its output.
func (m *move) fails(want string, args ...string) {
	m.t.Helper()
	stdout, stderr, err := Run(m.t, "", append(args, "-c", m.server.Config)...)
	if err == nil || !strings.Contains(stdout+stderr, want) {
		m.t.Fatalf("%q: %v, want a failure with %q:\n%s%s", args, err, want, stdout, stderr)
	}
}

func (m *move) await(what string, cond func() error) {
	m.t.Helper()
	Eventually(m.t, moveWait, what, cond)
}

func contains(text, want string) error {
	if !strings.Contains(text, want) {
		return fmt.Errorf("no %q in:\n%s", want, text)
	}
	return nil
}

func (m *move) saveBundle() string {
	file := filepath.Join(m.t.TempDir(), "spire.json")
	writeFile(m.t, file, m.spire.run("bundle", "show", "-format", "spiffe"), 0o600)
	return file
}

func (m *move) follow() {
	m.chancery("spire", "follow", m.saveBundle(), "--url", "https://"+m.spire.endpoint)
}

func (m *move) share() { m.chancery("spire", "share", "--spire-socket", m.spire.socket()) }

// prepareSPIRE prepares SPIRE's next X.509 or JWT authority, and returns its ID.
func (m *move) prepareSPIRE(kind string) string {
	out := m.spire.run("localauthority", kind, "prepare", "-output", "json")
	return regexp.MustCompile(`"authority_id":\s*"([^"]+)"`).FindStringSubmatch(out)[1]
}

// startSPIREAgent starts an agent whose processes of this user get the identities, and returns its ID and socket.
func (m *move) startSPIREAgent(paths ...string) (p *Process, id, socket string) {
	t := m.t
	dir := SocketDir(m.t)
	token := strings.Fields(m.spire.run("token", "generate"))[1]
	id = "spiffe://" + spireDomain + "/spire/agent/join_token/" + token
	socket = filepath.Join(dir, "agent.sock")
	for _, path := range paths {
		m.spire.run("entry", "create", "-parentID", id, "-spiffeID", "spiffe://"+spireDomain+path,
			"-selector", fmt.Sprint("unix:uid:", os.Getuid()), "-jwtSVIDTTL", "60")
	}
	config, err := os.ReadFile(filepath.Join(m.spire.dir, "server.conf"))
	if err != nil {
		t.Fatal(err)
	}
	port := regexp.MustCompile(`bind_port = "(\d+)"`).FindSubmatch(config)[1]
	writeFile(t, filepath.Join(dir, "roots.pem"), m.spire.run("bundle", "show"), 0o600)
	writeFile(t, filepath.Join(dir, "agent.conf"), fmt.Sprintf(`
agent {
  data_dir = %q
  server_address = "127.0.0.1"
  server_port = "%s"
  socket_path = %q
  trust_bundle_path = "roots.pem"
  trust_domain = %q
}
plugins {
  KeyManager "memory" { plugin_data {} }
  NodeAttestor "join_token" { plugin_data {} }
  WorkloadAttestor "unix" { plugin_data {} }
}
`, dir, port, socket, spireDomain), 0o600)
	return StartProcess(t, ProcessConfig{
		Name: "spire-agent", Path: Tool(t, "spire-agent"), Dir: dir,
		Args: []string{"run", "-config", "agent.conf", "-joinToken", token},
	}), id, socket
}

// instance is a running workload: it serves HTTPS with mutual TLS and requires a JWT-SVID, and calls others so.
type instance struct {
	id     spiffeid.ID
	api    *workloadapi.Client
	x509   *workloadapi.X509Source
	jwt    *workloadapi.JWTSource
	server *httptest.Server
	stop   func()
}

func (m *move) startInstance(path, socket string) *instance {
	t := m.t
	w := &instance{id: spiffeid.RequireFromString("spiffe://" + spireDomain + path)}
	var err error
	w.api, err = workloadapi.New(t.Context(), workloadapi.WithAddr("unix://"+socket))
	if err != nil {
		t.Fatal(err)
	}
	own := func(all []*x509svid.SVID) *x509svid.SVID {
		for _, svid := range all {
			if svid.ID == w.id {
				return svid
			}
		}
		return nil
	}
	m.await(path+" has an SVID", func() error {
		all, err := w.api.FetchX509SVIDs(t.Context())
		if err == nil && own(all) == nil {
			err = errors.New("it has only others")
		}
		return err
	})
	client := workloadapi.WithClient(w.api)
	w.x509, err = workloadapi.NewX509Source(t.Context(), client, workloadapi.WithDefaultX509SVIDPicker(own))
	if err != nil {
		t.Fatal(err)
	}
	w.jwt, err = workloadapi.NewJWTSource(t.Context(), client)
	if err != nil {
		t.Fatal(err)
	}
	w.server = httptest.NewUnstartedServer(w)
	w.server.Listener = tls.NewListener(w.server.Listener,
		tlsconfig.MTLSServerConfig(w.x509, w.x509, tlsconfig.AuthorizeMemberOf(w.id.TrustDomain())))
	w.server.Start()
	w.stop = sync.OnceFunc(func() { w.server.Close(); w.x509.Close(); w.jwt.Close(); w.api.Close() })
	t.Cleanup(w.stop)
	return w
}

// ServeHTTP validates the token both ways: with the keys from the agent, and by the agent.
func (w *instance) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	token := r.Header.Get("Authorization")
	_, local := jwtsvid.ParseAndValidate(token, w.jwt, []string{w.id.String()})
	_, remote := w.api.ValidateJWTSVID(r.Context(), token, w.id.String())
	if err := errors.Join(local, remote); err != nil {
		http.Error(out, err.Error(), http.StatusUnauthorized)
	}
}

// call makes a new connection.
func (w *instance) call(ctx context.Context, to *instance) error {
	token, err := w.jwt.FetchJWTSVID(ctx, jwtsvid.Params{Audience: to.id.String(), Subject: w.id})
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+to.server.Listener.Addr().String(), nil)
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", token.Marshal())
	response, err := (&http.Transport{
		TLSClientConfig:   tlsconfig.MTLSClientConfig(w.x509, w.x509, tlsconfig.AuthorizeID(to.id)),
		DisableKeepAlives: true,
	}).RoundTrip(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
		return errors.New(string(body))
	}
	return nil
}

// issuer returns the key identifier of the CA that signed the instance's certificate, in hex.
func (w *instance) issuer() string {
	svid, _ := w.x509.GetX509SVID()
	return fmt.Sprintf("%x", svid.Certificates[0].AuthorityKeyId)
}

// has reports whether the instance trusts a root or a JWT key.
func (w *instance) has(id string) bool {
	roots, _ := w.x509.GetX509BundleForTrustDomain(w.id.TrustDomain())
	for _, root := range roots.X509Authorities() {
		if fmt.Sprintf("%x", root.SubjectKeyId) == id {
			return true
		}
	}
	keys, err := w.jwt.GetJWTBundleForTrustDomain(w.id.TrustDomain())
	return err == nil && keys.HasJWTAuthority(id)
}

// traffic makes every workload call every other, all the time. Any failure fails the test.
type traffic struct {
	*move
	mu        sync.Mutex // held for a round, and to replace an instance
	instances []*instance
	calls     atomic.Int64
}

func (tr *traffic) run(ctx context.Context) {
	for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
		tr.mu.Lock()
		for _, from := range tr.instances {
			for _, to := range tr.instances {
				if from == to {
					continue
				}
				if err := from.call(context.WithoutCancel(ctx), to); err != nil {
					tr.t.Errorf("%s calling %s: %v", from.id, to.id, err)
				}
				tr.calls.Add(1)
			}
		}
		tr.mu.Unlock()
	}
}

// step waits for some rounds after a change.
func (tr *traffic) step(name string) {
	tr.t.Log(name)
	want := tr.calls.Load() + 30
	tr.await("calls are made", func() error {
		if tr.calls.Load() < want {
			return errors.New("too few")
		}
		return nil
	})
	if tr.t.Failed() {
		tr.t.FailNow()
	}
}

// restart gives a workload another socket, as a rolling update would.
func (tr *traffic) restart(i int, socket string) {
	next := tr.startInstance(tr.instances[i].id.Path(), socket)
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.instances[i].stop()
	tr.instances[i] = next
}

// allHave waits until all workloads trust the roots or keys, or none of them.
func (tr *traffic) allHave(want bool, ids ...string) {
	tr.await(fmt.Sprintf("trust in %q is %t", ids, want), func() error {
		for _, w := range tr.instances {
			for _, id := range ids {
				if w.has(id) != want {
					return fmt.Errorf("not for %s and %s", w.id, id)
				}
			}
		}
		return nil
	})
}

// ours returns the IDs of Chancery's roots and JWT keys.
func (m *move) ours() []string {
	shown := regexp.MustCompile(`bundle key \w+`).ReplaceAllString(m.chancery("trust", "show", spireDomain), "")
	return regexp.MustCompile(`\b(?:[0-9a-f]{40}|[0-9a-f]{32})\b`).FindAllString(shown, -1)
}

// TestMoveFromSPIRE follows docs/move-in/spire.md with a real spire-server and spire-agent. Three workloads move
// one at a time, and one moves back, while both CAs rotate their roots and JWT keys. No call may fail.
func TestMoveFromSPIRE(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	Tool(t, "spire-agent")
	m := newMove(t, serverYAML{})
	paths := []string{"/web", "/api", "/db"}
	spireAgent, agentID, spireSocket := m.startSPIREAgent(paths...)
	tr := &traffic{move: m}
	for _, path := range paths {
		tr.instances = append(tr.instances, m.startInstance(path, spireSocket))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { tr.run(ctx) })
	defer func() { cancel(); running.Wait() }()
	tr.step("all workloads are SPIRE's")

	m.follow()
	m.share()
	m.chancery("spire", "status")
	tr.allHave(true, m.ours()...)
	entries := filepath.Join(t.TempDir(), "entries.json")
	writeFile(t, entries, m.spire.run("entry", "show", "-output", "json"), 0o600)
	applied := m.chancery("registration", "apply", "-f", entries, "--parent", agentID+"=machine:vm")
	check(t, contains(applied, "3 created"))
	agent := joinMachineAgent(t, m.server, "vm")
	tr.restart(0, agent.socket)
	tr.step("one has moved")

	oldRoot := m.spire.authority("active")
	root := m.prepareSPIRE("x509")
	key := m.prepareSPIRE("jwt")
	tr.allHave(true, root, key) // by the server's own polling
	m.spire.run("localauthority", "x509", "activate", "-authorityID", root)
	m.spire.run("localauthority", "jwt", "activate", "-authorityID", key)
	tr.restart(1, agent.socket)
	m.spire.run("localauthority", "x509", "taint", "-authorityID", oldRoot)
	m.await("SPIRE's workload is under its new root", func() error { return contains(tr.instances[2].issuer(), root) })
	tr.step("two have moved, and SPIRE signs under a new root")

	before := m.ours()
	m.chancery("rotate", "start", "--root", "--now")
	m.await("the rotation waits for SPIRE", func() error {
		return contains(m.chancery("rotate", "status"), "run `chancery spire share --spire-socket PATH`")
	})
	watch := StartChancery(t, "share", m.server.Dir, "spire", "share", "--watch", "--spire-socket", m.spire.socket(),
		"-c", m.server.Config)
	m.chancery("jwt", "rotate", "--wait")
	m.await("the rotation finishes", func() error {
		return contains(m.chancery("rotate", "status"), "No rotation is in progress")
	})
	m.spire.run("localauthority", "x509", "revoke", "-authorityID", oldRoot)
	tr.allHave(false, oldRoot)
	if tr.instances[0].has(before[0]) || !tr.instances[2].has(before[0]) {
		t.Error("Chancery's former root must stay in SPIRE's bundle, and not return from there")
	}
	tr.step("both CAs have replaced their roots")

	tr.restart(1, spireSocket)
	tr.step("one has moved back")
	m.fails("identity  spiffe://"+spireDomain+"/db", "spire", "drop", "--spire-socket", m.spire.socket())
	tr.restart(1, agent.socket)
	tr.restart(2, agent.socket)
	tr.step("all have moved")

	spireAgent.Kill()
	m.spire.run("agent", "evict", "-spiffeID", agentID)
	m.chancery("spire", "drop", "--spire-socket", m.spire.socket())
	tr.allHave(false, root, key)
	m.await("the watch stops", func() error { return contains(watch.Log(), "was dropped") })
	tr.step("SPIRE's bundle is dropped")
	t.Logf("%d calls", tr.calls.Load())
}

// register gives the identities to this user's processes on the machine vm.
func (m *move) register(paths ...string) {
	for _, path := range paths {
		m.chancery("registration", "create", "--machine", "vm", "--id", path,
			"--selector", fmt.Sprint("uid:", os.Getuid()))
	}
}
