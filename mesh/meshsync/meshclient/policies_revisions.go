package meshclient

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
)

const (
	maxResourceVersions = 300
	maxCluster          = 253
	maxKind             = 63
)

// revisionKey identifies a watch. Versions are compared per cluster and kind: with a single number, a server whose
// watch of one kind hangs would look current because of another kind.
type revisionKey struct{ cluster, kind string }

// resourceVersions holds the highest resourceVersion observed by each watch. It is immutable.
type resourceVersions map[revisionKey]uint64

// storedVersion is the stored form of one entry of resourceVersions.
type storedVersion struct {
	Cluster  string `json:"cluster"`
	Kind     string `json:"kind"`
	Revision uint64 `json:"revision"`
}

// add validates a resource version and adds it. It may be called only while the map is being built.
func (r resourceVersions) add(one storedVersion) error {
	at := revisionKey{one.Cluster, one.Kind}
	_, duplicate := r[at]
	validCluster := one.Cluster != "" && len(one.Cluster) <= maxCluster
	validKind := one.Kind != "" && len(one.Kind) <= maxKind
	switch {
	case len(r) >= maxResourceVersions:
		return fmt.Errorf("more than %d resource versions", maxResourceVersions)
	case !validCluster || !validKind:
		return fmt.Errorf(
			"resource version has a cluster name of %d bytes and a kind of %d bytes; expected 1 to %d and 1 to %d",
			len(one.Cluster), len(one.Kind), maxCluster, maxKind)
	case duplicate:
		return fmt.Errorf("duplicate resource version for %s in cluster %q", one.Kind, one.Cluster)
	}
	r[at] = one.Revision
	return nil
}

// fileVersions validates the resource versions of a cache file.
func fileVersions(kept []storedVersion) (resourceVersions, error) {
	all := resourceVersions{}
	for _, one := range kept {
		if err := all.add(one); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// updateVersions validates the resource versions of a server's update.
func updateVersions(sent []*chanceryv1.PolicyReading) (resourceVersions, error) {
	all := resourceVersions{}
	for _, s := range sent {
		if err := all.add(storedVersion{s.GetCluster(), s.GetKind(), s.GetRevision()}); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// list returns the resource versions in their stored form, sorted.
func (r resourceVersions) list() (all []storedVersion) {
	for at, revision := range r {
		all = append(all, storedVersion{at.cluster, at.kind, revision})
	}
	slices.SortFunc(all, func(x, y storedVersion) int {
		return cmp.Or(strings.Compare(x.Cluster, y.Cluster), strings.Compare(x.Kind, y.Kind))
	})
	return all
}

// with returns the resource versions to remember once a set with the versions sent is accepted. It keeps the higher
// value of each, unless the set was accepted although it is older.
func (r resourceVersions) with(sent resourceVersions, acceptedOlder bool) resourceVersions {
	next := resourceVersions{}
	maps.Copy(next, r)
	for at, n := range sent {
		if acceptedOlder || n > next[at] {
			next[at] = n
		}
	}
	if len(next) > maxResourceVersions { // the others are from clusters that are no longer watched
		return sent
	}
	return next
}

// olderError is the error for a set with lower resource versions than the one in effect.
type olderError struct {
	lower   []*chanceryv1.PolicyReading // the known versions that the rejected set falls short of
	sent    []uint64                    // the rejected set's version for each of them
	failing bool                        // one of the server's watches is failing
}

// Error describes the first lower version.
func (o *olderError) Error() string {
	text := fmt.Sprintf(
		"the policies are older than the current ones: the server has read %s of cluster %q up to revision "+
			"%d, but another server had reached %d",
		o.lower[0].GetKind(), o.lower[0].GetCluster(), o.sent[0], o.lower[0].GetRevision())
	if n := len(o.lower) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	if o.failing {
		text += "; the server's watch is failing"
	}
	return text
}

// compare returns why a set is older than the one in effect, or nil. Equal content is never older, because a healthy
// watch that saw no changes can have a lower version than one that has just listed. The caller holds mu.
func (t *PolicyTable) compare(set *policy.Set, sent []*chanceryv1.PolicyReading) *olderError {
	if t.set == nil {
		return nil
	}
	why := &olderError{}
	for _, s := range sent {
		known := t.known[revisionKey{s.GetCluster(), s.GetKind()}]
		if s.GetRevision() >= known || alike(t.set, set, s.GetKind()) {
			continue
		}
		current := &chanceryv1.PolicyReading{Cluster: s.GetCluster(), Kind: s.GetKind(), Revision: known}
		why.lower = append(why.lower, current)
		why.sent = append(why.sent, s.GetRevision())
		why.failing = why.failing || s.GetFailing()
	}
	if len(why.lower) == 0 {
		return nil
	}
	return why
}

// ForgetRevisions makes the table accept the next set, whatever its resource versions.
func (t *PolicyTable) ForgetRevisions() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.known = nil
}
