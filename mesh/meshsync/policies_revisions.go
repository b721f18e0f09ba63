package meshsync

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// An agent rejects a policy set that was built from older Kubernetes resource versions than the set it has, as happens
// when it moves to a lagging replica. This file sends those versions with each set, and resends a rejected set once
// this server has caught up. On the wire, a resource version is a PolicyReading.

// Limits on reported resource versions.
const (
	MaxResourceVersions = 300
	PolicyKinds         = 3 // Istio's kinds; MaxResourceVersions covers them in 100 clusters
	maxKind             = 63
)

// revisionPoll is how often resource versions are polled while an agent has newer policies than this server.
const revisionPoll = time.Second

// ResourceVersion is the last resourceVersion observed for one policy kind in one cluster.
type ResourceVersion struct {
	Cluster, Kind string // Kind is as policy.Ref.GroupKind returns it
	Revision      uint64
	Failing       bool // the watch is failing
}

// FindVersion returns the resource version with the same cluster and kind as n.
func FindVersion(all []ResourceVersion, n *chanceryv1.PolicyReading) (ResourceVersion, bool) {
	i := slices.IndexFunc(all, func(r ResourceVersion) bool {
		return r.Cluster == n.GetCluster() && r.Kind == n.GetKind()
	})
	if i < 0 {
		return ResourceVersion{}, false
	}
	return all[i], true
}

// ofCluster returns the resource versions of an agent's cluster, or all of them if that cluster has none. If the agent
// compared those of other clusters too, it would reject changes in its own cluster from a server that has lost its
// watch of another.
func ofCluster(all []ResourceVersion, cluster string) []ResourceVersion {
	first := slices.IndexFunc(all, func(r ResourceVersion) bool { return r.Cluster == cluster })
	if first < 0 {
		return all
	}
	ofOtherCluster := func(r ResourceVersion) bool { return r.Cluster != cluster }
	if !slices.ContainsFunc(all, ofOtherCluster) {
		return all // streams share it
	}
	return slices.DeleteFunc(slices.Clone(all[first:]), ofOtherCluster)
}

// encodeVersions encodes the versions as fields of a PolicySet, for encodeHeader.
func encodeVersions(all []ResourceVersion) []byte {
	if len(all) == 0 {
		return nil
	}
	s := &chanceryv1.PolicySet{}
	for _, r := range all[:min(len(all), MaxResourceVersions)] {
		s.Readings = append(s.Readings, &chanceryv1.PolicyReading{Cluster: r.Cluster, Kind: r.Kind,
			Revision: r.Revision, Failing: r.Failing})
	}
	data, err := proto.Marshal(s)
	if err != nil {
		return nil // a name is not UTF-8; the agent then compares nothing
	}
	return data
}

// checkVersions validates the resource versions that an agent reports.
func checkVersions(all []*chanceryv1.PolicyReading) error {
	if n := len(all); n > MaxResourceVersions {
		return fmt.Errorf("%d resource versions reported; the limit is %d", n, MaxResourceVersions)
	}
	for _, r := range all {
		c := len(r.GetCluster())
		k := len(r.GetKind())
		if c == 0 || c > maxName || k == 0 || k > maxKind {
			return fmt.Errorf(
				"resource version has a cluster name of %d bytes and a kind of %d bytes; expected 1 to %d and 1 to %d",
				c, k, maxName, maxKind)
		}
	}
	return nil
}

// versionsSize estimates the memory of reported resource versions, for the quota.
func versionsSize(all []*chanceryv1.PolicyReading) int {
	return collect.Sum(all, func(r *chanceryv1.PolicyReading) int { return 100 + len(r.GetCluster()) + len(r.GetKind()) })
}

// current returns the sets of items and the resource versions of the same moment, so that the two are consistent. The
// caller holds mu.
func (d *PolicyRegistry) current(items []*policyItem) (sets []*policy.Set, read []ResourceVersion) {
	readSets := func() {
		for _, it := range items {
			it.changed.Store(false)
			sets = append(sets, it.current())
		}
	}
	if d.source.At == nil || len(items) == 0 {
		readSets()
	} else {
		read = d.source.At(readSets)
	}
	return sets, read
}

// resendWhenCaughtUp arranges to resend a set that the agent rejected as older, once the server has caught up. The
// caller holds mu.
func (d *PolicyRegistry) resendWhenCaughtUp(it *policyItem) {
	if len(it.failure().newer) > 0 && d.source.At != nil && !d.waiting {
		d.waiting = true
		go d.pollRevisions()
	}
}

// pollRevisions runs until no agent has newer policies.
func (d *PolicyRegistry) pollRevisions() {
	for d.resendIfAdvanced() {
		time.Sleep(revisionPoll)
	}
}

// resendIfAdvanced resends each rejected set for which the agent may now decide otherwise: one of the server's resource
// versions compares differently with the agent's than when the set was sent. It reports whether any agent still has
// newer policies.
func (d *PolicyRegistry) resendIfAdvanced() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting = false
	read := d.source.At(func() {})
	for it := range d.problems {
		newer := it.problem.newer
		if len(newer) == 0 {
			continue
		}
		d.waiting = true
		read := ofCluster(read, it.stream.cluster)
		advanced := func(n *chanceryv1.PolicyReading) bool {
			return compareRevision(it.read, n) != compareRevision(read, n)
		}
		if !it.resend && it.sent != nil && !slices.Equal(it.read, read) && slices.ContainsFunc(newer, advanced) {
			it.resend = true
			it.stream.wake()
		}
	}
	return d.waiting
}

// revisionState is how the server's resource version of one cluster and kind compares with an agent's: whether the
// server has one, whether it is at least the agent's, and whether its watch is failing.
type revisionState struct{ known, reaches, failing bool }

// compareRevision compares the agent's version n with the server's version of the same cluster and kind in read.
func compareRevision(read []ResourceVersion, n *chanceryv1.PolicyReading) revisionState {
	r, ok := FindVersion(read, n)
	if !ok {
		return revisionState{}
	}
	return revisionState{true, r.Revision >= n.GetRevision(), r.Failing}
}
