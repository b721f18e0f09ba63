//go:build linux

package linkerd

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

// Addresses inside the test's network namespace. A proxy uses no TLS towards a control plane on loopback, and allows
// every client there.
const (
	serverIP = "192.0.2.1"
	podIP    = "192.0.2.2"
	clientIP = "192.0.2.3"
)

func TestRealProxy(t *testing.T) {
	if os.Getenv("LINKERD_PROXY_BIN") == "" {
		t.Skip("LINKERD_PROXY_BIN does not name a linkerd2-proxy binary")
	}
	bin := chancery(t)
	if !isolate(t, bin) {
		return
	}
	api := apiserver.Start(t, "")
	newMesh(t, api, bin, "crds", serverIP).installCRDs()
	t.Run("policy", func(t *testing.T) {
		t.Parallel()
		newMesh(t, api, bin, "linkerd", serverIP).enforcePolicies()
	})
	t.Run("services", func(t *testing.T) {
		t.Parallel()
		newMesh(t, api, bin, "calling", serverIP).callServices()
	})
	t.Run("rotation", func(t *testing.T) {
		t.Parallel()
		m := newMesh(t, api, bin, "rotating", serverIP)
		m.addReplica("never", quickRotations)
		m.rotateRoot(func(w *workload) *proxy {
			return m.startProxy(w,
				"LINKERD2_PROXY_IDENTITY_MIN_REFRESH=1s", "LINKERD2_PROXY_IDENTITY_MAX_REFRESH=3s").proxy
		}, nil)
	})
}

// isolate runs the test again in a network namespace without a route to anywhere, and returns true only there.
func isolate(t *testing.T, bin string) bool {
	const marker = "CHANCERY_TEST_ISOLATED"
	if os.Getenv(marker) != "" {
		process.NewCommand(t, "ip", "link", "set", "lo", "up").Must()
		for _, ip := range []string{serverIP, podIP, clientIP} {
			process.NewCommand(t, "ip", "address", "add", ip+"/32", "dev", "lo").Must()
		}
		return true
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), marker+"=1", "CHANCERY_BIN="+bin)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	out, err := cmd.CombinedOutput()
	t.Logf("in the network namespace:\n%s", out)
	check(t, err)
	if strings.Contains(string(out), "--- SKIP") {
		t.Skip("the run in the network namespace lacked something; its output is above")
	}
	return false
}

type realProxy struct {
	*proxy
	admin, inbound string
}

// startProxy starts linkerd2-proxy with the environment that the injector would give it, and waits until it has its
// certificate. There is no destination service, unless more names one.
func (m *mesh) startProxy(w *workload, more ...string) *realProxy {
	dir := m.TempDir()
	server := m.replicas[0].linkerd
	for name, data := range map[string][]byte{
		"key.p8": must(x509.MarshalPKCS8PrivateKey(w.key)), "csr.der": w.csr, "token": []byte(w.token),
	} {
		check(m.T, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	p := &realProxy{admin: process.FreeAddr(m), inbound: process.FreeAddr(m)}
	var env []string
	for name, value := range map[string]string{
		"LOG": "warn,linkerd=info", "ADMIN_LISTEN_ADDR": p.admin, "INBOUND_LISTEN_ADDR": p.inbound,
		"OUTBOUND_LISTEN_ADDR": "127.0.0.1:0", "CONTROL_LISTEN_ADDR": "127.0.0.1:0",
		"DESTINATION_SVC_ADDR": process.FreeAddr(m), "DESTINATION_SVC_NAME": m.name(m.control, "linkerd-destination"),
		"POLICY_SVC_ADDR": server, "POLICY_SVC_NAME": m.name(m.control, "linkerd-destination"),
		"POLICY_WORKLOAD":        fmt.Sprintf("{\"ns\":%q, \"pod\":%q}\n", w.pod.Namespace, w.pod.Name),
		"INBOUND_DEFAULT_POLICY": "all-unauthenticated", "POLICY_CLUSTER_NETWORKS": "192.0.2.0/24",
		"IDENTITY_SVC_ADDR": server, "IDENTITY_SVC_NAME": m.name(m.control, "linkerd-identity"),
		"IDENTITY_DIR": dir, "IDENTITY_TOKEN_FILE": filepath.Join(dir, "token"),
		"IDENTITY_LOCAL_NAME": w.name, "IDENTITY_TRUST_ANCHORS": w.roots,
	} {
		env = append(env, "LINKERD2_PROXY_"+name+"="+value)
	}
	running := process.Start(m, process.Config{
		Name: "linkerd2-proxy", Path: os.Getenv("LINKERD_PROXY_BIN"), Env: slices.Concat(env, m.proxyEnv, more),
	})
	running.WaitHTTP(m, timeout, "http://"+p.admin+"/ready")
	expiry := regexp.MustCompile(`\ncontrol_identity_cert_expiration_timestamp_seconds (\S+)`)
	p.proxy = &proxy{w, func() time.Time {
		return time.Unix(int64(must(strconv.ParseFloat(expiry.FindStringSubmatch(p.metrics())[1], 64))), 0)
	}, running.Kill}
	return p
}

func (p *realProxy) metrics() string {
	return string(must(process.HTTPGet(http.DefaultClient, "http://"+p.admin+"/metrics")))
}
