package dependents

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// socketAliases returns the further names of the agents' socket.
func socketAliases(r *Release) []string {
	if r.Agent == nil {
		return nil
	}
	return stringsAt(r.Agent.Config, "socketAliases")
}

// readsSPIFFEIDs reports whether the servers read ClusterSPIFFEIDs in the first cluster, which is their own.
func readsSPIFFEIDs(r *Release) bool {
	clusters := listAt(r.Server, "clusters")
	return len(clusters) > 0 && at(clusters[0], "clusterSPIFFEIDs") != nil
}

func (p *pod) mountsSPIFFE(string) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.CSI != nil && v.CSI.Driver == spiffeDriver
	})
}

// mountsSocket reports whether the pod mounts the socket under either name of the driver.
func (p *pod) mountsSocket(string) bool { return p.usesAgent("") || p.mountsSPIFFE("") }
