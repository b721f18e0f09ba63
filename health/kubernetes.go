package health

// Kubernetes holds the errors of a server's Kubernetes controllers, most of which run only on the leader.
type Kubernetes struct {
	Signing    string `json:"signingError,omitempty"`    // of PodCertificateRequests and CertificateSigningRequests
	Publishing string `json:"publishingError,omitempty"` // of roots
	Naming     string `json:"namingError,omitempty"`     // sources of secure naming that cannot be read
	Unread     bool   `json:"namingUnread,omitempty"`    // secure naming has never synced
	Mesh       string `json:"meshError,omitempty"`       // failing sources and invalid objects of the service registry
}

func (s *State) judgeKubernetes() (all []Finding) {
	if e := s.Kubernetes.Signing; e != "" {
		all = append(all, Found("signing.failing", s.unlessStarting(Critical), "signer of trust domain "+s.TrustDomain,
			"cannot sign Kubernetes requests: %s", e))
	}
	if e := s.Kubernetes.Publishing; e != "" {
		all = append(all, Found("publishing.failing", Warning, "roots of trust domain "+s.TrustDomain,
			"are not published everywhere in Kubernetes: %s", e))
	}
	if e := s.Kubernetes.Mesh; e != "" {
		all = append(all, Found("mesh.failing", Warning, "service registry", "is incomplete or stale: %s", e))
	}
	switch e := s.Kubernetes.Naming; {
	case e == "":
	case !s.Kubernetes.Unread: // it has synced before
		all = append(all, Found("naming.failing", Warning, "secure naming of trust domain "+s.TrustDomain,
			"uses cached data: %s", e))
	case !s.Starting():
		all = append(all, Found("naming.failing", Critical, "secure naming of trust domain "+s.TrustDomain,
			"has no data for any service: %s", e))
	default:
		all = append(all, Found("naming.failing", Unknown, "secure naming of trust domain "+s.TrustDomain,
			"has no data for any service yet: %s", e))
	}
	return all
}
