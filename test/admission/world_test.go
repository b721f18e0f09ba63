package admission

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const timeout = process.Timeout

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(stdin, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %.2000s", filepath.Base(program), args[0], err, out)
	}
	return string(out), err
}

// render returns the chart's manifests, or only those of the given templates.
func render(t *testing.T, values string, templates ...string) string {
	t.Helper()
	args := []string{"template", "chancery", filepath.Join(process.Root(t), "deploy/helm/chancery"), "-n", "default",
		"--no-hooks", "--kube-version", "1.34.0", "--set", "image=chancery,stateNamespace=kube-public," + values}
	for _, name := range templates {
		args = append(args, "-s", "templates/"+name+".yaml")
	}
	out, err := run("", process.Tool(t, "kubernetes/bin/helm"), args...)
	check(t, err)
	return out
}

// world is an API server with the chart's CRDs and webhooks, and a server with the chart's permissions.
type world struct {
	*apiserver.Server
	bin, dir, metrics string
	server            *process.Process
}

func newWorld(t *testing.T) *world {
	process.SkipShort(t)
	dir, err := os.MkdirTemp("", "adm") // short enough for the admin socket
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	w := &world{Server: apiserver.Start(t, ""), dir: dir, bin: testenv.Binary(t), metrics: process.FreeAddr(t)}
	hook := process.FreeAddr(t)
	injection := process.FreeAddr(t)
	manifests := render(t, "mesh.enabled=true,mesh.installCRDs=true,kuma.installCRDs=true,mesh.config.kuma.mode=report",
		"rbac", "mesh-crds", "kuma", "webhook", "injection", "injection-warnings")
	// Services do not route here.
	manifests = strings.ReplaceAll(manifests, `service: {namespace: "default", name: chancery-policy, path: /validate}`,
		"url: https://"+strings.Replace(hook, "127.0.0.1", "localhost", 1)+"/validate")
	manifests = strings.ReplaceAll(manifests, `service: {namespace: "default", name: chancery-inject, path: /inject}`,
		"url: https://"+strings.Replace(injection, "127.0.0.1", "localhost", 1)+"/inject")
	w.must(t, manifests, "create", "-f", "-")
	w.must(t, "", "wait", "--for", "condition=Established", "crd", "--all")
	token, err := w.RequestToken(t.Context(), "default", "chancery", authenticationv1.TokenRequestSpec{})
	check(t, err)
	check(t, w.WriteKubeconfig(filepath.Join(dir, "kubeconfig"), &clientcmdapi.AuthInfo{Token: token}))
	check(t, os.WriteFile(filepath.Join(dir, "server.yaml"), fmt.Appendf(nil, `
trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: %s
serverNames: [localhost]
state: {sqlite: state.db}
auditLog: audit.jsonl
clusters: [{name: c, issuer: %q, audiences: [chancery], kubeconfig: kubeconfig}]
policy: {clusters: [{name: c, status: none}], pathNormalization: "", webhook: {listen: %q}}
mesh:
  passthrough:
  clusters: [{name: c}]
  kuma: {mode: report}
  enforceRegistryOnly: false
  injection: {listen: %q, pod: {image: chancery, proxyImage: "envoy:1", capture: node, limits: {memory: 512Mi}}}
`, w.metrics, w.Issuer, hook, injection), 0o600))
	_, err = w.chancery("authority", "init")
	check(t, err)
	return w
}

const ownsCRDs = "CHANCERY_OWNS_MESH_CRDS"

// restart starts the server until t ends, after stopping any earlier one, and waits for its registry.
func (w *world) restart(t *testing.T) {
	if w.server != nil {
		w.server.Kill()
	}
	w.server = process.Start(t, process.Config{
		Name: "server", Path: w.bin, Args: []string{"server", "-c", "server.yaml"}, Dir: w.dir,
		Env: append(os.Environ(), ownsCRDs+"=true"),
	})
	w.awaitStatus(t, "mesh", "services with", true)
}

func (w *world) chancery(args ...string) (string, error) {
	return run("", w.bin, append(args, "-c", filepath.Join(w.dir, "server.yaml"))...)
}

// awaitStatus waits until the status of a command group contains a text, or no longer does.
func (w *world) awaitStatus(t *testing.T, group, text string, want bool) {
	t.Helper()
	process.Eventually(t, timeout, fmt.Sprintf("%s status has %q: %t", group, text, want), func() error {
		if out, _ := w.chancery(group, "status"); strings.Contains(out, text) != want {
			return fmt.Errorf("it is %.2000s", out)
		}
		return nil
	})
}

func (w *world) kubectl(t *testing.T, stdin string, args ...string) (string, error) {
	return run(stdin, process.Tool(t, "kubernetes/bin/kubectl"),
		append(args, "--kubeconfig", w.AdminKubeconfig, "--cache-dir", w.dir)...)
}

func (w *world) must(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	out, err := w.kubectl(t, stdin, args...)
	check(t, err)
	return out
}

// awaitEvent waits until an object has no repeated Events, and one whose "REASON: MESSAGE" contains text.
func (w *world) awaitEvent(t *testing.T, kind, name, text string) {
	t.Helper()
	process.Eventually(t, timeout, kind+" "+name+" has an Event with "+text, func() error {
		list, err := w.Client.CoreV1().Events("default").List(t.Context(), metav1.ListOptions{
			FieldSelector: "involvedObject.kind=" + kind + ",involvedObject.name=" + name + ",involvedObject.uid!=",
		})
		check(t, err)
		var all []string // secure naming and the registry each report a ServiceEntry, but nothing is repeated
		for _, e := range list.Items {
			all = append(all, e.Reason+": "+e.Message)
		}
		slices.Sort(all)
		if !strings.Contains(strings.Join(all, "\n"), text) || len(slices.Compact(slices.Clone(all))) < len(all) {
			return fmt.Errorf("it has %q", all)
		}
		return nil
	})
}

// watches counts the API server's open watches by resource.
func (w *world) watches(t *testing.T) map[string]int {
	counts := map[string]int{}
	gauge := regexp.MustCompile(`(?m)^apiserver_longrunning_requests{.*,resource="(\w+)".*verb="WATCH".* (\d+)$`)
	for _, match := range gauge.FindAllStringSubmatch(w.must(t, "", "get", "--raw", "/metrics"), -1) {
		n, _ := strconv.Atoi(match[2])
		counts[match[1]] += n
	}
	return counts
}
