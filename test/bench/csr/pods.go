package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// staticCluster is a simulated API server whose pods never change. Issuance reads only the server's watch, so a real
// API server would add nothing but noise.
type staticCluster struct {
	tokens   *parts.Tokens
	pods     []any
	accounts []any
}

// add creates a pod and returns its token. It must be called before serve.
func (c *staticCluster) add(name, account string, node int) parts.Workload {
	p := apiserver.NewPod(name, account, fmt.Sprint("node-", node))
	w := parts.Must(c.tokens.Pod(p.Namespace, account, name, p.Spec.NodeName))
	p.APIVersion = "v1"
	p.Kind = "Pod"
	p.UID = types.UID(w.PodUID)
	p.ResourceVersion = "1"
	p.Status.Phase = corev1.PodRunning
	c.pods = append(c.pods, p)
	c.accounts = append(c.accounts, &corev1.ServiceAccount{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ServiceAccount"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: p.Namespace, Name: account, UID: types.UID(w.AccountUID), ResourceVersion: "1",
		},
	})
	return w
}

// serve starts the API server and writes its kubeconfig.
func (c *staticCluster) serve(kubeconfig string) (stop func()) {
	s := httptest.NewServer(c)
	parts.Check(clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{"c": {Server: s.URL}},
		Contexts: map[string]*clientcmdapi.Context{"c": {Cluster: "c"}}, CurrentContext: "c",
	}, kubeconfig))
	return s.Close
}

// ServeHTTP answers streaming lists of pods and service accounts, and nothing else.
func (c *staticCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	kind := "Pod"
	objects := c.pods
	switch resource := path.Base(r.URL.Path); {
	case query.Get("sendInitialEvents") != "true" || (resource != "pods" && resource != "serviceaccounts"):
		http.NotFound(w, r)
		return
	case resource == "serviceaccounts":
		kind = "ServiceAccount"
		objects = c.accounts
	case strings.Contains(query.Get("fieldSelector"), "!=Running"):
		objects = nil
	}
	w.Header().Set("Content-Type", "application/json")
	send := func(event string, object any) {
		_ = json.NewEncoder(w).Encode(map[string]any{"type": event, "object": object}) // the server may have stopped
	}
	for _, o := range objects {
		send("ADDED", o)
	}
	send("BOOKMARK", &metav1.PartialObjectMetadata{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: kind},
		ObjectMeta: metav1.ObjectMeta{
			ResourceVersion: "1", Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"},
		},
	})
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}
