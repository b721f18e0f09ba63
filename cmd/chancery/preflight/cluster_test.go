package preflight

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/deploy/preflight"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// cluster is a real API server, as seen by one user.
type cluster struct {
	*testing.T
	api        *apiserver.Server
	kubeconfig string
}

func (c cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c cluster) run(name string, test func(cluster)) {
	c.Run(name, func(t *testing.T) { test(cluster{t, c.api, c.kubeconfig}) })
}

// execute runs the command, and returns its output and exit code.
func (c cluster) execute(args string) (string, int) {
	var out bytes.Buffer
	cmd := Command(extensions.Chart())
	cmd.SilenceUsage = true
	cmd.SetArgs(append(strings.Fields(args), "--kubeconfig", c.kubeconfig))
	cmd.SetOut(&out)
	cmd.SetErr(c.Output())
	err := cmd.ExecuteContext(c.Context())
	if e, ok := errors.AsType[*cli.ExitError](err); ok {
		return out.String(), e.Code
	} else if err != nil {
		return err.Error(), 1
	}
	return out.String(), 0
}

// match returns an error unless all results of a check have the status, and one of them has the text.
func (c cluster) match(args, check string, status preflight.Status, text string) error {
	out, _ := c.execute(args + " -o json")
	var report struct{ Results []preflight.Result }
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		return errors.New(out)
	}
	got := ""
	same := true
	for _, r := range report.Results {
		if r.Check == check {
			got += fmt.Sprintf("%s: %s; %s\n", r.Status, r.Message, r.Fix)
			same = same && r.Status == status
		}
	}
	if got == "" || !same || !strings.Contains(got, text) {
		return fmt.Errorf("%s with %q: want %s with %q, got\n%s", check, args, status, text, got)
	}
	return nil
}

// expect waits, because admission control and discovery follow the API server's objects with a delay.
func (c cluster) expect(args, check string, status preflight.Status, text string) {
	c.Helper()
	process.Eventually(c, process.Timeout, "the check has its result", func() error {
		return c.match(args, check, status, text)
	})
}

// put creates or changes the object at a path.
func (c cluster) put(path, apiVersion, kind, body string) {
	c.Helper()
	object := map[string]any{"metadata": map[string]any{}}
	c.check(yaml.Unmarshal([]byte(body), &object))
	object["apiVersion"] = apiVersion
	object["kind"] = kind
	object["metadata"].(map[string]any)["name"] = filepath.Base(path)
	data, err := json.Marshal(object)
	c.check(err)
	prefix := "/apis/"
	if apiVersion == "v1" {
		prefix = "/api/"
	}
	process.Eventually(c, process.Timeout, path+" is applied", func() error { // a new CRD is served with a delay
		return c.api.Client.RESTClient().Patch(types.ApplyPatchType).AbsPath(prefix+apiVersion, path).
			Param("fieldManager", "test").Param("force", "true").Body(data).Do(c.Context()).Error()
	})
}

func (c cluster) namespace(name, metadata string) {
	c.Helper()
	c.put("namespaces/"+name, "v1", "Namespace", "metadata: {"+metadata+"}")
	c.put("namespaces/"+name+"/serviceaccounts/default", "v1", "ServiceAccount", "{}")
}

func (c cluster) crd(plural, group, kind string) {
	c.Helper()
	c.put("customresourcedefinitions/"+plural+"."+group, "apiextensions.k8s.io/v1", "CustomResourceDefinition",
		fmt.Sprintf(`spec: {group: %s, scope: Cluster, names: {plural: %s, kind: %s}, versions: [{name: v1,
 served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}`,
			group, plural, kind))
}

// deny makes admission control refuse new DaemonSets and namespaces.
func (c cluster) deny(message string) {
	c.Helper()
	const version = "admissionregistration.k8s.io/v1"
	c.put("validatingadmissionpolicies/deny", version, "ValidatingAdmissionPolicy", fmt.Sprintf(`spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: ["", apps], apiVersions: [v1], operations: [CREATE], resources: [daemonsets, namespaces]}
  validations: [{expression: "false", message: %q}]`, message))
	c.put("validatingadmissionpolicybindings/deny", version, "ValidatingAdmissionPolicyBinding",
		"spec: {policyName: deny, validationActions: [Deny]}")
}

func (c cluster) helm(args string) error {
	words := strings.Fields(strings.ReplaceAll(args, "CHART", filepath.Join(process.Root(c), "deploy/helm/chancery")))
	cmd := exec.Command(process.Tool(c, "kubernetes/bin/helm"), append(words, "--kubeconfig", c.api.AdminKubeconfig)...)
	cmd.Env = append(os.Environ(), "KUBECACHEDIR="+c.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("helm %s: %w: %s", args, err, out)
	}
	return nil
}

// answering returns the cluster behind a proxy that answers one path itself.
func (c cluster) answering(path string, code int, body string) cluster {
	config, err := clientcmd.BuildConfigFromFlags("", c.api.AdminKubeconfig)
	c.check(err)
	target, err := url.Parse(c.api.URL)
	c.check(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(config)
	c.check(err)
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		fmt.Fprint(w, body)
	})
	server := httptest.NewServer(mux)
	c.Cleanup(server.Close)
	c.kubeconfig = filepath.Join(c.TempDir(), "kubeconfig")
	c.check(os.WriteFile(c.kubeconfig, fmt.Appendf(nil, `{current-context: a,
 contexts: [{name: a, context: {cluster: a}}], clusters: [{name: a, cluster: {server: %q}}]}`, server.URL), 0o600))
	return c
}
