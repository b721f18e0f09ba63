package podauth

import "time"

// PodGone reports whether the watch has seen the pod with the given csr.PodHash terminate or be deleted.
func (c *Cluster) PodGone(hash []byte) bool {
	if c.pods == nil || len(hash) != len(podHash{}) {
		return false
	}
	now := time.Now()
	p, gone := c.pods.hashed(podHash(hash), now)
	return gone || (p != nil && !p.alive(now))
}
