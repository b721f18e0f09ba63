package podauth

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file finds the roots of Linkerd proxies. They come from an environment variable, which is immutable in a pod's
// spec, so the API server is the only evidence that is needed, on any replica and after any crash. The annotation
// linkerd.io/trust-root-sha256 can be edited, and a new key shows only that a container restarted, possibly with the
// same roots.

const (
	anchorsVariable = "LINKERD2_PROXY_IDENTITY_TRUST_ANCHORS"
	// startMargin is how long after a change of the ConfigMap a container must have started to have read it. It allows
	// for the kubelet's cache and clock.
	startMargin = 10 * time.Second
	// maxLag is how long the pod watch may have been closed for a rotation to rely on it.
	maxLag = 5 * time.Second
	// maxRootSets bounds the cache of parsed roots. A mesh has one or two sets.
	maxRootSets = 64
)

// linkerdRoots parses the roots in pods, and follows Linkerd's ConfigMap.
type linkerdRoots struct {
	namespace string
	watch     *kube.Watch

	mu      sync.Mutex                     // guards the rest
	parsed  map[[sha256.Size]byte][]string // the key IDs of roots, by the hash of their PEM text
	roots   []string                       // the key IDs of the roots in the ConfigMap; nil if it has none
	changed time.Time                      // when the ConfigMap got these roots, at the latest
}

// WatchLinkerd makes the cluster track the roots of Linkerd proxies, given the namespace of their control plane. Call
// it before Run. It returns false if pods are not watched.
func (c *Cluster) WatchLinkerd(namespace string) bool {
	if c.Index == nil {
		return false
	}
	l := &linkerdRoots{namespace: namespace, parsed: map[[sha256.Size]byte][]string{}}
	l.watch = &kube.Watch{
		Client: c.client.core, Scheme: c.client.scheme, Resource: "configmaps", Namespace: namespace, Logger: c.log,
		Fields: "metadata.name=" + names.LinkerdConfigMap,
		Object: &corev1.ConfigMap{}, List: func() runtime.Object { return &corev1.ConfigMapList{} },
		Put: l.put, Drop: func(runtime.Object) { l.put(&corev1.ConfigMap{}) },
		// The list has at most one ConfigMap. A missing one counts as empty.
		Replace: func(all []runtime.Object) { l.put(append(all, &corev1.ConfigMap{})[0]) },
		Hint: func(err error) error {
			if apierrors.IsForbidden(err) {
				return fmt.Errorf("%w; the service account needs permission to list and watch the ConfigMap %s/%s",
					err, namespace, names.LinkerdConfigMap)
			}
			return err
		},
	}
	c.Index.shared.Need(podwatch.Needs{Proxies: l.proxiesOf})
	c.linkerdRoots = l
	c.watches = append(c.watches, l.watch)
	return true
}

// put records the ConfigMap's roots. The time of their change comes from its managed fields, or else is the time at
// which this process sees it.
func (l *linkerdRoots) put(o runtime.Object) {
	m := o.(*corev1.ConfigMap)
	roots := l.parse(m.Data[names.LinkerdKey])
	written := lastWritten(&m.ObjectMeta, names.LinkerdKey)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !written.IsZero() {
		l.changed = written
	} else if !slices.Equal(roots, l.roots) {
		l.changed = time.Now()
	}
	l.roots = roots
}

// parse returns the key IDs of the certificates in PEM text. Like the proxy, it skips those that do not parse.
func (l *linkerdRoots) parse(text string) []string {
	rest := []byte(text)
	sum := sha256.Sum256(rest)
	l.mu.Lock()
	defer l.mu.Unlock()
	ids, cached := l.parsed[sum]
	if cached {
		return ids
	}
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && block.Type == "CERTIFICATE" {
			ids = append(ids, pki.ID(c))
		}
	}
	if len(l.parsed) >= maxRootSets {
		clear(l.parsed)
	}
	l.parsed[sum] = ids
	return ids
}

// proxiesOf returns a pod's proxies, including native sidecars. A proxy with literal roots in its spec has Roots. One
// that reads Linkerd's ConfigMap has only Started, because its roots are those of the ConfigMap at that time. A proxy
// whose roots come from elsewhere is left out.
func (l *linkerdRoots) proxiesOf(p *corev1.Pod) (all []podwatch.Proxy) {
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		var v corev1.EnvVar
		for _, e := range c.Env {
			if e.Name == anchorsVariable { // the last one counts
				v = e
			}
		}
		switch {
		case v.Value != "":
			if roots := l.parse(v.Value); roots != nil {
				all = append(all, podwatch.Proxy{Roots: roots})
			}
		case v.ValueFrom != nil && p.Namespace == l.namespace:
			ref := v.ValueFrom.ConfigMapKeyRef
			if ref != nil && ref.Name == names.LinkerdConfigMap && ref.Key == names.LinkerdKey {
				all = append(all, podwatch.Proxy{Started: startOf(p, c.Name)})
			}
		}
	}
	return all
}

// startOf returns when a container started, or the zero time if it is not running.
func startOf(p *corev1.Pod, container string) time.Time {
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.Name == container && s.State.Running != nil {
			return s.State.Running.StartedAt.Time
		}
	}
	return time.Time{}
}

func (l *linkerdRoots) configMap() (roots []string, changed time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.roots, l.changed
}

// LinkerdCluster returns the cluster's name.
func (c *Cluster) LinkerdCluster() string { return c.name }

// LinkerdHolders returns Linkerd's ConfigMap and the live pods with proxies, including pods that have yet to start. It
// returns an error if some may be missing.
func (c *Cluster) LinkerdHolders() ([]phases.LinkerdTrust, error) {
	w := c.Index
	now := time.Now()
	if c.linkerdRoots == nil {
		return nil, errors.New("the pods of Linkerd proxies are not watched")
	}
	if lag, listed := w.watch.Lag(now); !listed || lag > maxLag {
		return nil, fmt.Errorf("the pod watch of cluster %s is not up to date", c.name)
	}
	if err := c.linkerdRoots.watch.Err(); err != nil {
		return nil, err
	}
	roots, changed := c.linkerdRoots.configMap()
	all := []phases.LinkerdTrust{
		{Namespace: c.linkerdRoots.namespace, Name: names.LinkerdConfigMap, ConfigMap: true, Roots: roots, Started: changed},
	}
	for p := range w.all {
		if !p.alive(now) {
			continue
		}
		for _, x := range p.proxies() {
			h := phases.LinkerdTrust{Namespace: p.Namespace, Name: p.Name, Roots: x.Roots}
			if x.Roots == nil {
				if x.Started.IsZero() { // it reads the ConfigMap when it starts, which may be just now
					x.Started = now
				}
				h.Roots = roots
				h.Started = x.Started
				h.Stale = x.Started.Before(changed.Add(startMargin))
			}
			all = append(all, h)
		}
	}
	return all, nil
}

// ShowsRoots reports whether the pod with a csr.PodHash is live, and has a proxy whose roots are known from its spec or
// from Linkerd's ConfigMap.
func (c *Cluster) ShowsRoots(hash []byte) bool {
	if c.linkerdRoots == nil || len(hash) != len(podHash{}) {
		return false
	}
	roots, _ := c.linkerdRoots.configMap()
	p := c.Index.get(podHash(hash))
	return p != nil && p.alive(time.Now()) &&
		slices.ContainsFunc(p.proxies(), func(x podwatch.Proxy) bool { return x.Roots != nil || roots != nil })
}
