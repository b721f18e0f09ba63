package naming

import "slices"

// Problems returns what is invalid or ignored in each of the cluster's objects that has a problem.
func (c *Cluster) Problems() map[Key][]string {
	c.engine.mu.Lock()
	defer c.engine.mu.Unlock()
	all := map[Key][]string{}
	for _, sp := range c.spaces {
		for _, kind := range []Kind{KindService, KindSlice, KindEntry} {
			_, sources := sp.of(kind)
			for name, s := range sources {
				if len(s.reported()) > 0 {
					all[Key{kind, sp.name, name}] = slices.Clone(s.problems)
				}
			}
		}
		for name, why := range sp.problems {
			all[Key{KindWorkload, sp.name, name}] = []string{why}
		}
	}
	return all
}
