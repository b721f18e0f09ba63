package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// machineAgent is the agent of a machine, started with one command.
type machineAgent struct {
	*Process
	server                     *Server
	name, dir, socket, metrics string
	token                      string
}

// publicDir returns a directory that other users can enter.
func publicDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "machine-")
	if err == nil {
		t.Cleanup(func() { os.RemoveAll(dir) })
		err = os.Chmod(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func joinMachineAgent(t *testing.T, s *Server, name string) *machineAgent {
	t.Helper()
	a := &machineAgent{server: s, name: name, dir: publicDir(t), metrics: process.FreeAddr(t)}
	a.socket = filepath.Join(a.dir, "agent.sock")
	a.token = strings.TrimSpace(a.admin(t, "join-token", "create", "--name", name))
	a.start(t)
	a.WaitHTTP(t, waitTimeout, "http://"+a.metrics+"/readyz")
	return a
}

// start always runs the same command, as a service manager would.
func (a *machineAgent) start(t *testing.T) {
	t.Helper()
	a.Process = StartChancery(t, a.name, a.dir,
		"agent", "--join", a.token, "--state-dir", "state", "--socket", a.socket, "--metrics", a.metrics)
	a.WaitHTTP(t, waitTimeout, "http://"+a.metrics+"/healthz")
}

func (a *machineAgent) admin(t *testing.T, args ...string) string {
	t.Helper()
	return MustRun(t, append(args, "-c", a.server.Config)...)
}

// register returns the ID of a new registration, once the agent has it.
func (a *machineAgent) register(t *testing.T, path string, selectors ...string) string {
	t.Helper()
	args := []string{"registration", "create", "--machine", a.name, "--id", path, "--hint", path[1:], "-o", "json"}
	for _, s := range selectors {
		args = append(args, "--selector", s)
	}
	var created struct{ ID string }
	if out := a.admin(t, args...); json.Unmarshal([]byte(out), &created) != nil || created.ID == "" {
		t.Fatalf("no ID in %s", out)
	}
	a.awaitPage(t, "/registrations", path+", ")
	return created.ID
}

func (a *machineAgent) awaitPage(t *testing.T, path, text string) {
	t.Helper()
	a.WaitFor(t, waitTimeout, path+" shows "+text, func() error {
		page, err := httpGet(http.DefaultClient, "http://"+a.metrics+path)
		if err == nil && !strings.Contains(string(page), text) {
			err = errors.New(string(page))
		}
		return err
	})
}

// svidStream opens FetchX509SVID from the test's own process.
func (a *machineAgent) svidStream(t *testing.T) grpc.ServerStreamingClient[workload.X509SVIDResponse] {
	t.Helper()
	conn, err := grpc.NewClient("unix://"+a.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(func() { cancel(); conn.Close() })
	ctx = metadata.AppendToOutgoingContext(ctx, "workload.spiffe.io", "true")
	stream, err := workload.NewSpiffeWorkloadAPIClient(conn).FetchX509SVID(ctx, new(workload.X509SVIDRequest))
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

// awaitSVIDs reads a stream until it delivers exactly these SVIDs, each given as PATH=HINT.
func awaitSVIDs(t *testing.T, stream grpc.ServerStreamingClient[workload.X509SVIDResponse], want ...string) {
	t.Helper()
	for got := []string(nil); !slices.Equal(got, want); {
		resp, err := stream.Recv()
		if err != nil {
			t.Fatalf("want %q, last got %q: %v", want, got, err)
		}
		got = nil
		for _, svid := range resp.GetSvids() {
			got = append(got, strings.TrimPrefix(svid.GetSpiffeId(), "spiffe://"+trustDomain)+"="+svid.GetHint())
		}
	}
}

func awaitDenial(t *testing.T, stream grpc.ServerStreamingClient[workload.X509SVIDResponse], reason string) {
	t.Helper()
	for {
		if _, err := stream.Recv(); err != nil {
			wantDenial(t, err, reason)
			return
		}
	}
}

func wantDenial(t *testing.T, err error, reason string) {
	t.Helper()
	if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v, want PermissionDenied with %s", err, reason)
	}
}

// installBinary copies the program under test. A suffix changes its hash, which is returned too.
func installBinary(t *testing.T, dir, name, suffix string) (path, hash string) {
	t.Helper()
	data, err := os.ReadFile(ChanceryBinary(t))
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(dir, name)
	data = append(data, suffix...)
	syscall.ForkLock.RLock() // a child of a parallel test must not inherit the open file
	defer syscall.ForkLock.RUnlock()
	writeFile(t, path, string(data), 0o755)
	return path, fmt.Sprintf("%x", sha256.Sum256(data))
}

// fetchAs runs `svid fetch` as a user, and returns all that it printed.
func fetchAs(t *testing.T, binary string, uid uint32, socket string) string {
	cmd := exec.CommandContext(t.Context(), binary, "svid", "fetch", "--socket", socket)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	out, err := cmd.CombinedOutput()
	return fmt.Sprint(string(out), err)
}

func startMachineServer(t *testing.T, cfg serverYAML) *Server {
	t.Helper()
	s := NewServer(t, cfg)
	s.Start(t)
	s.WaitReady(t)
	return s
}

func TestMachineAgentAttestsUsersAndBinaries(t *testing.T) {
	t.Parallel()
	testenv.NeedPrivileges(t)
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{}), "vm1")
	web, _ := installBinary(t, a.dir, "web", "")
	db, dbHash := installBinary(t, a.dir, "db", "another build")
	a.register(t, "/alice-web", "uid:61001", "path:"+web)
	a.register(t, "/alice-db", "uid:61001", "sha256:"+dbHash)
	bob := a.register(t, "/bob", "uid:61002")
	outcomes := []string{"/alice-web", "/alice-db", "/bob", "/machine/vm1", "not_registered"}
	for _, c := range []struct {
		binary string
		uid    uint32
		want   string
	}{
		{web, 61001, "/alice-web"}, {db, 61001, "/alice-db"}, {web, 61002, "/bob"}, {db, 61002, "/bob"},
		{web, 0, "/machine/vm1"}, {web, 61003, "not_registered"},
	} {
		out := fetchAs(t, c.binary, c.uid, a.socket)
		if slices.ContainsFunc(outcomes, func(o string) bool { return strings.Contains(out, o) != (o == c.want) }) {
			t.Errorf("%s as uid %d: want only %s, got:\n%s", c.binary, c.uid, c.want, out)
		}
	}

	watch := StartProcess(t, ProcessConfig{Name: "bob", Path: web, Args: []string{"svid", "watch", "--socket", a.socket},
		As: &syscall.Credential{Uid: 61002, Gid: 61002}})
	watch.WaitLog(t, waitTimeout, "/bob")
	a.admin(t, "registration", "delete", bob)
	a.awaitPage(t, "/metrics", `{reason="identity_withdrawn"} 1`)
	if out := fetchAs(t, web, 61002, a.socket); !strings.Contains(out, "not_registered") {
		t.Errorf("after its registration was deleted: %s", out)
	}
}

func TestMachineAgentFollowsRegistrationsUntilEviction(t *testing.T) {
	t.Parallel()
	s := startMachineServer(t, serverYAML{JWT: map[string]any{}})
	a := joinMachineAgent(t, s, "vm1")
	offline := joinMachineAgent(t, s, "vm2")
	const own = "/machine/vm1="
	uid := fmt.Sprint("uid:", os.Getuid())
	stream := a.svidStream(t)
	awaitSVIDs(t, stream, own)
	first := a.register(t, "/first", uid)
	awaitSVIDs(t, stream, "/first=first", own)
	a.register(t, "/other", "uid:61001")
	a.register(t, "/second", uid)
	awaitSVIDs(t, stream, "/first=first", "/second=second", own)
	a.admin(t, "registration", "delete", first)
	awaitSVIDs(t, stream, "/second=second", own)

	tokens, err := workloadapi.FetchJWTSVIDs(t.Context(), jwtsvid.Params{Audience: "db"},
		workloadapi.WithAddr("unix://"+a.socket))
	if err != nil || len(tokens) != 2 || tokens[0].ID.Path() != "/second" || tokens[1].ID.Path() != "/machine/vm1" {
		t.Errorf("JWT-SVIDs: %d, %v", len(tokens), err)
	}
	_, err = (&Agent{Socket: a.socket}).filter(t.Context(), "chancery.http.allow")
	wantDenial(t, err, "policies are not served")
	a.WaitLog(t, waitTimeout, "default identity is not in the mesh")

	config := filepath.Join(a.dir, "agent.yaml")
	writeFile(t, config, fmt.Sprintf("{machine: {stateDir: state}, socket: agent.sock, metrics: %q}", a.metrics), 0o600)
	MustRun(t, "doctor", "-c", config)

	restart := func(a *machineAgent) {
		a.Signal(syscall.SIGTERM)
		Eventually(t, waitTimeout, "the agent exits", func() error {
			if exited, _ := a.Exited(); !exited {
				return errors.New("it is running")
			}
			return nil
		})
		a.start(t)
	}
	s.Kill()
	restart(a)
	restart(offline)
	stream = a.svidStream(t)
	awaitSVIDs(t, stream, "/second=second", own)
	awaitSVIDs(t, offline.svidStream(t), "/machine/vm2=")
	offline.Kill()
	s.Start(t)
	s.WaitReady(t)
	a.WaitHTTP(t, waitTimeout, "http://"+a.metrics+"/readyz")

	proxy, err := DialSDS(a.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	closed := make(chan error, 1)
	go func() { closed <- proxy.Watch(ctx, "default", func(*tlsv3.Secret) error { return nil }) }()
	a.awaitPage(t, "/metrics", `acks_total{api="sds_sotw"} 1`)
	a.admin(t, "machine", "evict", "vm1")
	wantDenial(t, <-closed, "machine_evicted")
	awaitDenial(t, stream, "machine_evicted")
	a.admin(t, "machine", "evict", "vm2")
	offline.start(t)
	offline.WaitLog(t, waitTimeout, "MACHINE_NOT_ENROLLED")
	for _, a := range []*machineAgent{a, offline} {
		a.WaitLog(t, waitTimeout, "withdrew all identities")
		awaitDenial(t, a.svidStream(t), "machine_evicted")
	}
	if out, _, err := Run(t, "", "doctor", "-c", config); err == nil || !strings.Contains(out, "vm1 was evicted") {
		t.Errorf("doctor after the eviction: %v\n%s", err, out)
	}

	s.Kill()
	a.Kill()
	a.start(t)
	if _, err := a.svidStream(t).Recv(); err == nil {
		t.Error("the cache still has an identity")
	} else if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "registrations_unavailable") {
		t.Errorf("got %v, want Unavailable with registrations_unavailable", err)
	}

	// A new enrollment under the same name gets the machine's registrations back.
	a.Kill()
	s.Start(t)
	s.WaitReady(t)
	token := strings.TrimSpace(a.admin(t, "join-token", "create", "--name", "vm1"))
	MustRun(t, "join", token, "--force", "--state-dir", filepath.Join(a.dir, "state"))
	a.start(t)
	awaitSVIDs(t, a.svidStream(t), "/second=second", own)
}

// TestMachineAgentMTLSWithPod runs a real Envoy on each side, and loses no request in a root rotation and a migration.
func TestMachineAgentMTLSWithPod(t *testing.T) {
	t.Parallel()
	envoy := Tool(t, "envoy")
	k := SharedKube(t)
	pod := k.RunPod(t, k.Namespace(t, "machine"), "api", "api-1", "node-a")
	s := startMachineServer(t, serverYAML{
		Clusters: []clusterYAML{k.Cluster(k.ServerKubeconfig(t))},
		Profile:  map[string]string{"defaultTTL": "15s", "maxTTL": "15s"},
	})
	podAgent := StartAgent(t, s, AgentConfig{Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience)})
	a := joinMachineAgent(t, s, "vm1")
	a.register(t, "/billing", "path:"+envoy)

	const next = "mesh.example"
	inbound := StartServerEnvoy(t, EnvoyConfig{Name: "pod", SDSSocket: podAgent.Socket, Upstream: StartEcho(t),
		PeerURI: "spiffe://" + trustDomain + "/billing", OtherURIs: []string{"spiffe://" + next + "/billing"}})
	inbound.WaitReady(t)
	outbound := StartClientEnvoy(t, EnvoyConfig{Name: "billing", SDSSocket: a.socket, Upstream: inbound.Listen,
		PeerURI: pod.SPIFFEID(trustDomain), OtherURIs: []string{pod.SPIFFEID(next)}})
	outbound.WaitReady(t)
	load := StartLoad(t, LoadConfig{Addr: outbound.Listen, Rate: 20})
	await := func(text string, command ...string) {
		t.Helper()
		Eventually(t, waitTimeout, fmt.Sprint(command, " shows ", text), func() error {
			if out := a.admin(t, command...); !strings.Contains(out, text) {
				wait(t.Context(), 500*time.Millisecond) // each poll starts a process
				return errors.New(out)
			}
			return nil
		})
	}
	finish := func(command ...string) {
		t.Helper()
		p := StartChancery(t, "status", s.Dir, append(command, "status", "-w", "-c", s.Config)...)
		Eventually(t, 2*waitTimeout, fmt.Sprint(command, " finishes"), func() error {
			if exited, err := p.Exited(); !exited || err != nil {
				return fmt.Errorf("exited %v: %v", exited, err)
			}
			return nil
		})
	}

	// A proxy that has an SVID and never asks for the roots holds up the rotation.
	if _, err := FetchSDS(t.Context(), a.socket, "default"); err != nil {
		t.Fatal(err)
	}
	before := a.admin(t, "authority", "show", "-o", "pem")
	a.admin(t, "rotate", "start", "--root", "--now")
	await(fmt.Sprint("pid ", os.Getpid()), "rotate", "status")
	await("/machine/vm1", "rotate", "status")
	finish("rotate")
	if strings.Contains(a.admin(t, "authority", "show", "-o", "pem"), before) {
		t.Error("the old root is still trusted")
	}
	noneLost(t, load, "in the root rotation")

	a.admin(t, "trust", "migrate", "start", "--to", next)
	finish("trust", "migrate")
	a.Kill() // its enrollment and its cached registrations name the old trust domain
	a.start(t)
	a.register(t, "/late", "uid:61001")
	a.awaitPage(t, "/registrations", "spiffe://"+next+"/late, not needed")
	if p, err := Request(outbound.Listen, true); err != nil || !strings.Contains(p.XFCC, next+"/billing") {
		t.Errorf("after the migration the pod saw %q, %v", p.XFCC, err)
	}
	waitRotations(t, load, 1, 0)
	t.Log(load.Stop())
	noneLost(t, load, "in the migration")
}
