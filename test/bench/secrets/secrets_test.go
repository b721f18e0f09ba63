//go:build !noclientset

package secrets

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/certmanager"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var sizes = flag.String("certificates", "500,5000", "the numbers of Certificates")

const (
	perNamespace = 50
	limit        = time.Hour

	ownCA = `{apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: self}, spec: {selfSigned: {}}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: ca, namespace: cert-manager}
spec: {isCA: true, commonName: ca, secretName: ca, duration: 8760h, privateKey: {algorithm: ECDSA, size: 256},
  issuerRef: {kind: ClusterIssuer, name: self}}
---
{apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: chancery}, spec: {ca: {secretName: ca}}}`
)

func BenchmarkSecrets(b *testing.B) {
	process.Tool(b, "cert-manager")
	for size := range strings.SplitSeq(*sizes, ",") {
		n := pkitest.Must(strconv.Atoi(size))
		b.Run(size+"/cert-manager", func(b *testing.B) {
			r := start(b, "")
			r.Create(b, "---\n"+ownCA)
			r.Kubectl(b, "wait", "--for=condition=Ready", "--timeout=2m",
				"clusterissuers.cert-manager.io/chancery").Must()
			r.issue(b, n, "cert-manager.io")
		})
		b.Run(size+"/chancery", func(b *testing.B) {
			r := start(b, "certManager: {enabled: true}"+certmanager.QuickRotations)
			r.warmUp(b)
			r.issue(b, n, "chancery.dev")
			r.rotate(b, n)
		})
	}
}

// run is one cluster.
type run struct {
	*certmanager.Cluster
	manager *process.Process
}

func start(b *testing.B, config string) run {
	b.ReportMetric(0, "ns/op") // the time of the whole run says nothing
	c := certmanager.NewCluster(b, config)
	return run{c, c.StartCertManager(b)}
}

// warmUp waits until the replicas have found cert-manager's CRDs, which they look for every few seconds.
func (r run) warmUp(b *testing.B) {
	certificates := r.Dynamic.Resource(certmanager.Certificates).Namespace("default")
	first := certificate("default", "first", "chancery.dev")
	pkitest.Must(certificates.Create(b.Context(), first, metav1.CreateOptions{}))
	r.Kubectl(b, "wait", "--for=condition=Ready", "--timeout=2m", "-n", "default", "certificate/first").Must()
	pkitest.Must(0, certificates.Delete(b.Context(), "first", metav1.DeleteOptions{}))
}

func certificate(namespace, name, group string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": map[string]any{"name": name},
		"spec": map[string]any{
			"secretName": name, "dnsNames": []any{name + "." + namespace + ".svc"},
			"privateKey": map[string]any{"algorithm": "ECDSA", "size": int64(256)},
			"issuerRef":  map[string]any{"group": group, "kind": "ClusterIssuer", "name": "chancery"},
		},
	}}
}

// measure reports the time and the CPU times of some work.
func (r run) measure(b *testing.B, name string, work func()) {
	cpu := func() (manager, replicas time.Duration) {
		for _, replica := range r.Replicas {
			replicas += pkitest.Must(parts.CPUTime(replica.PID()))
		}
		return pkitest.Must(parts.CPUTime(r.manager.PID())), replicas
	}
	managerBefore, replicasBefore := cpu()
	began := time.Now()
	work()
	b.ReportMetric(time.Since(began).Seconds(), name+"-s")
	manager, replicas := cpu()
	b.ReportMetric((manager - managerBefore).Seconds(), name+"-manager-cpu-s")
	b.ReportMetric((replicas - replicasBefore).Seconds(), name+"-replicas-cpu-s")
}

// conditionTimes records when each object first had each condition.
type conditionTimes struct {
	mu    sync.Mutex
	first map[string]map[string]time.Time // by the condition's type, and the object's UID
}

func (r run) follow(b *testing.B, resource schema.GroupVersionResource) (_ *conditionTimes, stop func()) {
	client := r.Dynamic.Resource(resource)
	version := pkitest.Must(client.List(b.Context(), metav1.ListOptions{})).GetResourceVersion()
	w := pkitest.Must(watchtools.NewRetryWatcherWithContext(b.Context(), version,
		&cache.ListWatch{WatchFuncWithContext: client.Watch}))
	times := &conditionTimes{first: map[string]map[string]time.Time{"Approved": {}, "Ready": {}}}
	go func() {
		for e := range w.ResultChan() {
			if o, ok := e.Object.(*unstructured.Unstructured); ok && e.Type == watch.Modified {
				times.see(o)
			}
		}
	}()
	return times, w.Stop
}

func (t *conditionTimes) see(o *unstructured.Unstructured) {
	t.mu.Lock()
	defer t.mu.Unlock()
	conditions, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions")
	for _, c := range conditions {
		c := c.(map[string]any)
		first := t.first[c["type"].(string)]
		if uid := string(o.GetUID()); first != nil && c["status"] == "True" && first[uid].IsZero() {
			first[uid] = time.Now()
		}
	}
}

func (t *conditionTimes) awaitReady(b *testing.B, n int) {
	process.Within(b, limit, "all are ready", func() error {
		t.mu.Lock()
		defer t.mu.Unlock()
		if ready := len(t.first["Ready"]); ready < n {
			return fmt.Errorf("%d of %d are", ready, n)
		}
		return nil
	})
}

// answerTimes returns the sorted times from approval to answer.
func (t *conditionTimes) answerTimes() (all []time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for uid, ready := range t.first["Ready"] {
		all = append(all, ready.Sub(t.first["Approved"][uid]))
	}
	slices.Sort(all)
	return all
}

func (r run) issue(b *testing.B, n int, group string) {
	namespaceOf := func(i int) string { return fmt.Sprint("team-", i/perNamespace) }
	for i := 0; i < n; i += perNamespace {
		namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespaceOf(i)}}
		pkitest.Must(r.Client.CoreV1().Namespaces().Create(b.Context(), namespace, metav1.CreateOptions{}))
	}
	certificates, stopCertificates := r.follow(b, certmanager.Certificates)
	defer stopCertificates()
	requests, stopRequests := r.follow(b, certmanager.Requests)
	defer stopRequests()
	r.measure(b, "issue", func() {
		var creating errgroup.Group
		creating.SetLimit(4)
		for i := range n {
			creating.Go(func() error {
				o := certificate(namespaceOf(i), fmt.Sprint("web-", i), group)
				_, err := r.Dynamic.Resource(certmanager.Certificates).Namespace(namespaceOf(i)).
					Create(b.Context(), o, metav1.CreateOptions{})
				return err
			})
		}
		pkitest.Must(0, creating.Wait())
		certificates.awaitReady(b, n)
	})
	requests.awaitReady(b, n)
	times := requests.answerTimes()
	b.ReportMetric(times[len(times)/2].Seconds()*1000, "answer-p50-ms")
	b.ReportMetric(times[len(times)*99/100].Seconds()*1000, "answer-p99-ms")
}

// rotate replaces the root, and checks that each Secret then has the new one alone.
func (r run) rotate(b *testing.B, n int) {
	roots := func() map[string]int {
		counts := map[string]int{}
		all := pkitest.Must(r.Client.CoreV1().Secrets("").List(b.Context(),
			metav1.ListOptions{FieldSelector: "type=kubernetes.io/tls"}))
		for _, s := range all.Items {
			if s.Namespace != "default" {
				counts[string(s.Data["ca.crt"])]++
			}
		}
		return counts
	}
	before := roots()
	r.measure(b, "rotate", func() {
		r.Chancery(b, "rotate start --root").Must()
		r.AwaitRotation(b, limit)
	})
	for bundle, count := range roots() {
		if count != n || before[bundle] > 0 || len(pkitest.Must(trust.ParseCertificates([]byte(bundle)))) != 1 {
			b.Errorf("%d of %d Secrets have these roots:\n%s", count, n, bundle)
		}
	}
}
