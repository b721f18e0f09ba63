package server

import (
	"net/url"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// openDNSNames opens the guard of workloads' DNS names and common names.
func openDNSNames(s *replicaState, byName map[string]csr.ClusterConfig) (*dnsnames.Guard, error) {
	c := s.settings
	env := dnsnames.Env{
		ServerNames: c.dns, HistoryFile: c.Storage.serverNamesFile(), Others: map[string]string{}, Logger: s.logger,
	}
	if p := c.Publishing; p != nil && p.Istio != nil {
		for _, name := range p.Istio.DNSNames {
			env.Others[name] = "istiod"
		}
	}
	if c.JWT != nil {
		if u, err := url.Parse(c.JWT.Issuer); err == nil && u.Hostname() != "" {
			env.Others[u.Hostname()] = "the issuer of JWT-SVIDs"
		}
	}
	for _, config := range c.Clusters {
		cluster := dnsnames.Cluster{Name: config.Name}
		if k, ok := byName[config.Name].Cluster.(*podauth.Cluster); ok {
			cluster.Pods = k.PodWatch()
			cluster.Pod = func(hash []byte) *podwatch.Pod { return podByHash(k, hash) }
			cluster.MaxOutage = k.MaxOutage()
		}
		env.Clusters = append(env.Clusters, cluster)
	}
	return c.dnsNames.Open(env)
}

// podByHash returns the pod whose UID has the hash, or nil. A later pod with the same name does not match.
func podByHash(k *podauth.Cluster, hash []byte) *podwatch.Pod {
	ref, found := k.Inspector.PodByHash(hash)
	if !found {
		return nil
	}
	if p := k.PodWatch().Get(ref.Namespace, ref.Name); p != nil && p.Hash == ref.Hash {
		return p
	}
	return nil
}
