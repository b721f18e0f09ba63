//go:build linux

package linkerd

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// cartNetwork has the addresses of cart's pods in TestRealProxyIsRestarted. Those of web's begin at 192.0.2.64.
const cartNetwork = "192.0.2.32/27"

// The servers, the API server with its evictions, and the proxies are real. The test stands in for the controllers, the
// kubelet, and Linkerd's injector and destination service.
func TestRealProxyIsRestarted(t *testing.T) {
	if os.Getenv("LINKERD_PROXY_BIN") == "" {
		t.Skip("LINKERD_PROXY_BIN does not name a linkerd2-proxy binary")
	}
	bin := chancery(t)
	if !isolate(t, bin) {
		return
	}
	m := newMesh(t, apiserver.Start(t, ""), bin, "linkerd", serverIP)
	m.installCRDs()
	m.addReplica("never", "publishing: {linkerd: true, kubeletSync: 1s, reread: 0s}\nrestarts: {}\n"+
		"profile: {defaultTTL: 1m, maxTTL: 1m}\npolicy: {clusters: [{name: Kubernetes}]}")
	m.proxyEnv = []string{"LINKERD2_PROXY_IDENTITY_MIN_REFRESH=1s", "LINKERD2_PROXY_IDENTITY_MAX_REFRESH=5s"}
	m.apply(cartServers)
	m.permit("web")
	m.kubectl("annotate", "namespace", m.app, reload.Annotation+"="+reload.Restart)
	old := m.publishedRoots(1)
	d := &deployments{mesh: m, pods: map[string]*realProxy{}}
	for _, name := range []string{"cart", "web"} {
		m.kubectl("create", "deployment", name, "--image", "app", "--replicas", "2")
		d.add(name)
		d.add(name)
	}
	process.Eventually(t, timeout, "each pod of web reaches each of cart", func() error {
		_, err := d.callAll()
		return err
	})
	defer d.keepCalling()()

	t.Log(m.admin("rotate", "plan", "--root").MustOutput())
	m.admin("rotate", "start", "--root").Must()
	began := time.Now()
	evictions := map[string]int{}
	pace := time.Tick(time.Second) // each check starts a process
	process.Eventually(t, 10*time.Minute, "the rotation is done", func() error {
		<-pace
		phase, waiting := m.progress()
		for _, name := range d.replaceEvicted() {
			evictions[phase+" "+name]++
		}
		if phase != "done" {
			return fmt.Errorf("%s waits for %q", phase, waiting)
		}
		return nil
	})
	t.Logf("the rotation took %v, with the evictions %v", time.Since(began).Round(time.Second), evictions)
	want := map[string]int{"distribute cart": 2, "distribute web": 2, "retire cart": 2, "retire web": 2}
	if !maps.Equal(evictions, want) {
		t.Errorf("want the evictions %v", want)
	}
	roots := m.publishedRoots(1)
	for _, p := range d.pods {
		if p.roots != roots || roots == old {
			t.Errorf("%s has other roots than the new one", podName(p.pod))
		}
	}
	if _, err := d.callAll(); err != nil {
		t.Error(err)
	}
}

// deployments keeps the pods of cart and web running.
type deployments struct {
	*mesh
	created int

	mu   sync.Mutex            // is held during calls, so a pod stops gracefully
	pods map[string]*realProxy // the ready ones, by address
}

// add starts a pod of a Deployment, whose proxy gets the roots that the ConfigMap has now.
func (d *deployments) add(name string) {
	d.created++
	d.adapt = func(p *corev1.Pod) {
		p.Labels["pod-template-hash"] = "1"
		p.OwnerReferences = []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name + "-1", UID: "1", Controller: new(true)},
		}
	}
	roots := must(d.Client.CoreV1().ConfigMaps(d.control).Get(d.Context(), names.LinkerdConfigMap, metav1.GetOptions{}))
	w := d.inject(fmt.Sprint(name, "-1-", d.created), name, roots.Data[names.LinkerdKey])
	d.started(w.pod, time.Now())
	var p *realProxy
	var ip string
	if name == "cart" {
		ip = fmt.Sprint("192.0.2.", 32+d.created)
		p = d.startCart(w, ip)
	} else {
		ip = fmt.Sprint("192.0.2.", 64+d.created)
		p = d.startCaller(w, ip, cartNetwork)
	}
	d.kubectl("patch", "pod", w.pod.Name, "--subresource", "status", "-p", fmt.Sprintf(
		`{"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %q}]}}`,
		time.Now().UTC().Format(time.RFC3339)))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pods[ip] = p
}

// replaceEvicted replaces the pods that the API server has evicted, and returns the name of each one's Deployment.
func (d *deployments) replaceEvicted() (owners []string) {
	pods := d.Client.CoreV1().Pods(d.app)
	for ip, p := range maps.Clone(d.pods) {
		o := must(pods.Get(d.Context(), p.pod.Name, metav1.GetOptions{}))
		evicted := slices.ContainsFunc(o.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Reason == "EvictionByEvictionAPI"
		})
		if !evicted || o.DeletionTimestamp == nil {
			continue
		}
		d.mu.Lock()
		delete(d.pods, ip)
		d.mu.Unlock()
		p.stop()
		d.terminate(o)
		check(d.T, pods.Delete(d.Context(), o.Name, *metav1.NewDeleteOptions(0)))
		d.add(o.Spec.ServiceAccountName)
		owners = append(owners, o.Spec.ServiceAccountName)
	}
	return owners
}

// callAll connects from each pod of web to each of cart, up to the first failure. The port is opaque and admits only
// web's identity, so each call has a handshake between two proxies.
func (d *deployments) callAll() (calls int, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for from, web := range d.pods {
		for to, cart := range d.pods {
			if web.pod.Spec.ServiceAccountName != "web" || cart.pod.Spec.ServiceAccountName != "cart" {
				continue
			}
			calls++
			if answer, err := call(from, to, greeterPort); answer != to {
				return calls, fmt.Errorf("%s got %q and %v from %s", web.pod.Name, answer, err, cart.pod.Name)
			}
		}
	}
	return calls, nil
}

// keepCalling fails the test for each call that is lost before stop.
func (d *deployments) keepCalling() (stop func()) {
	ctx, cancel := context.WithCancel(d.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		sent, lost := 0, 0
		for tick := time.Tick(time.Second / 2); ctx.Err() == nil; <-tick {
			calls, err := d.callAll()
			if sent += calls; err != nil {
				lost++
				d.Error(err)
			}
		}
		d.Logf("%d of %d calls lost", lost, sent)
	})
	return func() { cancel(); wg.Wait() }
}
