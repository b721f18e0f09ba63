package podwatch

import (
	"cmp"
	"crypto/sha256"
	"net/netip"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/chancery-project/chancery/kube/reload"
)

// Pod is the record of a pod. It is immutable, and takes about 220 bytes besides its Template.
type Pod struct {
	*Template
	Name, UID, Node string
	Hash            [16]byte // see Config.Hash
	Addresses       []netip.Addr
	// Running means that its phase is Pending or Running. Ready is false once it is being deleted.
	Running, Ready bool
	Pending        bool  // its phase is Pending
	Wait           *Wait // nil unless it may be waiting for Chancery

	created  int64     // in Unix seconds
	deletion int64     // in Unix nanoseconds; 0 if nobody deleted it
	optional *optional // nil if it would be empty
}

// optional holds the parts of a record that most servers do not need.
type optional struct {
	proxies []Proxy
	reload  *reload.Profile
	details string    // see detailsOf
	shared  *optional // keeps the shared details in the watch's weak map
}

func (o *optional) equal(to *optional) bool {
	return o == to || (o != nil && to != nil && o.details == to.details && reflect.DeepEqual(o.proxies, to.proxies) &&
		reflect.DeepEqual(o.reload, to.reload))
}

// Proxy is a container with Linkerd's roots.
type Proxy struct {
	Roots   []string  // from the pod's spec; nil if it reads the ConfigMap
	Started time.Time // if it reads the ConfigMap; zero if it is not running
}

// Created returns when the pod was created.
func (p *Pod) Created() time.Time { return time.Unix(p.created, 0).UTC() }

// Deletion returns when the pod is or was to be gone, if it is being deleted.
func (p *Pod) Deletion() (_ time.Time, deleted bool) {
	return time.Unix(0, p.deletion), p.deletion != 0
}

// Proxies returns the result of Needs.Proxies.
func (p *Pod) Proxies() []Proxy {
	if p.optional == nil {
		return nil
	}
	return p.optional.proxies
}

// Reload returns the pod's profile if it has the annotation chancery.dev/reload, or with Needs.Restarts. Otherwise it
// returns nil.
func (p *Pod) Reload() *reload.Profile {
	if p.optional == nil {
		return nil
	}
	return p.optional.reload
}

// CompareAge orders the pods of a namespace, oldest first.
func CompareAge(x, y *Pod) int {
	if x.created != y.created {
		return cmp.Compare(x.created, y.created)
	}
	return cmp.Compare(x.Name, y.Name)
}

// GetObjectKind lets a record pass through a watch in place of the full object.
func (p *Pod) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

// DeepCopyObject returns p, which is immutable.
func (p *Pod) DeepCopyObject() runtime.Object { return p }

// Record reduces a pod to its record. If the watch already has an equal record, Record returns that one, so that
// callers can detect a change by comparing pointers.
func (w *Watch) Record(o *corev1.Pod) *Pod {
	p := &Pod{
		Template: w.templates.of(o, &w.needs), Name: o.Name, UID: string(o.UID), Node: Intern(o.Spec.NodeName),
		Running: o.Status.Phase == corev1.PodPending || o.Status.Phase == corev1.PodRunning,
		Pending: o.Status.Phase == corev1.PodPending, Wait: waitOf(o),
		created: o.CreationTimestamp.Unix(),
	}
	if o.DeletionTimestamp != nil {
		p.deletion = o.DeletionTimestamp.UnixNano()
	}
	if w.config.Hash != nil {
		p.Hash = w.config.Hash(p.UID)
	}
	if w.needs.Mesh || w.needs.Labels {
		p.Addresses = AddressesOf(&o.Status)
	}
	p.Ready = w.needs.Mesh && p.deletion == 0 && ready(&o.Status)
	if w.needs.Details {
		data := detailsOf(o)
		p.optional = w.details.get(sha256.Sum256(data), func() *optional { return &optional{details: string(data)} })
	}
	p.optional = w.withOwnParts(o, p.details(), p.optional)
	old := w.Get(p.Namespace, p.Name)
	if old == nil || old.UID != p.UID {
		both := p.Name + p.UID // one allocation wastes less than two
		p.Name, p.UID = both[:len(p.Name)], both[len(p.Name):]
		return p
	}
	sameState := old.Running == p.Running && old.Ready == p.Ready && old.Pending == p.Pending &&
		reflect.DeepEqual(old.Wait, p.Wait)
	sameTimes := old.created == p.created && old.deletion == p.deletion
	samePlace := old.Node == p.Node && slices.Equal(old.Addresses, p.Addresses)
	if old.Template == p.Template && sameState && sameTimes && samePlace && old.optional.equal(p.optional) {
		return old // most updates change only other parts of the status
	}
	p.Name = old.Name
	p.UID = old.UID // reuse the strings, because indexes still refer to the old ones
	return p
}

// withOwnParts returns a pod's optional parts. shared has those that its replicas have in common, and may be nil.
func (w *Watch) withOwnParts(o *corev1.Pod, details string, shared *optional) *optional {
	own := optional{details: details, shared: shared}
	if w.needs.Proxies != nil {
		own.proxies = w.needs.Proxies(o)
	}
	if w.needs.Restarts || o.Annotations[reload.Annotation] != "" {
		own.reload = reload.ProfileOf(o)
	}
	if own.proxies == nil && own.reload == nil {
		return shared
	}
	return new(own)
}

func ready(s *corev1.PodStatus) bool {
	return slices.ContainsFunc(s.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// AddressesOf returns a pod's distinct addresses, which the API server has validated.
func AddressesOf(s *corev1.PodStatus) (all []netip.Addr) {
	add := func(text string) {
		if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" && !slices.Contains(all, a.Unmap()) {
			all = append(all, a.Unmap())
		}
	}
	if s.PodIP != "" {
		add(s.PodIP)
	}
	for _, ip := range s.PodIPs {
		add(ip.IP)
	}
	return all
}
