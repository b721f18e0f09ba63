package health

// Kubernetes holds the errors of a server's Kubernetes controllers, most of which run only on the leader.
type Kubernetes struct {
	Signing    string `json:"signingError,omitempty"`    // of PodCertificateRequests and CertificateSigningRequests
	Publishing string `json:"publishingError,omitempty"` // of roots
	Naming     string `json:"namingError,omitempty"`     // sources of secure naming that cannot be read
	Unread     bool   `json:"namingUnread,omitempty"`    // secure naming has never synced
	Mesh       string `json:"meshError,omitempty"`       // failing sources and invalid objects of the service registry
}

func judgeKubernetes(k Kubernetes, trustDomain string, at moment) (all []Finding) {
	if e := k.Signing; e != "" {
		all = append(all, Found("signing.failing", at.unlessStarting(Critical), "signer of trust domain "+trustDomain,
			"cannot sign Kubernetes requests: %s", e))
	}
	if e := k.Publishing; e != "" {
		all = append(all, Found("publishing.failing", Warning, "roots of trust domain "+trustDomain,
			"are not published everywhere in Kubernetes: %s", e))
	}
	if e := k.Mesh; e != "" {
		all = append(all, Found("mesh.failing", Warning, "service registry", "is incomplete or stale: %s", e))
	}
	switch e := k.Naming; {
	case e == "":
	case !k.Unread: // it has synced before
		all = append(all, Found("naming.failing", Warning, "secure naming of trust domain "+trustDomain,
			"uses cached data: %s", e))
	case !at.starting:
		all = append(all, Found("naming.failing", Critical, "secure naming of trust domain "+trustDomain,
			"has no data for any service: %s", e))
	default:
		all = append(all, Found("naming.failing", Unknown, "secure naming of trust domain "+trustDomain,
			"has no data for any service yet: %s", e))
	}
	return all
}
