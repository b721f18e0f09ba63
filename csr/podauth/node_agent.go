package podauth

import "github.com/chancery-project/chancery/csr"

// CheckNodeAgent returns a denial unless the caller is a node agent with a pod-bound token.
func (c *Cluster) CheckNodeAgent(caller csr.Caller) error {
	return c.checkNodeAgent(caller, "the mesh's workloads")
}
