package server

import "github.com/chancery-project/chancery/csr"

// openLinkerd assembles the services for Linkerd proxies, if linkerd.listen is set.
func (s *Server) openLinkerd(service *csr.Service) (err error) {
	if s.proxies, err = s.settings.linkerd.Open(service, s.own); s.proxies == nil {
		return err
	}
	// Further services register on s.proxies.Server, whose Peer method identifies their callers.
	return nil
}
