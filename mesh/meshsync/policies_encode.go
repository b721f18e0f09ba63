package meshsync

import (
	"fmt"
	"hash/maphash"
	"maps"
	"reflect"
	"slices"
	"weak"

	"github.com/chancery-project/chancery/policy"
)

const maxSet = 3 << 20 // bytes of one set

// encodedSet is a set shared by all workloads that differ only in name. The cache holds it weakly.
type encodedSet struct {
	set  *policy.Set
	data []byte
}

var seed = maphash.MakeSeed()

// encode encodes a set without the pod's name, so that a workload's replicas share the bytes. The caller holds mu.
func (d *PolicyRegistry) encode(set *policy.Set) (*encodedSet, error) {
	key := hashOf(set)
	if e := d.cache[key].Value(); e != nil && sameButName(e.set, set) {
		return e, nil
	}
	nameless := *set
	nameless.Workload.Name = ""
	data, err := nameless.Encode()
	if err != nil {
		return nil, err
	}
	if len(data) > maxSet {
		return nil, fmt.Errorf("the workload's policy set is %d bytes long; the limit is %d", len(data), maxSet)
	}
	// Keys stay after their sets are collected. Remove those once the cache is much larger than the number of
	// workloads.
	if len(d.cache) > 2*len(d.entries)+64 {
		maps.DeleteFunc(d.cache, func(_ uint64, p weak.Pointer[encodedSet]) bool { return p.Value() == nil })
	}
	e := &encodedSet{set, data}
	d.cache[key] = weak.Make(e)
	return e, nil
}

// hashOf hashes a set, ignoring the pod's name.
func hashOf(set *policy.Set) uint64 {
	var h maphash.Hash
	h.SetSeed(seed)
	w := &set.Workload
	labels := uint64(0)
	for k, v := range w.Labels {
		labels += maphash.String(seed, k+"="+v) // in any order
	}
	maphash.WriteComparable(&h, [3]string{w.Namespace, w.ServiceAccount})
	maphash.WriteComparable(&h, [3]uint64{labels, set.Generation, uint64(len(set.Authorizations))})
	return h.Sum64()
}

// sameButName reports whether two sets are equal apart from the workload's name.
func sameButName(a, b *policy.Set) bool {
	v := a.Workload
	w := b.Workload
	v.Name = ""
	w.Name = ""
	return a.Generation == b.Generation && slices.Equal(a.Authorizations, b.Authorizations) &&
		slices.Equal(a.Requests, b.Requests) &&
		reflect.DeepEqual(a.Peer, b.Peer) && reflect.DeepEqual(v, w) && reflect.DeepEqual(a.Mesh, b.Mesh) &&
		reflect.DeepEqual(a.Ports, b.Ports)
}
