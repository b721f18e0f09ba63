package world

import (
	"bytes"
	"context"
	"maps"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/rotate/restarts"
)

// WatchLag is the longest time that a change takes to reach a server whose watch counts as current.
const WatchLag = 4 * time.Second

const templateHash = "7d4b9c5f6"

// Eviction is one that the API server has carried out.
type Eviction struct {
	Owner   *Owner
	Pod     *Pod
	Time    time.Time
	By      *Client
	Audited bool   // the server's audit log had a record of it beforehand
	Event   string // the message; empty if there is none
}

// watch has the states of the last seconds, oldest first. The servers see the oldest.
type watch []restarts.Snapshot

// shownPod is a pod as the API server shows it, with the values from which that was made.
type shownPod struct {
	*restarts.Pod
	from podState
}

type podState struct {
	started, ready, deleted time.Time
	annotation              string
}

// publish adds the present state to the watch. Caller holds mu.
func (m *Pods) publish() {
	s := restarts.Snapshot{Namespaces: maps.Clone(m.Namespaces)}
	for _, o := range m.Owners {
		for _, p := range o.Pods {
			state := podState{p.Started, p.Ready, p.Deleted, o.Annotation}
			if p.shown.Pod == nil || p.shown.from != state {
				p.shown = shownPod{o.show(p), state}
			}
			s.Pods = append(s.Pods, p.shown.Pod)
		}
	}
	keep := 1
	if m.Lagging.Get() != Working {
		keep = int(WatchLag / time.Second)
	}
	m.watch = append(m.watch[max(0, len(m.watch)+1-keep):], s)
}

// show describes a pod as the servers' watch does. Kubernetes has whole seconds.
func (o *Owner) show(p *Pod) *restarts.Pod {
	shown := &restarts.Pod{
		Profile: reload.ProfileOf(o.object(p)), Namespace: o.Namespace, Name: p.Name, UID: p.UID,
		Created: p.Created.Truncate(time.Second),
	}
	if !p.Deleted.IsZero() {
		shown.Deletion = p.Deleted.Add(stopTime).Truncate(time.Second)
	}
	return shown
}

// object returns the parts of a pod's object that matter for restarts.
func (o *Owner) object(p *Pod) *corev1.Pod {
	x := new(corev1.Pod)
	x.Annotations = map[string]string{reload.Annotation: o.Annotation}
	ref := metav1.OwnerReference{APIVersion: "apps/v1", Kind: o.Kind, Name: o.Name, Controller: new(true)}
	switch o.Kind {
	case "Deployment":
		ref.Kind, ref.Name = "ReplicaSet", o.Name+"-"+templateHash
		x.Labels = map[string]string{"pod-template-hash": templateHash}
	case "Job":
		ref.APIVersion = "batch/v1"
		x.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
	}
	if o.Kind != "" {
		x.OwnerReferences = []metav1.OwnerReference{ref}
	}
	x.Spec.Volumes = []corev1.Volume{{Name: "tls"}}
	if tls := &x.Spec.Volumes[0]; o.Secret != "" {
		tls.Secret = &corev1.SecretVolumeSource{SecretName: o.Secret}
	} else {
		attributes := map[string]string{volumes.Files: volumes.PEM}
		tls.CSI = &corev1.CSIVolumeSource{Driver: volumes.Driver, VolumeAttributes: attributes}
	}
	if o.EmptyDir {
		scratch := corev1.VolumeSource{EmptyDir: new(corev1.EmptyDirVolumeSource)}
		x.Spec.Volumes = append(x.Spec.Volumes, corev1.Volume{Name: "data", VolumeSource: scratch})
	}
	x.Spec.Containers = []corev1.Container{{Name: "app", VolumeMounts: []corev1.VolumeMount{{Name: "tls"}}}}
	if !p.Started.IsZero() {
		running := &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(p.Started.Truncate(time.Second))}
		state := corev1.ContainerState{Running: running}
		x.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: state}}
	}
	if !p.Ready.IsZero() {
		x.Status.Conditions = []corev1.PodCondition{{
			Type: corev1.PodReady, Status: corev1.ConditionTrue,
			LastTransitionTime: metav1.NewTime(p.Ready.Truncate(time.Second)),
		}}
	}
	return x
}

// UsePods makes the replicas follow a model from their next start on. Every other server then has an empty cluster.
func (c *CA) UsePods(m *Pods) {
	w := c.world
	for _, r := range c.Replicas {
		w.pods.Store(r.Host, m)
	}
	w.standIns.Store("pods", func(h *Host) any {
		found, _ := w.pods.LoadOrStore(h, new(Pods))
		client := &Client{Host: h, model: found.(*Pods)}
		client.model.Do(func() { client.Since = client.model.now })
		return client
	})
}

// Client is one server process's access to a Pods. It implements restarts.Cluster.
type Client struct {
	Host  *Host
	Since time.Time // when the process started

	model *Pods
	seen  restarts.Snapshot // guarded by the model's mutex
}

// call runs a request, unless the server cannot reach the API server.
func (c *Client) call(request func(*Pods) error) (err error) {
	m := c.model
	if m.Unreachable.Get() != Working || c.Host.killed.Get() != Working || c.Host.Link.Get() != Working {
		return errUnreachable
	}
	m.Do(func() { err = request(m) })
	return err
}

// Snapshot implements restarts.Cluster.
func (c *Client) Snapshot() (s restarts.Snapshot) {
	err := c.call(func(m *Pods) error {
		if len(m.watch) > 0 {
			c.seen = m.watch[0]
		}
		return nil
	})
	c.model.Do(func() { s = c.seen })
	s.Err = err
	return s
}

// Replicas implements restarts.Cluster.
func (c *Client) Replicas(_ context.Context, namespace string, owner reload.Owner) (n int, err error) {
	err = c.call(func(m *Pods) error {
		for _, o := range m.Owners {
			if o.Namespace == namespace && o.Kind == owner.Kind && o.Name == owner.Name {
				n = o.Replicas
			}
		}
		return nil
	})
	return n, err
}

// Evict implements restarts.Cluster. Like the API server, it evicts any pod that its budget does not protect.
func (c *Client) Evict(_ context.Context, seen *restarts.Pod, dryRun bool) error {
	return c.call(func(m *Pods) error {
		o, p := m.find(seen.UID)
		switch {
		case p == nil:
			return apierrors.NewNotFound(corev1.Resource("pods"), seen.Name)
		case !p.Deleted.IsZero():
		case o.Blocked || (o.Budget && o.Serving(p) < o.Replicas-1):
			return apierrors.NewTooManyRequests("the disruption budget allows no eviction", 0)
		case !dryRun:
			p.Deleted = m.now
			m.Evictions = append(m.Evictions, &Eviction{Owner: o, Pod: p, Time: m.now, By: c, Audited: c.audited(seen)})
		}
		return nil
	})
}

// audited reports whether the last eviction in the server's audit log is that of a pod.
func (c *Client) audited(p *restarts.Pod) bool {
	log, _ := os.ReadFile(c.Host.Path("audit.jsonl"))
	const action = "evict pod "
	last := bytes.LastIndex(log, []byte(action))
	return last >= 0 && bytes.HasPrefix(log[last:], []byte(action+p.Key()+" "))
}

func (m *Pods) find(uid string) (*Owner, *Pod) {
	for _, o := range m.Owners {
		for _, p := range o.Pods {
			if p.UID == uid {
				return o, p
			}
		}
	}
	return nil, nil
}

// Announce implements restarts.Cluster.
func (c *Client) Announce(_ context.Context, p *restarts.Pod, message string) error {
	return c.call(func(m *Pods) error {
		for _, e := range m.Evictions {
			if e.Pod.UID == p.UID {
				e.Event = message
			}
		}
		return nil
	})
}
