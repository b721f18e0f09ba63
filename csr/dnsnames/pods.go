package dnsnames

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/trust/hostname"
)

const (
	// optInLabel, with the value "true", gives a pod the names of its Services.
	optInLabel = "chancery.dev/dns-names"
	// statefulSetLabel is set by Kubernetes on the pods of a StatefulSet. Its value is the pod's name.
	statefulSetLabel = "statefulset.kubernetes.io/pod-name"
)

func optedIn(p *podwatch.Pod) bool { return p != nil && p.Labels[optInLabel] == "true" }

// PodsChanged returns a channel that is closed when OfPod may have other results, or nil if pods get no names.
func (g *Guard) PodsChanged() <-chan struct{} {
	if !g.settings.services {
		return nil
	}
	return g.changed.Next()
}

// OfPod returns the names of the Services that select a pod, if the pod has opted in. The oldest Service comes first,
// so that a new one does not change the first name. omitted is the reason for the first name that is left out. failure
// is set if the Services or the reserved names are not known now.
func (g *Guard) OfPod(clusterName string, hash []byte) (dns []string, omitted, failure *csr.Denial) {
	i := slices.IndexFunc(g.clusters, func(c *cluster) bool { return c.Name == clusterName })
	if !g.settings.services || i < 0 {
		return nil, nil, nil
	}
	c := g.clusters[i]
	now := time.Now()
	pod := c.Pod(hash)
	if !optedIn(pod) {
		return nil, nil, nil
	}
	if err := c.servicesCurrent(now); err != nil {
		return nil, nil, unavailable(err)
	}
	if d := g.available(now, c); d != nil {
		return nil, nil, d
	}
	for _, s := range c.selecting(pod) {
		for _, name := range g.namesOf(s, pod) {
			d := g.refuses(name)
			if _, err := hostname.Parse(name); d == nil && (err != nil || len(dns) == hostname.MaxNames) {
				d = &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonNameNotAllowed, Detail: fmt.Sprintf(
					"%q is invalid, or exceeds the limit of %d names", name, hostname.MaxNames)}
			}
			omitted = cmp.Or(omitted, d)
			if d == nil {
				dns = append(dns, name)
			}
		}
	}
	return dns, omitted, nil
}

// Names calls f with the DNS names of each pod that has any.
func (g *Guard) Names(f func(holder string, dns []string, commonName string)) {
	for _, c := range g.clusters {
		c.named.Range(func(_, value any) bool {
			pod := value.(*podwatch.Pod)
			if dns, _, _ := g.OfPod(c.Name, pod.Hash[:]); len(dns) > 0 {
				f("pod "+pod.Namespace+"/"+pod.Name, dns, "")
			}
			return true
		})
	}
}

// namesOf returns the names that a Service gives a pod. NAME and NAME.NAMESPACE are not among them: the first is the
// same in every namespace, and the second may be a public domain.
func (g *Guard) namesOf(s *object, pod *podwatch.Pod) []string {
	short := s.Name + "." + s.Namespace + ".svc"
	names := []string{short, short + "." + g.settings.clusterDomain}
	// Under a headless Service, a StatefulSet's pod also has a name of its own, such as db-0.db.prod.svc.
	if s.Spec.ClusterIP == "None" && pod.Labels[statefulSetLabel] == pod.Name {
		names = append(names, pod.Name+"."+names[0], pod.Name+"."+names[1])
	}
	return names
}

// selecting returns the Services that select a pod, oldest first.
func (c *cluster) selecting(pod *podwatch.Pod) (all []*object) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, s := range c.services[pod.Namespace] {
		if s.selects(pod.Labels) {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b *object) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
	return all
}

// followPods signals each change to the labels of a pod that has or had opted in.
func (c *cluster) followPods() *podwatch.Follower {
	put := func(p *podwatch.Pod) {
		if !optedIn(p) {
			if _, had := c.named.LoadAndDelete(p.UID); had {
				c.changed()
			}
		} else if old, had := c.named.Swap(p.UID, p); !had || old.(*podwatch.Pod).Template != p.Template {
			c.changed()
		}
	}
	return c.Pods.Subscribe("DNS names", podwatch.Needs{Labels: true}, podwatch.Handler{
		Put: put, Drop: func(p *podwatch.Pod) { c.named.Delete(p.UID) },
		Replace: func(all []*podwatch.Pod) {
			c.named.Clear()
			for _, p := range all {
				put(p)
			}
			c.changed()
		},
	})
}
