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
	c := g.cluster(clusterName)
	if !g.settings.services || c == nil {
		return nil, nil, nil
	}
	dns, denied, failure := g.ofPod(c, c.Pod(hash))
	if len(denied) > 0 {
		omitted = &csr.Denial{Code: codes.PermissionDenied, Reason: denied[0].Reason, Detail: denied[0].Detail}
	}
	return dns, omitted, failure
}

// DeniedName is the name of a Service that a pod has opted in to, and does not get.
type DeniedName struct {
	Cluster, Namespace, Pod string
	Name                    string
	Reason                  string // a Reason constant of package csr
	Detail                  string // a sentence that begins with the name
}

// ofPod is OfPod for a pod that may be nil, with every name that is left out.
func (g *Guard) ofPod(c *cluster, pod *podwatch.Pod) (dns []string, denied []DeniedName, failure *csr.Denial) {
	if !optedIn(pod) {
		return nil, nil, nil
	}
	now := time.Now()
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
				d = deny(csr.ReasonNameNotAllowed, name,
					fmt.Sprintf("is invalid, or exceeds the limit of %d names", hostname.MaxNames))
			}
			if d == nil {
				dns = append(dns, name)
			} else {
				denied = append(denied, DeniedName{c.Name, pod.Namespace, pod.Name, name, d.Reason, d.Detail})
			}
		}
	}
	return dns, denied, nil
}

// Denied returns the names that pods do not get now, by cluster, namespace and pod. It follows from the clusters'
// state, so all replicas agree.
func (g *Guard) Denied() (all []DeniedName) {
	for _, c := range g.clusters {
		c.named.Range(func(_, pod any) bool {
			_, denied, _ := g.ofPod(c, pod.(*podwatch.Pod))
			all = append(all, denied...)
			return true
		})
	}
	slices.SortStableFunc(all, func(a, b DeniedName) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Namespace, b.Namespace),
			cmp.Compare(a.Pod, b.Pod))
	})
	return all
}

// DeniedTo is like Denied for one pod, given its csr.PodHash.
func (g *Guard) DeniedTo(clusterName string, hash []byte) (denied []DeniedName) {
	if c := g.cluster(clusterName); c != nil && g.settings.services {
		_, denied, _ = g.ofPod(c, c.Pod(hash))
	}
	return denied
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
