package isolation

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type object = map[string]any

// kind is a kind of object that the server reads.
type kind struct {
	group, version, kind, resource string
	clusterScoped                  bool
}

// kinds takes the kinds from the server's own tables, so that a new one needs a template.
func kinds() (all []kind) {
	for _, k := range registry.New(nil, append(slices.Clone(kuma.Kinds), wds.Gateways, destinationrule.Kind, registry.Sidecars)...).Kinds() {
		all = append(all, kind{k.Group, k.Versions[0], k.Kind, k.Resource, k.ClusterScoped})
	}
	for _, k := range parse.Kinds() {
		all = append(all, kind{k.Group, k.Versions[0], k.Kind, k.Resource, false})
	}
	return all
}

func (k kind) apiVersion() string { return strings.TrimPrefix(k.group+"/"+k.version, "/") }

func (k kind) custom() bool { return k.group != "" && k.group != "discovery.k8s.io" }

func (k kind) has(o object) bool { return o["kind"] == k.kind && o["apiVersion"] == k.apiVersion() }

func (k kind) path(namespace string) string {
	prefix := "/apis/"
	if k.group == "" {
		prefix = "/api/"
	}
	if k.clusterScoped {
		return prefix + k.apiVersion() + "/" + k.resource
	}
	return prefix + k.apiVersion() + "/namespaces/" + namespace + "/" + k.resource
}

func kindOf(o object) kind {
	all := kinds()
	return all[slices.IndexFunc(all, func(k kind) bool { return k.has(o) })]
}

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func objectsOf(text string) (all []object) {
	for document := range strings.SplitSeq(text, "\n---\n") {
		var o object
		if err := yaml.Unmarshal([]byte(document), &o); err != nil {
			panic(err)
		}
		all = append(all, o)
	}
	return all
}

func load(name string) []object { return objectsOf(string(must(os.ReadFile("testdata/" + name)))) }

func text(o object, path ...string) string {
	s, _, _ := unstructured.NestedString(o, path...)
	return s
}

// cluster is an API server whose CRDs accept anything.
type cluster struct {
	*apiserver.Server
	t *testing.T
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{apiserver.Start(t, ""), t}
	custom := slices.DeleteFunc(kinds(), func(k kind) bool { return !k.custom() })
	for _, k := range custom {
		scope := map[bool]string{false: "Namespaced", true: "Cluster"}[k.clusterScoped]
		subresources := "{status: {}}"
		if k.kind == "Gateway" { // its controller copies the addresses that a tenant asks for into the status
			subresources = "{}"
		}
		c.check(c.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", objectsOf(fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %s.%s, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: %[2]s
  names: {plural: %[1]s, kind: %[3]s}
  scope: %[4]s
  versions:
  - {name: %[5]s, served: true, storage: true, subresources: %[6]s,
     schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`, k.resource, k.group, k.kind, scope, k.version, subresources))[0]))
	}
	for _, k := range custom {
		process.Eventually(t, waitTimeout, "the CRD is served", func() error {
			return c.Client.RESTClient().Get().AbsPath(k.path("default")).Do(t.Context()).Error()
		})
	}
	for _, name := range append([]string{"shop", "bank", "heartbeat", "istio-system"}, tenants...) {
		c.check(c.post("/api/v1/namespaces", object{"metadata": object{"name": name}}))
	}
	c.apply(load("victims.yaml"))
	return c
}

func (c *cluster) check(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) post(path string, o object) error {
	return c.Client.RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/json").
		Body(must(json.Marshal(o))).Do(c.t.Context()).Error()
}

func (c *cluster) apply(all []object) {
	for _, o := range all {
		c.check(c.replace(kindOf(o), text(o, "metadata", "namespace"), text(o, "metadata", "name"), o))
	}
}

// replace deletes an object, and creates o in its place unless that is nil. It starts a pod as a kubelet would.
func (c *cluster) replace(k kind, namespace, name string, o object) error {
	ctx := c.t.Context()
	client := c.Client.RESTClient()
	err := client.Delete().AbsPath(k.path(namespace), name).Param("gracePeriodSeconds", "0").Do(ctx).Error()
	if (err != nil && !apierrors.IsNotFound(err)) || o == nil {
		return err
	}
	if k.kind != "Pod" {
		return c.post(k.path(namespace), o)
	}
	account := object{"metadata": object{"name": text(o, "spec", "serviceAccountName")}}
	if err := c.post("/api/v1/namespaces/"+namespace+"/serviceaccounts", account); err != nil &&
		!apierrors.IsAlreadyExists(err) {
		return err
	}
	if err := c.post(k.path(namespace), o); err != nil {
		return err
	}
	return c.patch(ctx, k.path(namespace)+"/"+name+"/status", object{"status": object{
		"phase": "Running", "podIP": text(o, "metadata", "annotations", "test/ip"),
		"conditions": []object{{"type": "Ready", "status": "True"}},
	}})
}

func (c *cluster) patch(ctx context.Context, path string, patch object) error {
	return c.Client.RESTClient().Patch(types.MergePatchType).AbsPath(path).Body(must(json.Marshal(patch))).Do(ctx).Error()
}
