package pods

import "github.com/chancery-project/chancery/policy"

// Details returns a pod's details or nil, and whether a Linkerd proxy watches its policies here. x may be nil.
func (x *Index) Details(cluster string, key Key) (_ *policy.Pod, watched bool) {
	if x == nil {
		return nil, false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if w := x.pods[cluster][key]; w != nil {
		return x.asEnforced(cluster, w).Pod, x.watchers[key] != nil
	}
	return nil, false
}
