package main

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discovery "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The fake API server: streaming lists of the computed cluster, and a store for what Chancery writes.
var (
	apiMu    sync.Mutex
	watchers = map[*watcher]bool{}
	stored   = map[string]map[string]any{} // by RESOURCE/NAMESPACE/NAME
	requests = map[string]int{}            // by method and resource
	apiBytes atomic.Int64                  // sent on watches
	listing  atomic.Int64                  // streaming lists in progress
	tokenKey = sync.OnceValue(func() *rsa.PrivateKey { return must(rsa.GenerateKey(rand.Reader, 2048)) })
)

const issuer = "https://kubernetes.default.svc"

type watcher struct {
	topic  string
	pb     bool
	events chan []byte
}

type kind struct {
	api, name string
	count     int
	at        func(i int, pb bool) []byte
	typed     func(text string, pb bool) []byte
}

func kinds() map[string]kind {
	return map[string]kind{
		"pods": {"v1", "Pod", *pods, func(i int, pb bool) []byte { return podAt(i).encode(pb) }, typed[corev1.Pod]},

		"services":       {"v1", "Service", *services, serviceAt, typed[corev1.Service]},
		"endpointslices": {"discovery.k8s.io/v1", "EndpointSlice", *services, sliceAt, typed[discovery.EndpointSlice]},

		"serviceaccounts": {"v1", "ServiceAccount", *services + 1, accountAt, typed[corev1.ServiceAccount]},
		"namespaces":      {"v1", "Namespace", *namespaces, namespaceAt, typed[corev1.Namespace]},
		"nodes":           {"v1", "Node", nodes + 1, nodeAt, typed[corev1.Node]},

		"authorizationpolicies": {"security.istio.io/v1", "AuthorizationPolicy", *policies, policyAt, nil},
		"clusterspiffeids":      {"spire.spiffe.io/v1alpha1", "ClusterSPIFFEID", 1, spiffeIDAt, nil},
		"configmaps":            {api: "v1", name: "ConfigMap"},
		"secrets":               {api: "v1", name: "Secret"},
		"leases":                {api: "coordination.k8s.io/v1", name: "Lease"},
	}
}

func frame(event string, o []byte, pb bool) []byte {
	if !pb {
		return fmt.Appendf(nil, "{\"type\":%q,\"object\":%s}\n", event, o)
	}
	e := metav1.WatchEvent{Type: event}
	e.Object.Raw = o
	data := must(e.Marshal())
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
}

func emit(topic, event string, o func(pb bool) []byte) {
	apiMu.Lock()
	defer apiMu.Unlock()
	emitLocked(topic, event, o)
}

func emitLocked(topic, event string, o func(pb bool) []byte) {
	version.Add(1)
	for w := range watchers {
		if w.topic == topic {
			w.events <- frame(event, o(w.pb), w.pb)
		}
	}
}

func startAPI() (kubeconfig string) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(serveAPI))
	s.EnableHTTP2 = true
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	return write("kubeconfig", `{apiVersion: v1, kind: Config, current-context: c,
  contexts: [{name: c, context: {cluster: c, user: u}}], users: [{name: u, user: {token: t}}],
  clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %s}}]}`,
		s.URL, base64.StdEncoding.EncodeToString(ca))
}

func refuse(w http.ResponseWriter, code int, reason string) {
	w.WriteHeader(code)
	fmt.Fprintf(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":%q,"code":%d}`, reason, code)
}

func serveAPI(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if r.URL.Path == "/openid/v1/jwks" {
		fmt.Fprintf(w, `{"keys":[{"kty":"RSA","kid":"k","alg":"RS256","use":"sig","e":"AQAB","n":%q}]}`,
			base64.RawURLEncoding.EncodeToString(tokenKey().N.Bytes()))
		return
	}
	if r.URL.Path == "/apis" { // confirms that the CRDs that answer 404 are absent
		fmt.Fprint(w, `{"kind":"APIGroupList","apiVersion":"v1","groups":[]}`)
		return
	}
	_, rest, _ := strings.Cut(strings.Replace(r.URL.Path, "/v1alpha1/", "/v1/", 1), "/v1/")
	parts := append(strings.Split(rest, "/"), "")
	namespace := ""
	if parts[0] == "namespaces" && len(parts) > 3 {
		namespace = parts[1]
		parts = parts[2:]
	}
	resource := parts[0]
	name := parts[1]
	method := r.Method
	if r.URL.Query().Get("watch") != "" {
		method = "WATCH"
	}
	apiMu.Lock()
	requests[method+" "+cmp.Or(resource, "other")]++
	apiMu.Unlock()
	switch k, ok := kinds()[resource]; {
	case !ok || (resource == "authorizationpolicies" && k.count == 0):
		refuse(w, 404, "NotFound")
	case resource == "clusterspiffeids" && method == "PATCH": // of the status
		w.Write(k.at(0, false))
	case method == "WATCH":
		serveWatch(w, r, resource, k)
	case method == "GET" && name == "": // only probes for CRDs list
		fmt.Fprintf(w, `{"apiVersion":%q,"kind":"%sList","metadata":{"resourceVersion":%q},"items":[]}`,
			k.api, k.name, resourceVersion())
	default:
		serveStored(w, r, resource, namespace, name, k)
	}
}

func serveWatch(w http.ResponseWriter, r *http.Request, resource string, k kind) {
	q := r.URL.Query()
	pb := k.typed != nil && strings.Contains(r.Header.Get("Accept"), "protobuf")
	me := &watcher{resource, pb, make(chan []byte, 1<<16)}
	if name, ok := strings.CutPrefix(q.Get("fieldSelector"), "metadata.name="); ok {
		me.topic += "/" + name
	} else if strings.Contains(q.Get("fieldSelector"), "!=Running") {
		me.topic = "finished pods"
		k.count = 0
	}
	if me.pb {
		w.Header().Set("Content-Type", "application/vnd.kubernetes.protobuf;stream=watch")
	}
	var have [][]byte
	apiMu.Lock()
	watchers[me] = true
	for key, o := range stored {
		if strings.HasPrefix(key, resource+"/") && resource == "configmaps" {
			have = append(have, must(json.Marshal(o)))
		}
	}
	apiMu.Unlock()
	defer func() { apiMu.Lock(); delete(watchers, me); apiMu.Unlock() }()
	out := bufio.NewWriterSize(w, 64<<10)
	send := func(data []byte) { out.Write(data); apiBytes.Add(int64(len(data))) }
	bookmark := func(annotations string) {
		text := fmt.Sprintf(`{"apiVersion":%q,"kind":%q,"metadata":{"resourceVersion":%q,"annotations":{%s}}}`,
			k.api, k.name, resourceVersion(), annotations)
		if me.pb {
			send(frame("BOOKMARK", k.typed(text, true), true))
		} else if resource != "secrets" {
			send(frame("BOOKMARK", []byte(text), false))
		}
	}
	if q.Get("sendInitialEvents") == "true" {
		listing.Add(1)
		for i := 0; i < k.count && r.Context().Err() == nil; i++ {
			send(frame("ADDED", k.at(i, me.pb), me.pb))
		}
		for _, o := range have {
			send(frame("ADDED", o, false))
		}
		bookmark(`"k8s.io/initial-events-end":"true"`)
		listing.Add(-1)
	}
	for beat := time.Tick(time.Minute); ; {
		if len(me.events) == 0 {
			out.Flush()
			w.(http.Flusher).Flush()
		}
		select {
		case e := <-me.events:
			send(e)
		case <-beat:
			bookmark("")
		case <-r.Context().Done():
			return
		}
	}
}

// takeRequests returns the requests since the last call.
func takeRequests() map[string]int {
	apiMu.Lock()
	defer apiMu.Unlock()
	out := requests
	requests = map[string]int{}
	return out
}
