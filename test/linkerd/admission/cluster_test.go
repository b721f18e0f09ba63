package admission

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

type object = *unstructured.Unstructured

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func parse(t testing.TB, text string) object {
	t.Helper()
	o := new(unstructured.Unstructured)
	must(t, yaml.Unmarshal([]byte(text), o))
	return o
}

// documents returns the objects of a manifest by "KIND NAME".
func documents(t testing.TB, text string) map[string]object {
	t.Helper()
	all := map[string]object{}
	for doc := range strings.SplitSeq(text, "\n---\n") {
		if strings.Contains(doc, "apiVersion:") {
			o := parse(t, doc)
			all[o.GetKind()+" "+o.GetName()] = o
		}
	}
	return all
}

func helmTemplate(t testing.TB, values string) (string, error) {
	return installation.HelmTemplate(t, "chancery", "--no-hooks", "--set", values).CombinedOutput()
}

func chart(t testing.TB, values string) map[string]object {
	t.Helper()
	out, err := helmTemplate(t, values)
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return documents(t, out)
}

func serverConfig(t testing.TB, chart map[string]object) (config map[string]any) {
	t.Helper()
	text, _, _ := unstructured.NestedString(chart["ConfigMap chancery"].Object, "data", "server.yaml")
	must(t, yaml.Unmarshal([]byte(text), &config))
	return config
}

// cluster is an API server, and a Chancery server with the chart's permissions.
type cluster struct {
	installation.Cluster
	api      dynamic.Interface
	chart    map[string]object
	hookAddr string
	server   *process.Process
}

func newCluster(t *testing.T) *cluster { return newClusterWith(t, "linkerd.redirect=none") }

func newClusterWith(t *testing.T, values string) *cluster {
	c := &cluster{
		Cluster: installation.NewCluster(t), hookAddr: process.FreeAddr(t),
		chart: chart(t, "linkerd.enabled=true,linkerd.installCRDs=true,"+values),
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", c.AdminKubeconfig)
	must(t, err)
	cfg.QPS = -1
	c.api, err = dynamic.NewForConfig(cfg)
	must(t, err)
	c.defineKinds(t)
	c.create(t, parse(t, "{apiVersion: v1, kind: Namespace, metadata: {name: chancery}}"))
	for _, name := range []string{"ServiceAccount chancery", "ClusterRole chancery-server",
		"ClusterRoleBinding chancery-server", "Service chancery-linkerd"} {
		c.create(t, c.chart[name])
	}
	c.WriteServerKubeconfig(t, "chancery")
	_, err = c.CreatePod(t.Context(), apiserver.NewPod("web-0", "web", "node-a"))
	must(t, err)
	c.configure(t, true)
	c.InitAuthority(t)
	return c
}

// defineKinds installs the chart's CRDs, but ServerAuthorization without a status, like Linkerd's own. The Gateway
// API's HTTPRoute is a renamed copy, and GRPCRoute is missing.
func (c *cluster) defineKinds(t *testing.T) {
	const crd = "CustomResourceDefinition "
	text, err := yaml.Marshal(c.chart[crd+"httproutes.policy.linkerd.io"])
	must(t, err)
	gateway := parse(t, strings.NewReplacer("policy.linkerd.io", gatewayGroup, "v1beta3", "v1").Replace(string(text)))
	gateway.SetAnnotations(map[string]string{"api-approved.kubernetes.io": "unapproved, for a test"})
	c.chart[crd+gateway.GetName()] = gateway
	spec := c.chart[crd+"serverauthorizations.policy.linkerd.io"].Object["spec"].(map[string]any)
	for _, v := range spec["versions"].([]any) {
		delete(v.(map[string]any), "subresources")
	}
	for name, o := range c.chart {
		if strings.HasPrefix(name, crd) {
			c.create(t, o)
			defer c.awaitCondition(t, o, "Established", "True", "")
		}
	}
}

// configure writes the server's config, with the chart's groups `policy` and, optionally, `linkerd`.
func (c *cluster) configure(t *testing.T, linkerd bool) {
	rendered := serverConfig(t, c.chart)
	rendered["policy"].(map[string]any)["webhook"] = map[string]any{"listen": c.hookAddr}
	rendered["linkerd"].(map[string]any)["listen"] = "127.0.0.1:0"
	config := map[string]any{
		"trustDomain": "cluster.local", "listen": "127.0.0.1:0", "metrics": "127.0.0.1:0", "auditLog": "audit.jsonl",
		"serverNames": []string{"localhost"}, "state": map[string]any{"sqlite": "state.db"},
		"policy": rendered["policy"],
		"clusters": []any{map[string]any{
			"name": "Kubernetes", "issuer": c.Issuer, "audiences": []string{"chancery"}, "kubeconfig": "kubeconfig",
		}},
	}
	if linkerd {
		config["linkerd"] = rendered["linkerd"]
	}
	c.WriteYAML(t, "server.yaml", config)
}

// restart starts the server, after stopping any earlier one. It runs until t ends.
func (c *cluster) restart(t *testing.T) {
	if c.server != nil {
		must(t, c.server.Stop(t, 30*time.Second))
	}
	c.server = c.Start(t, "server", "server.yaml")
	eventually(t, "the server has read all sources", func() error {
		_, err := c.statuses(t)
		return err
	})
}

// statuses returns `policy status` by KIND.GROUP NAMESPACE/NAME, or an error if a source is failing.
func (c *cluster) statuses(t *testing.T) (map[string]policy.Status, error) {
	out, failed := c.Admin(t, "policy", "status", "-o", "json").Output() // exits with 1 for invalid objects
	var list struct {
		Policies []policy.Status
		Failure  []string `json:"trouble"`
	}
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Failure) > 0 {
		return nil, fmt.Errorf("%v: %s", cmp.Or(failed, err), out)
	}
	all := map[string]policy.Status{}
	for _, s := range list.Policies {
		all[s.Ref.String()] = s
	}
	return all, nil
}

func eventually(t *testing.T, what string, is func() error) {
	t.Helper()
	process.Eventually(t, process.Timeout, what, is)
}

func (c *cluster) resource(o object) dynamic.ResourceInterface {
	plural, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
	return c.api.Resource(plural).Namespace(o.GetNamespace())
}

func (c *cluster) create(t *testing.T, o object) object {
	t.Helper()
	_, err := c.resource(o).Create(t.Context(), o, metav1.CreateOptions{FieldValidation: "Strict"})
	must(t, err)
	return o
}

func (c *cluster) delete(t *testing.T, all ...object) {
	t.Helper()
	for _, o := range all {
		must(t, c.resource(o).Delete(t.Context(), o.GetName(), metav1.DeleteOptions{}))
	}
}

func (c *cluster) get(t *testing.T, o object) object {
	t.Helper()
	got, err := c.resource(o).Get(t.Context(), o.GetName(), metav1.GetOptions{})
	must(t, err)
	return got
}

func (c *cluster) patch(t *testing.T, o object, patch string, subresource ...string) {
	t.Helper()
	data, err := yaml.YAMLToJSON([]byte(patch))
	must(t, err)
	_, err = c.resource(o).Patch(t.Context(), o.GetName(), types.MergePatchType, data, metav1.PatchOptions{},
		subresource...)
	must(t, err)
}

// awaitCondition waits until an object, or one of a route's parents, has a condition whose "REASON: MESSAGE" contains
// text.
func (c *cluster) awaitCondition(t *testing.T, o object, name, status, text string) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s has %s=%s with %q", o.GetName(), name, status, text), func() error {
		data, err := json.Marshal(c.get(t, o).Object["status"])
		must(t, err)
		type conditions struct{ Conditions []metav1.Condition }
		var got struct {
			conditions
			Parents []conditions
		}
		must(t, json.Unmarshal(data, &got))
		for _, p := range append(got.Parents, got.conditions) {
			k := meta.FindStatusCondition(p.Conditions, name)
			if k != nil && string(k.Status) == status && strings.Contains(k.Reason+": "+k.Message, text) {
				return nil
			}
		}
		return fmt.Errorf("its status is %s", data)
	})
}

func refOf(o object) string {
	kind := o.GroupVersionKind()
	return policy.Ref{Group: kind.Group, Kind: kind.Kind, Namespace: "default", Name: o.GetName()}.String()
}

// awaitAttached waits until the server has an object in the policies of this many pods, or lacks it for -1.
func (c *cluster) awaitAttached(t *testing.T, o object, pods int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s is attached to %d pods", refOf(o), pods), func() error {
		all, err := c.statuses(t)
		if s, known := all[refOf(o)]; err == nil && (known != (pods >= 0) || (known && s.Attached != pods)) {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
}

// awaitDecision waits until `policy explain`, from the server's export, decides so on a request from viz/prom.
func (c *cluster) awaitDecision(t *testing.T, path, want string) {
	t.Helper()
	eventually(t, want+" for "+path, func() error {
		out, err := c.Admin(t, "policy", "explain", "--from", "viz/prom", "--to", "default/web-0:8080",
			"--path", path).Output()
		if !strings.HasPrefix(out, want) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}
