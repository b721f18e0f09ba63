package server

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// openDistribution connects the sources of bundles, naming and the extensions' resources to the agents. naming
// may be nil.
func openDistribution(
	s *replicaState, all []*clusters.Cluster, byName map[string]csr.ClusterConfig,
	naming *namingserver.Controller, hooks *Hooks,
) *distribute.Distributor {
	c := s.settings
	var renewalAge time.Duration
	for _, cluster := range byName {
		renewalAge = max(renewalAge, cluster.RenewalAge())
	}
	config := distribute.Config{
		Domain: s.domain, Authority: s.authority, Sealer: s.sealer, Keys: s.keys.Store(), Own: s.certificate,
		Log: s.log, Issuance: s.issuance, StatusRecords: s.statusRecords, ActorOf: access.ActorOf,
		Clusters: slices.Collect(maps.Keys(byName)), RenewalAge: renewalAge, Extensions: hooks.Sync,
		Profile: c.profile, Logger: s.logger, Metrics: s.registry,
		ConsumersFile: filepath.Join(c.State.Dir, "consumers.sealed"),
		ReissueRate:   c.Rotation.ReissueRate, AwaitDelivered: c.Rotation.AwaitDelivered,
		Siblings: c.Siblings, SiblingsDir: c.State.Dir, KeyStores: s.keys,
		Nodes: rememberNode(c.State.Dir, s.logger),
	}
	if naming != nil {
		config.Naming = naming.Source()
	}
	d := distribute.Open(config)
	d.Siblings().Set().Declare(c.Siblings != nil)
	if file := c.crlFile(); file != "" {
		d.Siblings().Set().Adopt(file)
	}
	for _, cluster := range all {
		cluster.OnTerminated(d.Consumers().Liveness.PodTerminated)
	}
	if naming != nil {
		naming.OnChange(func(services ...string) {
			d.Agents().Naming.Changed(services...)
			for _, changed := range hooks.NamingChanged {
				changed(services...)
			}
		})
	}
	return d
}

// openNaming creates the controller of secure naming, which must be configured.
func openNaming(s *replicaState, all []*clusters.Cluster) (*namingserver.Controller, error) {
	return s.settings.naming.Open(namingserver.Env{
		Authority: s.authority, Domain: s.domain, Aliases: s.settings.aliases, PodWatch: clusters.PodWatches(all),
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry,
	})
}

// openEvents creates a recorder of Kubernetes Events for each cluster with API server access. Each source returns the
// function that lists its notices for a cluster.
func openEvents(
	s *replicaState, pods podwatch.Shared, sources []func(cluster string) func() []events.Notice,
) (all []*events.Recorder, _ error) {
	for i, c := range s.settings.Clusters {
		if c.Kubeconfig == "" && !c.InCluster {
			continue
		}
		var lists []func() []events.Notice
		for _, source := range sources {
			lists = append(lists, source(c.Name))
		}
		r, err := events.New(pods(c.Name).API(), func() (notices []events.Notice) {
			for _, list := range lists {
				notices = append(notices, list()...)
			}
			return notices
		}, s.authority.IsLeader, s.logger.With("cluster", c.Name))
		if err != nil {
			return nil, fmt.Errorf("clusters[%d]: %w", i, err)
		}
		all = append(all, r)
	}
	return all, nil
}
