package podauth

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
)

func TestANodeAgentAsksOnlyForALivePodOfItsNode(t *testing.T) {
	ordinary := agent(func(c *csr.Caller) { c.Namespace = "foo" })
	watched(t, func(w watching) {
		w.s.put(podAs("web-1", "uid-1", "node-2", "web"))
		synctest.Wait()
		for _, c := range []struct {
			caller               csr.Caller
			account, uid, reason string
		}{
			{agent(), "web", "uid-0", ""},
			{ordinary, "web", "uid-0", csr.ReasonNotNodeAgent},
			{agent(), "db", "uid-0", csr.ReasonNotOnNode},
			{agent(), "web", "uid-1", csr.ReasonNotOnNode},
			{agent(), "web", "uid-9", csr.ReasonNotOnNode},
		} {
			err := w.c.PodOnNode(w.Context(), c.caller, "foo", c.account, c.uid)
			tokentest.WantDenial(w, err, codes.PermissionDenied, c.reason)
		}
		_, _, _, err := w.c.PodRegistration(ordinary, "uid-0", "/web")
		tokentest.WantDenial(w, err, codes.PermissionDenied, csr.ReasonNotNodeAgent)
	})
}

func TestATruncatedListShowsNoPodToBeGone(t *testing.T) {
	watched(t, func(w watching) {
		w.s.with(func() { w.s.truncated = true })
		err := w.c.Alive(w.Context(), "foo", "web", "node-1", csr.PodHash("Kubernetes", "uid-9"))
		tokentest.WantDenial(w, err, codes.Unavailable, csr.ReasonPodUnknown)
		tokentest.WantDenial(w, w.c.OnNode(w.Context(), agent(), "foo", "db"), codes.Unavailable, csr.ReasonPodUnknown)
	}, func(s *apiServer, _ *Config) {
		p := podAs("ztunnel-1", "uid-z", "node-1", "ztunnel")
		p.Namespace = "istio-system"
		s.put(p)
	})
}

// The API server of these tests has no ServiceAccounts.
func TestADeletedServiceAccountAuthenticatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAPIServer(t)
		s.put(testPod())
		w := watching{t, s, newCluster(t, Config{
			Client: s.client(t), CheckAccounts: true, NodeAgents: []string{"istio-system/ztunnel"},
		})}
		w.gone(csr.ReasonAccountGone)
		err := w.c.PodOnNode(w.Context(), agent(), "foo", "web", "uid-0")
		tokentest.WantDenial(w, err, codes.PermissionDenied, csr.ReasonAccountGone)
		tokentest.WantDenial(w, w.c.AccountAlive(w.Context(), "foo", "vm", ""), codes.Unauthenticated, csr.ReasonTokenNoPod)

		// Without permission to look, the server cannot tell, for a pod's token as for a VM.
		s.with(func() { s.noAccounts = true })
		w.auth(codes.Unavailable, csr.ReasonPodUnknown)
		w.c = newCluster(t, Config{Client: s.client(t), CheckAccounts: true, AllowUnboundTokens: true})
		tokentest.WantDenial(w, w.c.AccountAlive(w.Context(), "foo", "vm", ""), codes.Unavailable, csr.ReasonPodUnknown)
	})
}

func TestLinkerdsProxiesAreUnknownWithoutACurrentWatch(t *testing.T) {
	c := newCluster(t, Config{Client: newAPIServer(t).client(t)})
	for _, want := range []string{"are not watched", "is not up to date"} {
		if _, err := c.LinkerdHolders(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		c.WatchLinkerd("linkerd")
	}
}

// noRegistrations is a registrar that gives no pod any.
type noRegistrations struct{ registrar }

func (noRegistrations) Terms(*podwatch.Pod, string) (csr.Terms, error) {
	return csr.Terms{}, refuse(csr.ReasonRegistration, "no such registration")
}

func TestAPodGetsOnlyItsRegistrations(t *testing.T) {
	watched(t, func(w watching) {
		w.c.SetRegistrar(noRegistrations{})
		_, _, _, err := w.c.PodRegistration(agent(), "uid-0", "/other")
		tokentest.WantDenial(w, err, codes.PermissionDenied, csr.ReasonRegistration)
	})
}

// changingRegistrations is a registrar whose epoch a test sets.
type changingRegistrations struct {
	registrar
	epoch atomic.Uint64
}

func (r *changingRegistrations) Epoch() (uint64, error) { return r.epoch.Load(), nil }

func (*changingRegistrations) Listed(*podwatch.Pod) []*chanceryv1.PodRegistration { return nil }

func TestANodeIsSignaledOnlyForAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAPIServer(t)
		own := podAs("ztunnel-1", agent().PodUID, "node-1", "ztunnel")
		own.Namespace = "istio-system"
		s.put(own)
		c := newCluster(t, Config{Client: s.client(t), NodeAgents: []string{"istio-system/ztunnel"}})
		r := new(changingRegistrations)
		c.SetRegistrar(r)
		run(t, c)
		settle()
		list, changed := c.NodePods(agent())
		for _, want := range []bool{false, true} {
			time.Sleep(2 * time.Second)
			got := false
			select {
			case <-changed:
				got = true
			default:
			}
			if got != want || list.GetError() != "" {
				t.Errorf("signaled: %t, want %t; the list's error is %q", got, want, list.GetError())
			}
			r.epoch.Add(1)
		}
	})
}

func TestOnlyAPodThatAsksForASignalHasItsStatusListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newAPIServer(t)
		own := podAs("ztunnel-1", agent().PodUID, "node-1", "ztunnel")
		own.Namespace = "istio-system"
		s.put(own)
		c := newCluster(t, Config{Client: s.client(t), NodeAgents: []string{"istio-system/ztunnel"}})
		run(t, c)
		p := podAs("web", "web-uid", "node-1", "web")
		p.Spec.Volumes = []corev1.Volume{{Name: "tls", VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{
			Driver: volumes.Driver, VolumeAttributes: map[string]string{volumes.Files: volumes.PEM},
		}}}}
		p.Spec.Containers = []corev1.Container{{Name: "app", VolumeMounts: []corev1.VolumeMount{{Name: "tls"}}}}
		s.put(p)
		settle()
		expect := func(when string, announced bool, want *chanceryv1.PodSignal) {
			before, _ := c.NodePods(agent())
			s.put(p.DeepCopy())
			settle()
			list, _ := c.NodePods(agent())
			listed := collect.Find(list.GetPods(), func(x *chanceryv1.NodePod) bool { return x.Name == "web" })
			if listed == nil || !proto.Equal(listed.Signal, want) || (list != before) != announced {
				t.Errorf("%s: got %v; the list is new: %t", when, listed, list != before)
			}
		}
		p = p.DeepCopy()
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name: "app", ContainerID: "cri-o://1", State: corev1.ContainerState{Running: new(corev1.ContainerStateRunning)},
		}}
		expect("without the annotation", false, nil)
		p.Annotations = map[string]string{reload.Annotation: "SIGHUP"}
		want := &chanceryv1.PodSignal{Name: "HUP", Container: "app", ContainerId: "cri-o://1", Volumes: []string{"tls"}}
		expect("with it", true, want)
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		want.Ready = true
		expect("once it is ready", true, want)
		p.Status.Conditions[0].LastTransitionTime.Time = time.Now()
		expect("after another change of its status", false, want)
		p.Annotations[reload.Annotation] = reload.Restart
		expect("with a restart instead", true, nil)
	})
}
