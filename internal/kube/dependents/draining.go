package dependents

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/internal/lib/clock"
)

// drainTime is how long an injected Envoy keeps the connections of a listener that its agent has changed.
const drainTime = 10 * time.Minute

// Draining are the pods whose proxies have outlived their agent, and now have one of another release.
type Draining struct {
	Pods
	// First and Last are when the first and the last of them close the connections from before.
	First, Last time.Time
}

// release is the image of Chancery in a pod, and a time since which the pod has run it.
type release struct {
	image string
	since time.Time
}

// drainSurvey collects the agents and the injected pods, in any order.
type drainSurvey struct {
	agents   map[string]release // by node
	injected []injectedPod
}

type injectedPod struct {
	release
	namespace, name, node string
}

func (s *drainSurvey) add(p *pod) {
	if p.isAgent() {
		for _, c := range p.Status.ContainerStatuses {
			if c.Name == "agent" && c.State.Running != nil && c.RestartCount == 0 {
				s.agents[p.Spec.NodeName] = release{p.Spec.Containers[0].Image, c.State.Running.StartedAt.Time}
			}
		}
		return
	}
	i := slices.IndexFunc(p.Spec.InitContainers, func(c corev1.Container) bool { return c.Name == "chancery-init" })
	if i >= 0 && p.isInjected("") {
		injected := release{p.Spec.InitContainers[i].Image, p.CreationTimestamp.Time}
		s.injected = append(s.injected, injectedPod{injected, p.Namespace, p.Name, p.Spec.NodeName})
	}
}

func (s *drainSurvey) draining(now time.Time) (d Draining) {
	for _, p := range s.injected {
		agent := s.agents[p.node]
		closes := agent.since.Add(drainTime)
		if agent.image == p.image || agent.since.Before(p.since) || closes.Before(now) {
			continue
		}
		d.Group = d.With(p.namespace, p.name)
		if d.First.IsZero() || closes.Before(d.First) {
			d.First = closes
		}
		d.Last = clock.Later(d.Last, closes)
	}
	return d
}
