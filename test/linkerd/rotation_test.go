package linkerd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const quickRotations = `
profile: {defaultTTL: 10s, maxTTL: 10s}
publishing: {linkerd: true, kubeletSync: 1s, reread: 0s}`

// awaitPhase waits until the rotation is in a phase in which only the gate restarts is closed, naming exactly the given
// pods. It fails at once if the proxy's certificate has expired.
func (m *mesh) awaitPhase(want string, running *proxy, pods ...*corev1.Pod) {
	m.Helper()
	var names []string
	for _, p := range pods {
		names = append(names, podName(p))
	}
	slices.Sort(names)
	pace := time.NewTicker(time.Second / 2) // each check starts a process
	defer pace.Stop()
	check(m.T, process.Poll(timeout, func() (bool, error) {
		<-pace.C
		if now := time.Now(); now.After(running.expiry()) {
			return true, fmt.Errorf("%s was cut off", podName(running.pod))
		}
		phase, waiting := m.progress()
		named := slices.EqualFunc(waiting["restarts"], names, func(line, name string) bool {
			return strings.HasPrefix(line, name+": needs action: restart it")
		})
		if phase != want || !named || len(waiting) > min(1, len(pods)) {
			return phase == "done", fmt.Errorf("want %s and %q; got %s and %q", want, names, phase, waiting)
		}
		return false, nil
	}))
}

// restart replaces a proxy's pod with one that has the given roots.
func (m *mesh) restart(old *proxy, roots string, start func(*workload) *proxy) *proxy {
	next := start(m.inject(old.pod.Name+"x", old.pod.Spec.ServiceAccountName, roots))
	old.stop()
	m.terminate(old.pod)
	return next
}

// rotateRoot takes a root rotation through both rounds of restarts. It calls meanwhile, if not nil, during the first.
func (m *mesh) rotateRoot(start func(*workload) *proxy, meanwhile func()) {
	old := m.publishedRoots(1)
	web := start(m.inject("web", "web", old))
	control := m.controlPod("linkerd-destination")
	unstarted := m.inject("job", "job", old).pod // has never called, and would start with the old root
	m.started(control, time.Now())

	m.admin("rotate", "start", "--root").Must()
	both := m.publishedRoots(2)
	web = m.restart(web, old, start) // as if the injector had yet to see the new roots
	if meanwhile != nil {
		meanwhile()
	}
	m.awaitPhase("distribute", web, web.pod, control, unstarted)
	m.Logf("%s", m.admin("rotate", "status").MustOutput())

	web = m.restart(web, both, start)
	m.terminate(unstarted)
	m.awaitPhase("distribute", web, control)
	m.started(control, time.Now().Add(5*time.Second))

	m.awaitPhase("retire", web, web.pod, control)
	web = m.restart(web, m.publishedRoots(1), start)
	m.started(control, time.Now().Add(11*time.Second))
	m.awaitPhase("done", web)
	if web.roots == old {
		m.Error("the published root is still the old one")
	}
}

// The two meshes share an API server, so each also has to ignore the pods of the other.
func TestInvariant4RotationsWaitForRestarts(t *testing.T) {
	bin := chancery(t)
	api := apiserver.Start(t, "")
	t.Run("root", func(t *testing.T) {
		t.Parallel()
		m := newMesh(t, api, bin, "linkerd", "127.0.0.1")
		leader := m.addReplica("never", quickRotations)
		m.addReplica("never", quickRotations)
		m.rotateRoot(m.standIn, func() {
			if process.Full() {
				leader.Kill()
			} else {
				check(t, leader.Stop(t, timeout))
			}
			m.start(leader)
		})
		maps := must(api.Client.CoreV1().ConfigMaps(m.app).List(t.Context(),
			metav1.ListOptions{FieldSelector: "metadata.name=" + names.LinkerdConfigMap}))
		if len(maps.Items) > 0 {
			t.Error("the ConfigMap is also published outside the control namespace")
		}
	})
	t.Run("root without its key", func(t *testing.T) {
		t.Parallel()
		m := newMesh(t, api, bin, "adopted", "127.0.0.1")
		m.addReplica("never", quickRotations+"\nrotation: {crossSign: true}\nissuer: {tls: "+m.linkerdIssuer()+"}")
		web := m.standIn(m.inject("web", "web", m.publishedRoots(1)))
		m.admin("rotate", "start", "--root", "--new-root", "generate").Must()
		m.publishedRoots(2)
		if out, err := m.admin("rotate", "cross-certificate", "resume").CombinedOutput(); err == nil {
			t.Error("it resumes:", out)
		}
		m.awaitPhase("distribute", web, web.pod)
	})
	t.Run("migration", func(t *testing.T) {
		t.Parallel()
		m := newMesh(t, api, bin, "moving", "127.0.0.1")
		server := m.addReplica("always", quickRotations)
		web := m.standIn(m.inject("web", "web", m.publishedRoots(1)))
		m.admin("trust", "migrate", "start", "--to", "mesh.example").Must()
		m.awaitPhase("distribute", web, web.pod)
		web = m.restart(web, m.publishedRoots(2), m.standIn)
		m.awaitPhase("retire", web, web.pod)
		web = m.restart(web, m.publishedRoots(1), m.standIn)
		m.awaitPhase("done", web)
		leaf := must(m.certify(t.Context(), web.workload, server.linkerd)).Leaf
		if id := leaf.URIs[0].String(); id != "spiffe://mesh.example/ns/moving-app/sa/web" {
			t.Errorf("after the migration the proxy is %s", id)
		}

		serial := fmt.Sprintf("%x", leaf.SerialNumber.Bytes())
		process.Eventually(t, timeout, "the issuance log has the certificate", func() error {
			if found := m.admin("log", "search", "--since", "1h").MustOutput(); !strings.Contains(found, serial) {
				return fmt.Errorf("%s is not in:\n%s", serial, found)
			}
			return nil
		})
		m.admin("revoke", leaf.URIs[0].String()).Must()
		if _, err := m.certify(t.Context(), web.workload, server.linkerd); status.Code(err) != codes.PermissionDenied {
			t.Errorf("after the revocation: %v", err)
		}
	})
}

// rotateWithoutRestarts follows "Rotate the root" in the manual, up to the end of the rotation.
func (m *mesh) rotateWithoutRestarts(running *proxy) {
	m.Helper()
	m.admin("rotate", "start", "--root").Must()
	m.publishedRoots(2)
	m.admin("rotate", "cross-certificate", "resume").Must()
	m.awaitPhase("done", running)
	if out := m.admin("rotate", "status").MustOutput(); strings.Contains(out, "overridden") {
		m.Error(out)
	}
}

func TestARootRotationNeedsNoRestart(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	bin := chancery(t)
	m := newMesh(t, apiserver.Start(t, ""), bin, "linkerd", "127.0.0.1")
	for range 3 {
		m.addReplica("never", strings.ReplaceAll(quickRotations, "10s", "20s"))
	}
	web := m.standIn(m.inject("web", "web", m.publishedRoots(1)))
	control := m.controlPod("linkerd-destination")
	m.started(control, time.Now())
	m.rotateWithoutRestarts(web)
	next := m.publishedRoots(1)
	fresh := m.inject("fresh", "fresh", next)
	for _, r := range m.replicas {
		must(m.certify(t.Context(), web.workload, r.linkerd))
		must(m.certify(t.Context(), fresh, r.linkerd))
	}
	m.terminate(fresh.pod)
	if out, _ := m.admin("status").CombinedOutput(); strings.Contains(out, "cross") || strings.Contains(out, "Linkerd") {
		t.Errorf("a finding: %s", out)
	}
	const pods = ": linkerd-app/web, linkerd/linkerd-destination\n"
	if out, _ := m.admin("rotate", "status").CombinedOutput(); !strings.Contains(out, "which waits for them"+pods) {
		t.Error(out)
	}
	if out, err := m.admin("rotate", "cross-certificate", "stop").CombinedOutput(); err == nil ||
		!strings.Contains(out, "--force"+pods) {
		t.Fatalf("%v: %s", err, out)
	}
	m.admin("rotate", "cross-certificate", "stop", "--force").Must()
	m.awaitFinding("is no longer served")
	m.admin("rotate", "cross-certificate", "resume").Must()

	m.admin("rotate", "start", "--root").Must()
	both := m.publishedRoots(2)
	m.admin("rotate", "cross-certificate", "resume").Must()
	m.awaitPhase("distribute", web, web.pod, control)
	web = m.restart(web, both, m.standIn)
	m.started(control, time.Now())
	m.awaitPhase("done", web)
}
