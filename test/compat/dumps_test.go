package compat

import (
	"encoding/json"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// These find a server's database and cluster in its config.
var (
	postgresURL    = regexp.MustCompile(`postgres: \{url: "([^"]+)"`)
	kubeconfigPath = regexp.MustCompile(`kubeconfig: "([^"]+)"`)
)

var notSQL = regexp.MustCompile(`(?m)^(--|\\).*\n`) // comments, and commands of psql

func dumpPostgres(t *testing.T, url string) string {
	dump := exec.CommandContext(t.Context(), process.Tool(t, "postgresql"), "pg_dump", "--inserts", "--no-owner", url)
	dump.Stderr = t.Output()
	out, err := dump.Output()
	check(t, err)
	return notSQL.ReplaceAllString(string(out), "")
}

// storedKinds are the kinds of objects in which Chancery stores something.
var storedKinds = map[string]schema.GroupVersionResource{
	"Secret":                    {Version: "v1", Resource: "secrets"},
	"Lease":                     {Group: "coordination.k8s.io", Version: "v1", Resource: "leases"},
	"CertificateSigningRequest": {Group: "certificates.k8s.io", Version: "v1", Resource: "certificatesigningrequests"},
}

func dynamicClient(t *testing.T, kubeconfig string) dynamic.Interface {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	check(t, err)
	config.QPS = -1
	client, err := dynamic.NewForConfig(config)
	check(t, err)
	return client
}

func dumpKubernetes(t *testing.T, kubeconfig string) (objects []json.RawMessage) {
	client := dynamicClient(t, kubeconfig)
	for _, kind := range slices.Sorted(maps.Keys(storedKinds)) {
		all, err := client.Resource(storedKinds[kind]).List(t.Context(), metav1.ListOptions{})
		check(t, err)
		for _, o := range all.Items {
			if !strings.HasPrefix(o.GetName(), "apiserver-") {
				o.SetManagedFields(nil)
				data, err := o.MarshalJSON()
				check(t, err)
				objects = append(objects, data)
			}
		}
	}
	return objects
}

// loadKubernetes creates the objects of a dump, and their namespaces.
func loadKubernetes(t *testing.T, api *apiserver.Server, objects []json.RawMessage) {
	client := dynamicClient(t, api.AdminKubeconfig)
	for _, data := range objects {
		o := new(unstructured.Unstructured)
		check(t, o.UnmarshalJSON(data))
		o.SetResourceVersion("")
		if o.GetNamespace() != "" {
			createNamespace(t, api, o.GetNamespace())
		}
		_, err := client.Resource(storedKinds[o.GetKind()]).Namespace(o.GetNamespace()).
			Create(t.Context(), o, metav1.CreateOptions{})
		check(t, err)
	}
}

func createNamespace(t *testing.T, api *apiserver.Server, name string) {
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err := api.Client.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		check(t, err)
	}
}
