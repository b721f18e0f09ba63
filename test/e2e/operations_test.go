package e2e

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	http2 "golang.org/x/net/http2"

	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/test/process"
)

// devAdmin runs admin commands against `chancery dev` with default lifetimes.
type devAdmin struct {
	t   *testing.T
	dir string
}

func (a devAdmin) args(command string) []string {
	if strings.HasPrefix(command, "svid") {
		return append(strings.Fields(command), "--socket", a.dir+"/agent.sock")
	}
	return append(strings.Fields(command), "-c", a.dir+"/server.yaml")
}

func (a devAdmin) run(command string) string {
	a.t.Helper()
	return MustRun(a.t, a.args(command)...)
}

// await repeats a command until its output matches a pattern.
func (a devAdmin) await(command, pattern string) {
	a.t.Helper()
	Eventually(a.t, waitTimeout, command+" prints "+pattern, func() error {
		out, stderr, _ := Run(a.t, "", a.args(command)...)
		if regexp.MustCompile(pattern).MatchString(out + stderr) {
			return nil
		}
		wait(a.t.Context(), 500*time.Millisecond)
		return errors.New(out + stderr)
	})
}

func TestOrdinaryEventsDoNotStallARotation(t *testing.T) {
	t.Parallel()
	skipShort(t)
	a := devAdmin{t, SocketDir(t)}
	dev := startDev(t, a.dir)
	a.run("svid fetch")
	if err := dev.Stop(t, time.Minute); err != nil {
		t.Fatal(err)
	}
	startDev(t, a.dir)
	a.await("rotate plan --root --now -o json", `\n  "leastSeconds": 1,`)
	a.await("revoke --issued-before 0s --dry-run", `(?s)WARNING.*rotate start --issuer\W+and`)
	old := regexp.MustCompile(`replaces root (\w+)`).FindStringSubmatch(a.run("rotate start --root --now"))[1]
	a.await("rotate status -o json", `"outcome": "done"`)
	if out, _, _ := Run(t, "", a.args("status --verbose")...); !strings.Contains(out, "key") || regexp.MustCompile("key.*"+old).MatchString(out) {
		t.Errorf("status must list keys, but not the deleted one:\n%s", out)
	}

	// An exported key does hold the gate, until an admin removes the root.
	a.run("svid fetch -o pem")
	before := a.run("svid fetch")
	a.run("rotate start --root --reason compromised")
	a.await("rotate retire --dry-run", `(?s)consumers: .*pid \d+.*every other workload`)
	a.run("rotate retire --because=stolen")
	Eventually(t, waitTimeout, "the agent serves the new root only", func() error {
		dir := t.TempDir()
		out, _, err := Run(t, "", a.args("svid fetch --write "+dir)...)
		if err == nil && (out == before || readFile(t, dir+"/bundle.pem") != readFile(t, a.dir+"/roots.pem") || strings.Count(readFile(t, dir+"/bundle.pem"), "BEGIN") != 1) {
			err = errors.New(out)
		}
		return err
	})
}

func TestAdminActionsOnAFullDisk(t *testing.T) {
	t.Parallel()
	skipShort(t)
	a := devAdmin{t, durabletest.SmallDisk(t, 64<<20)}
	dev := startDev(t, a.dir)
	a.run("svid fetch")
	// A running server could free its reserve before the disk is filled, and the filler would take that space too.
	if err := dev.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	free := durabletest.Fill(t, a.dir)
	if err := dev.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	a.await("status", "reserved for admin actions")
	a.run("revoke spiffe://cluster.local/ns/a/sa/b --wait 0s")
	a.run("state export -o " + t.TempDir() + "/export")
	a.run("rotate start --issuer --now")
	free()
	a.await("rotate status -o json", `"outcome": "done"`)
}

func TestD23RevocationUnderALL(t *testing.T) {
	t.Parallel()
	skipShort(t)
	a := devAdmin{t, SocketDir(t)}
	startDev(t, a.dir, "--policies", t.TempDir())
	id := regexp.MustCompile(`spiffe://\S+/sa/[\w.-]+`).FindString(a.run("svid fetch"))
	socket := a.dir + "/agent.sock"
	web := StartServerEnvoy(t, EnvoyConfig{Name: "web", SDSSocket: socket, RootName: "ALL", Upstream: StartEcho(t), Extensions: PolicyExtensions})
	web.WaitReady(t)
	m := &policyMesh{t: t, client: StartClientEnvoy(t, EnvoyConfig{Name: "front", SDSSocket: socket, RootName: "ALL", Upstream: web.Listen})}
	m.client.WaitReady(t)
	m.wait("requests pass", m.allowed)
	a.run("revoke " + id)
	m.wait("the revoked identity is denied", m.denied)
	a.await("policy status", "revoked-identities")
	a.run("restore " + id)
	m.wait("the restored identity is allowed", m.allowed)
}

func TestAgentAcceptsKeepalives(t *testing.T) {
	t.Parallel()
	skipShort(t)
	dir := SocketDir(t)
	startDev(t, dir)
	conn, err := net.Dial("unix", dir+"/agent.sock")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.WriteString(conn, http2.ClientPreface)
	frames := http2.NewFramer(conn, conn)
	frames.WriteSettings()
	for n := range 6 { // by default, gRPC hangs up at the fourth
		frames.WritePing(false, [8]byte{})
		for answered := false; !answered; {
			f, err := frames.ReadFrame()
			if err != nil || f.Header().Type == http2.FrameGoAway {
				t.Fatalf("ping %d: %v, %v", n, f, err)
			}
			answered = f.Header().Type == http2.FramePing
		}
		wait(t.Context(), time.Second) // the keepalive interval
	}
}

// TestStandaloneConfig runs the server config of docs/install/helm.md against a real API server.
func TestStandaloneConfig(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	a := devAdmin{t, SocketDir(t)}
	config := regexp.MustCompile("(?s)# server.yaml\n(.*?)```").FindStringSubmatch(readFile(t, "../../docs/install/helm.md"))[1]
	config = strings.NewReplacer("127.0.0.1:8443", process.FreeAddr(t), "127.0.0.1:9443", process.FreeAddr(t), "https://kubernetes.default.svc", k.Issuer).Replace(config)
	writeFile(t, a.dir+"/server.yaml", config, 0o644)
	writeFile(t, a.dir+"/kubeconfig", readFile(t, k.AdminKubeconfig), 0o600)
	if err := errors.Join(os.Mkdir(a.dir+"/state", 0o700), os.Mkdir(a.dir+"/secret", 0o700)); err != nil {
		t.Fatal(err)
	}
	a.run("authority init")
	StartChancery(t, "server", a.dir, a.args("server")...).WaitLog(t, waitTimeout, "msg=ready")
	out, _, _ := Run(t, "", a.args("doctor -o json")...)
	var report struct {
		Findings []struct{ ID, Severity string }
	}
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatal(err, out)
	}
	for _, f := range report.Findings {
		if aboutThisMachine := regexp.MustCompile(`^(clock|disk|place)\.`).MatchString(f.ID); !aboutThisMachine {
			t.Errorf("doctor: %+v", f)
		}
	}
	a.run("revoke spiffe://cluster.local/ns/foo/sa/web")
}
