package server

import "github.com/chancery-project/chancery/internal/fleet/peers"

// globalExports is the file with each cluster's last known endpoints of global Services.
func (s *Settings) globalExports() string { return s.stateStore.Beside("mesh-global.json") }

// nameAtParent returns this CA's name in its fleet, or "" unless it follows a parent.
func (s *Settings) nameAtParent() string {
	if p := s.Parent; p != nil && p.Chancery != nil && p.Chancery.BundleKey != "" {
		return p.Chancery.Cluster
	}
	return ""
}

func (s *Server) openPeers() *peers.Exchange {
	x := peers.New(peers.Env{
		Group: s.mesh.Global(), Domain: s.settings.domain, Authority: s.authority, Own: s.own,
		Endorse: s.distributor.Endorse, Logger: s.logger,
	})
	s.add(x)
	return x
}
