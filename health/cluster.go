package health

import "slices"

// Cluster is a cluster whose tokens are accepted.
type Cluster struct {
	Name     string `json:"name"`
	NotReady string `json:"notReady,omitempty"`
	WasReady bool   `json:"wasReady"` // at any time since startup
	// LacksSigningKey is set if the key set lacks the key of the server's own token, and TokenReview is off.
	LacksSigningKey bool `json:"lacksSigningKey,omitempty"`
}

// judgeClusters reports the clusters whose tokens the server cannot verify.
func judgeClusters(clusters []Cluster, at moment) (all []Finding) {
	anyReady := slices.ContainsFunc(clusters, func(c Cluster) bool { return c.NotReady == "" })
	for _, c := range clusters {
		switch {
		case c.NotReady == "" && c.LacksSigningKey:
			all = append(all, Found("cluster.token-keys", Critical, "cluster "+c.Name,
				"signs tokens with a key that its key set lacks"))
		case c.NotReady == "":
		case c.WasReady && anyReady:
			all = append(all, Found("cluster.lost", Warning, "cluster "+c.Name, "is no longer ready: %s", c.NotReady))
		case c.WasReady:
			all = append(all, Found("cluster.lost", Critical, "cluster "+c.Name,
				"is no longer ready, and no other cluster is: %s", c.NotReady))
		default:
			all = append(all, Found("cluster.not-ready", at.unlessStarting(Critical), "cluster "+c.Name,
				"has not been ready since the start: %s", c.NotReady))
		}
	}
	return all
}
