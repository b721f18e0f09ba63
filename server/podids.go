package server

import (
	"cmp"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/spire/podids"
)

// openPodIDs opens the registrations of pods. A cluster that has them is not ready before they are known.
func openPodIDs(
	s *replicaState, all []*clusters.Cluster, byName map[string]csr.ClusterConfig, names *dnsnames.Guard,
	admins *remote.SVIDs,
) (*podids.Controller, error) {
	c := s.settings
	ids := podids.New(podids.Env{
		Domain: s.domain, Federated: s.federated, Rows: s.rows, Profile: c.profile, Names: names,
		Admins: admins, Authority: s.authority, ActorOf: access.ActorOf, RecordRead: s.reads.Record,
		TokenTTL: c.tokenTTL(), Logger: s.logger,
	})
	for i, cluster := range all {
		registrar, err := ids.Add(c.Clusters[i], cluster.Pods)
		if err != nil {
			return nil, err
		}
		if k, ok := byName[cluster.Name].Cluster.(*podauth.Cluster); ok && registrar != nil {
			k.SetRegistrar(registrar)
			cluster.Ready = func() error { return cmp.Or(k.Ready(), registrar.Ready()) }
		}
	}
	return ids, nil
}

// podIDProblems reports the ClusterSPIFFEIDs that cannot be applied in full.
func podIDProblems(ids *podids.Controller) []health.Finding {
	return health.Warn("pod.registration", "ClusterSPIFFEIDs", "are not fully in effect", ids.Problems()...)
}
