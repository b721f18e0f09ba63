package e2e

import (
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
)

// TestOnlyWayOutIsAProxy puts each program into a network namespace with nothing but loopback, and no DNS. A proxy on
// that loopback, with a password, is its only way to the others.
func TestOnlyWayOutIsAProxy(t *testing.T) {
	t.Parallel()
	testenv.NeedPrivileges(t)
	root := authority(t, "e2e root", p256(t), nil)
	bao := startOpenBao(t, authority(t, "e2e openbao", p256(t), root), root)
	center := newProxiedHost(t)
	branch := newProxiedHost(t)
	center.routes["vault.example:8200"] = func() (net.Conn, error) { return net.Dial("tcp", strings.TrimPrefix(bao.address, "https://")) }
	for _, port := range []string{"8443", "8444", "8445"} {
		branch.routes["ca.example:"+port] = func() (net.Conn, error) { return center.Dial("tcp4", "127.0.0.1:"+port) }
	}

	writeFile(t, filepath.Join(center.dir, "root.pem"), certsPEM(root), 0o600)
	center.configure(fmt.Sprintf(`trustDomain: example.org
serverNames: [ca.example]
adminListen: 127.0.0.1:8444
admins: [spiffe://example.org/admin/ops]
bundleEndpoint: {listen: "127.0.0.1:8445", profile: https_spiffe}
parent: {vault: {address: "https://vault.example:8200", roots: %q, tokenFile: %q}}`, bao.roots, bao.tokenFile(t)))
	center.run("authority", "init", "-c", "server.yaml", "--root", "root.pem")
	center.start("server", "-c", "server.yaml")
	center.await("status", "-c", "server.yaml")

	token := strings.TrimSpace(center.run("join-token", "create", "--name", "vm1", "--server", "ca.example:8443", "-c", "server.yaml"))
	socket := filepath.Join(branch.dir, "agent.sock")
	branch.start("agent", "--join", token, "--state-dir", "agent", "--socket", socket, "--metrics", "127.0.0.1:0")
	branch.await("svid", "fetch", "--socket", socket)

	credential := filepath.Join(branch.dir, "admin")
	center.run("admin-cert", "create", "/admin/ops", "--write", credential, "-c", "server.yaml")
	branch.await("status", "--admin", "tls://ca.example:8444", "--admin-credentials", credential)

	writeFile(t, filepath.Join(branch.dir, "bundle.json"), center.run("trust", "export", "-c", "server.yaml"), 0o600)
	branch.configure(`trustDomain: branch.example
federation: [{trustDomain: example.org, url: "https://ca.example:8445", profile: https_spiffe,
  endpointID: "spiffe://example.org/chancery/server", bootstrap: bundle.json}]`)
	branch.run("authority", "init", "-c", "server.yaml")
	branch.start("server", "-c", "server.yaml")
	branch.await("trust", "refresh", "-c", "server.yaml")

	for _, h := range []*proxiedHost{center, branch} {
		for target := range h.routes {
			if _, ok := h.used.Load(target); !ok {
				t.Errorf("nothing reached %s through the proxy", target)
			}
		}
	}
}

type proxiedHost struct {
	netns
	t      *testing.T
	dir    string
	routes map[string]func() (net.Conn, error) // fixed before the first program starts
	used   sync.Map
}

func newProxiedHost(t *testing.T) *proxiedHost {
	h := &proxiedHost{netns: newNetns(t), t: t, dir: SocketDir(t), routes: map[string]func() (net.Conn, error){}}
	proxy := &http.Server{Handler: h}
	t.Cleanup(func() { proxy.Close() })
	go proxy.Serve(h.listen(t, "127.0.0.1:3128"))
	return h
}

func (h *proxiedHost) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	dial := h.routes[r.Host]
	if dial == nil || r.Header.Get("Proxy-Authorization") != "Basic "+base64.StdEncoding.EncodeToString([]byte("user:s3cret")) {
		w.WriteHeader(http.StatusForbidden)
		return
	}
	far, err := dial()
	if err != nil {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	defer far.Close()
	near, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer near.Close()
	h.used.Store(r.Host, true)
	io.WriteString(near, "HTTP/1.1 200 OK\r\n\r\n")
	go io.Copy(far, near)
	io.Copy(near, far)
}

func (h *proxiedHost) configure(config string) {
	writeFile(h.t, filepath.Join(h.dir, "server.yaml"), config+"\nstate: {sqlite: state.db}\nauditLog: audit.jsonl\n", 0o600)
}

// command returns the arguments of nsenter.
func (h *proxiedHost) command(args []string) []string {
	return append([]string{"--net=" + h.path(), "env", "HTTPS_PROXY=http://user:s3cret@127.0.0.1:3128", "NO_PROXY=", "no_proxy=",
		ChanceryBinary(h.t)}, args...)
}

func (h *proxiedHost) start(args ...string) {
	StartProcess(h.t, ProcessConfig{Name: args[0], Path: "nsenter", Args: h.command(args), Dir: h.dir})
}

func (h *proxiedHost) try(args []string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(h.t.Context(), "nsenter", h.command(args)...)
	cmd.Dir = h.dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("chancery %s: %w: %s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), nil
}

func (h *proxiedHost) run(args ...string) string {
	h.t.Helper()
	out, err := h.try(args)
	check(h.t, err)
	return out
}

func (h *proxiedHost) await(args ...string) {
	h.t.Helper()
	Eventually(h.t, waitTimeout, strings.Join(args, " "), func() error {
		_, err := h.try(args)
		return err
	})
}
