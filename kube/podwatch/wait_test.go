package podwatch

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/volumes"
)

// withFiles returns a running pod that mounts a volume with files, and has another that it does not mount.
func withFiles(subPath string) *corev1.Pod {
	o := replica("a")
	for _, name := range []string{"tls", "unused"} {
		o.Spec.Volumes = append(o.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{
			CSI: &corev1.CSIVolumeSource{Driver: volumes.Driver, VolumeAttributes: map[string]string{"files": "pem"}},
		}})
	}
	o.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "tls", SubPath: subPath}}
	return o
}

// recorded returns a pod's record, which must be the same from a list and from each kind of event.
func recorded(t *testing.T, o *corev1.Pod) *Pod {
	t.Helper()
	data, err := o.Marshal()
	var brief briefPod
	var detailed detailedPod
	if err != nil || brief.Unmarshal(data) != nil || detailed.Unmarshal(data) != nil {
		t.Fatal("cannot encode and decode the pod", err)
	}
	w := meshWatch()
	p := w.Record(o)
	if got := w.Record(&brief.Pod); !reflect.DeepEqual(got, p) || len(detailed.Spec.Containers) != 1 {
		t.Errorf("an event gives %+v, and a list %+v", got, p)
	}
	return p
}

func TestWhatAPendingPodWaitsFor(t *testing.T) {
	waiting := func(reason, message string) corev1.ContainerStatus {
		return corev1.ContainerStatus{State: corev1.ContainerState{
			Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message},
		}}
	}
	running := corev1.ContainerStatus{Started: new(true), State: corev1.ContainerState{
		Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(3000, 0)},
	}}
	untouched := waiting("PodInitializing", "")
	gated := waiting("CreateContainerConfigError", `failed to prepare subPath for volumeMount "`+volumes.Barrier+`"`)
	for name, c := range map[string]struct {
		proxy, own corev1.ContainerStatus
		want       *Wait
	}{
		"perhaps its volumes": {untouched, untouched, &Wait{2000, "", 1, nil}},
		"the proxy's image": {
			waiting("ErrImagePull", ""), untouched, &Wait{2000, "container chancery-proxy is in ErrImagePull", 1, nil},
		},
		"the gate":                  {running, gated, &Wait{3000, "it is not ready", 1, nil}},
		"its own image":             {running, waiting("ImagePullBackOff", ""), nil},
		"its own image, silently":   {running, untouched, nil},
		"its own Secret":            {running, waiting("CreateContainerConfigError", `secret "db" not found`), nil},
		"its own init container":    {running, running, nil},
		"that, and a crashed proxy": {waiting("CrashLoopBackOff", ""), running, nil},
	} {
		o := withFiles("")
		c.proxy.Name = dataplane.ProxyContainer
		o.Status = corev1.PodStatus{
			Phase: corev1.PodPending, InitContainerStatuses: []corev1.ContainerStatus{c.proxy, c.own},
			Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, LastTransitionTime: metav1.Unix(2000, 0)}},
		}
		if got := recorded(t, o).Wait; !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
		sandbox := corev1.PodCondition{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionTrue}
		o.Status.Conditions = append(o.Status.Conditions, sandbox)
		if got := recorded(t, o).Wait; got != nil && got.Proxy == "" {
			t.Errorf("%s: a pod with a sandbox waits for its volumes", name)
		}
		o.Spec.NodeName = ""
		if got := recorded(t, o).Wait; got != nil {
			t.Errorf("%s, unscheduled: got %+v", name, got)
		}
	}
}

func TestWhichInjectedContainerAPodWaitsFor(t *testing.T) {
	var (
		untouched = corev1.ContainerStatus{State: corev1.ContainerState{
			Waiting: &corev1.ContainerStateWaiting{Reason: "PodInitializing"},
		}}
		done     = corev1.ContainerStatus{State: corev1.ContainerState{Terminated: new(corev1.ContainerStateTerminated)}}
		running  = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Unix(3000, 0)}}
		starting = corev1.ContainerStatus{Started: new(false), State: running}
		started  = corev1.ContainerStatus{Started: new(true), State: running}
	)
	for want, all := range map[string][]corev1.ContainerStatus{
		"container chancery-init is still starting": {started, untouched, untouched},
		"it is not ready": {done, started, starting},
		"":                {done, started, started},
	} {
		for i, name := range []string{dataplane.InitContainer, dataplane.ProxyContainer, dataplane.DrainContainer} {
			all[i].Name = name
		}
		o := withFiles("")
		o.Status = corev1.PodStatus{
			Phase: corev1.PodPending, InitContainerStatuses: all, ContainerStatuses: []corev1.ContainerStatus{untouched},
		}
		if got := recorded(t, o).Wait; (got == nil) != (want == "") || (got != nil && *got != Wait{3000, want, 1, nil}) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

func TestOnlyASubPathWithTheSVIDFreezesIt(t *testing.T) {
	for subPath, want := range map[string]bool{"": false, "bundle.pem": false, "svid.pem": true, "..data": true} {
		if got := recorded(t, withFiles(subPath)).Frozen; got != want {
			t.Errorf("subPath %q: frozen is %t", subPath, got)
		}
	}
}

func TestWhichPodsCanLackAProxy(t *testing.T) {
	for name, change := range map[string]func(*corev1.Pod){
		"":             func(*corev1.Pod) {},
		"injected":     func(o *corev1.Pod) { o.Labels["chancery.dev/capture"] = "node" },
		"opted out":    func(o *corev1.Pod) { o.Labels[dataplane.InjectLabel] = "disabled" },
		"Istio's":      func(o *corev1.Pod) { o.Annotations["sidecar.istio.io/status"] = "{}" },
		"static":       func(o *corev1.Pod) { o.Annotations[corev1.MirrorPodAnnotationKey] = "x" },
		"host network": func(o *corev1.Pod) { o.Spec.HostNetwork = true },
	} {
		o := replica("a")
		o.Spec.HostNetwork = false
		clear(o.Annotations)
		if change(o); meshWatch().Record(o).Injectable != (name == "") {
			t.Errorf("the pod %q is judged wrongly", name)
		}
	}
}
