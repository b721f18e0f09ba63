package server

import (
	"cmp"
	"context"
	"errors"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/kube/eviction"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/rotate/restarts"
)

// restartSettings is the validated group restarts.
type restartSettings struct {
	restarts.Settings
	cluster string // whose pods the gate restarts waits for, even if the servers may not evict them; empty for none
}

// podsStandIn returns what stands in for the cluster in a simulation, which has no API server.
func podsStandIn() (restarts.Cluster, bool) { return network.StandIn[restarts.Cluster]("pods") }

// parseRestarts validates the group restarts, which may be nil.
func parseRestarts(c *restarts.Config, all *clusters.Clusters) (s restartSettings, err error) {
	s.Settings, err = restarts.Parse(c)
	if _, simulated := podsStandIn(); err != nil || simulated {
		return s, err
	}
	cluster, err := all.WithServer("restarts.cluster", cmp.Or(cmp.Or(c, new(restarts.Config)).Cluster, all.Own()))
	if err != nil && s.Enabled {
		return s, err
	}
	s.cluster = cluster.Name
	return s, nil
}

// podRestarts restarts the pods that ask for it, and reports the annotations that cannot take effect.
type podRestarts struct {
	evidence   *restarts.Evidence // nil if no cluster's pods are followed
	components []Component
	checks     []health.Check
	cluster    string // whose pods evidence follows
}

// blocked says why the pod NAMESPACE/NAME needs a restart that it does not get, or returns "".
func (r podRestarts) blocked(cluster, pod string) string {
	if r.evidence == nil || cluster != r.cluster {
		return ""
	}
	return r.evidence.Blocked(pod)
}

// restartInputs are the components that restarts consult, besides the replica's state.
type restartInputs struct {
	distributor *distribute.Distributor
	clusters    []*clusters.Cluster
	secrets     *secretRenewals // nil if not configured
	linkerd     planner.Linkerd // optional
}

// openRestarts opens the restarts in their cluster, and the checks of the others.
func openRestarts(s *replicaState, in restartInputs) (r podRestarts, _ error) {
	c := s.settings
	o := restarts.Options{
		Settings: c.restarts.Settings, Domain: s.domain, Replica: s.authority, Revocations: in.distributor, Log: s.log,
		Logger: s.logger, Propagation: secretPropagation,
	}
	if c.publishing != nil {
		o.Propagation = c.publishing.Floor()
		o.RootsMap = c.publishing.MapIn(c.restarts.cluster)
	}
	if in.secrets != nil && (c.certManager == nil || c.certManager.Cluster.Name == c.restarts.cluster) {
		o.Secrets = in.secrets.cluster
		o.SecretsGate = in.secrets.Evidence
		o.Propagation = in.secrets.propagation
	}
	if in.linkerd != nil && in.linkerd.LinkerdCluster() == c.restarts.cluster {
		o.Linkerd = in.linkerd.LinkerdHolders
	}
	o.Cluster, _ = podsStandIn()
	for _, k := range in.clusters {
		if k.Pods == nil {
			continue
		}
		cluster := eviction.New(k.Pods)
		if k.Name != c.restarts.cluster {
			r.checks = append(r.checks, func() []health.Finding { return restarts.ProblemsOfOther(k.Name, cluster) })
			continue
		}
		o.Cluster = cluster
		k.Pods.Need(podwatch.Needs{Restarts: o.Settings.Enabled})
		if o.Settings.Enabled || o.RootsMap != "" { // the publisher has the same watch, and so the right to it
			watch := cluster.WatchNamespaces(s.logger.With("cluster", k.Name))
			r.components = append(r.components, func(ctx context.Context) error { watch.Run(ctx); return nil })
		}
	}
	switch {
	case o.Cluster != nil:
		controller := restarts.New(o)
		r.evidence = controller.Evidence
		r.cluster = c.restarts.cluster
		r.components = append(r.components, controller.Run)
		r.checks = append(r.checks, controller.Evidence.Problems)
	case o.Settings.Enabled:
		return r, errors.New("restarts: the pods of cluster " + c.restarts.cluster + " are not watched")
	}
	return r, nil
}
