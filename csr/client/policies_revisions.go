package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

const (
	maxReadings = 300
	maxCluster  = 253
	maxKind     = 63

	// olderGrace is for how long policies that were read less far than others are refused of servers that can read them: an API server that was restored
	// from a backup, or replaced by another, has lower revisions for good. It is added up over those servers, by the monotonic clock, and anew after a restart.
	// Without a server, or with one that cannot read them, it does not run: nothing says then that there is nothing newer.
	olderGrace = 10 * time.Minute
	// olderSettles is how long the server of the moment must have had nothing newer then: one that is a moment behind has it by that time.
	olderSettles = 30 * time.Second
)

// place is where policies are read: a kind of a cluster.
type revisionKey struct{ cluster, kind string }

// readings are how far policies were read, as the highest resourceVersion. They are not changed once they are there.
type readings map[revisionKey]uint64

// reading is one of them in the file.
type reading struct {
	Cluster  string `json:"cluster"`
	Kind     string `json:"kind"`
	Revision uint64 `json:"revision"`
}

// check reports what is wrong with a reading.
func (r *reading) check(all readings) error {
	at := revisionKey{r.Cluster, r.Kind}
	switch _, twice := all[at]; {
	case len(all) >= maxReadings:
		return fmt.Errorf("more than %d resource versions", maxReadings)
	case r.Cluster == "" || len(r.Cluster) > maxCluster || r.Kind == "" || len(r.Kind) > maxKind:
		return fmt.Errorf(
			"resource version has a cluster name of %d bytes and a kind of %d bytes; expected 1 to %d and 1 to %d",
			len(r.Cluster), len(r.Kind), maxCluster, maxKind)
	case twice:
		return fmt.Errorf("duplicate resource version for %s in cluster %q", r.Kind, r.Cluster)
	}
	return nil
}

// fileReadings reads those of a file.
func fileReadings(kept []reading) (readings, error) {
	all := readings{}
	for i := range kept {
		if err := kept[i].check(all); err != nil {
			return nil, err
		}
		all[revisionKey{kept[i].Cluster, kept[i].Kind}] = kept[i].Revision
	}
	return all, nil
}

// updateReadings reads those of a server.
func updateReadings(said []*chanceryv1.PolicyReading) (readings, error) {
	all := readings{}
	for _, s := range said {
		r := reading{s.GetCluster(), s.GetKind(), s.GetRevision()}
		if err := r.check(all); err != nil {
			return nil, err
		}
		all[revisionKey{r.Cluster, r.Kind}] = r.Revision
	}
	return all, nil
}

// list returns them in order, for a file.
func (r readings) list() (all []reading) {
	for _, at := range slices.SortedFunc(maps.Keys(r), func(x, y revisionKey) int {
		return cmp.Or(strings.Compare(x.cluster, y.cluster), strings.Compare(x.kind, y.kind))
	}) {
		all = append(all, reading{at.cluster, at.kind, r[at]})
	}
	return all
}

// with returns them after a set was taken: of each the higher one, or, of a set that was taken though it is older, what that says.
func (r readings) with(said readings, anyway bool) readings {
	next := maps.Clone(r)
	if next == nil {
		next = readings{}
	}
	for at, n := range said {
		if anyway || n > next[at] {
			next[at] = n
		}
	}
	if len(next) > maxReadings { // what is not said any more was of clusters that are followed no longer
		return said
	}
	return next
}

// older is the refusal of a set that was read less far than the one that is enforced.
type older struct {
	lower   []*chanceryv1.PolicyReading // how far that was
	said    []uint64                    // and the set
	failing bool                        // the server cannot read some of them now
}

// Error names the first.
func (o *older) Error() string {
	text := fmt.Sprintf(
		"the policies are older than the current ones: the server has read %s of cluster %q up to revision "+
			"%d, but another server had reached %d",
		o.lower[0].GetKind(), o.lower[0].GetCluster(), o.said[0], o.lower[0].GetRevision())
	if n := len(o.lower) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	if o.failing {
		text += "; the server's watch is failing"
	}
	return text
}

// waits is a set that was refused as older.
type waits struct {
	set *chanceryv1.PolicySet
	why *older
	// from is since when the server of the moment has had nothing newer though it reads; zero if it does not.
	from time.Time
}

// compare returns why a set is older than what is enforced; nil if it is not. What says the same is not older, however far it was read: a server that has
// seen nothing new for long may have read less far than one that has just begun. mu is held.
func (t *PolicyTable) compare(set *policy.Set, said []*chanceryv1.PolicyReading) *older {
	if t.set == nil {
		return nil
	}
	o := &older{}
	for _, s := range said {
		if n := t.known[revisionKey{s.GetCluster(), s.GetKind()}]; s.GetRevision() < n && !alike(t.set, set, s.GetKind()) {
			o.lower = append(o.lower, &chanceryv1.PolicyReading{Cluster: s.GetCluster(), Kind: s.GetKind(), Revision: n})
			o.said = append(o.said, s.GetRevision())
			o.failing = o.failing || s.GetFailing()
		}
	}
	if len(o.lower) == 0 {
		return nil
	}
	return o
}

// wait keeps a set that is older until the server says something else, or its time has come; then it returns false. mu is held.
func (t *PolicyTable) wait(s *chanceryv1.PolicySet, why *older) bool {
	now := time.Now()
	from := now
	switch {
	case why.failing:
		t.stopWaiting()
		from = time.Time{}
	case t.older != nil && !t.older.from.IsZero():
		from = t.older.from
	}
	t.older = &waits{s, why, from}
	if end := t.end(); !end.IsZero() && !now.Before(end) {
		return false
	}
	select {
	case t.waits <- struct{}{}:
	default:
	}
	return true
}

// end is when the set that waits is taken though it is older; zero for never. mu is held.
func (t *PolicyTable) end() time.Time {
	if t.older == nil || t.older.from.IsZero() {
		return time.Time{}
	}
	return t.older.from.Add(max(olderGrace-t.waited, olderSettles))
}

// stopWaiting drops the set that waits, if there is one; the time that it has waited counts for the next. mu is held.
func (t *PolicyTable) stopWaiting() {
	if t.older != nil && !t.older.from.IsZero() {
		t.waited += time.Since(t.older.from)
	}
	t.older = nil
}

// relent takes the set that waits once its time has come, until ctx ends.
func (t *PolicyTable) acceptAfterGrace(ctx context.Context) {
	for {
		t.mu.Lock()
		end := t.end()
		t.mu.Unlock()
		var due <-chan time.Time
		if !end.IsZero() {
			due = time.After(time.Until(end))
		}
		select {
		case <-ctx.Done():
			return
		case <-t.waits:
		case <-due:
			t.mu.Lock()
			if end := t.end(); !end.IsZero() && !time.Now().Before(end) {
				t.take(t.older.set)
			}
			t.mu.Unlock()
		}
	}
}

// Older reports whether what the server of the moment says is refused since another one has read more.
func (t *PolicyTable) Older() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.older != nil
}

// asOlder reports whether a refusal is that.
func asOlder(err error) bool {
	_, is := errors.AsType[*older](err)
	return is
}

// alike reports whether the objects of a kind say the same in two sets. What else is in them comes from elsewhere: the mesh, and keys that servers fetch.
//
// Where the workload's labels changed between them, only the objects count that select it both times: others come and go by the labels, however far they
// were read. Modes of mTLS do not say what selects them, so there it is enough that no port stops being STRICT.
func alike(before, now *policy.Set, kind string) bool {
	x, y := objectsOf(before, kind, now.Workload.Labels), objectsOf(now, kind, before.Workload.Labels)
	if !maps.Equal(before.Workload.Labels, now.Workload.Labels) && asStrict(x.peer, y.peer) {
		y.peer = x.peer
	}
	return reflect.DeepEqual(x, y)
}

// asStrict reports whether each port that was STRICT before is so now.
func asStrict(before, now policy.PeerModes) bool {
	for _, ports := range []map[uint16]policy.Mode{before.Ports, now.Ports} {
		for port := range ports {
			was, _ := before.At(port)
			if is, _ := now.At(port); was == policy.Strict && is != policy.Strict {
				return false
			}
		}
	}
	return before.Mode != policy.Strict || now.Mode == policy.Strict
}

// objects are those of a kind in a set, by name.
type objects struct {
	authorizations []*policy.Authorization // one that is not valid is among these, whatever its kind
	requests       []policy.RequestAuthentication
	peer           policy.PeerModes
}

// objectsOf returns those that select the other labels as well.
func objectsOf(s *policy.Set, kind string, other map[string]string) (o objects) {
	all := !slices.Contains([]string{istio.KindPeer, istio.KindRequest, istio.KindAuthorization}, kind)
	for _, a := range s.Authorizations {
		if (all || a.Ref.Kind == kind) && a.Target.Selects(other) {
			o.authorizations = append(o.authorizations, a)
		}
	}
	if all || kind == istio.KindRequest {
		for _, r := range s.Requests {
			if r.Target.Selects(other) {
				o.requests = append(o.requests, withoutKeys(*r))
			}
		}
	}
	if all || kind == istio.KindPeer {
		o.peer = s.Peer
	}
	slices.SortFunc(o.authorizations, func(x, y *policy.Authorization) int { return strings.Compare(x.Ref.String(), y.Ref.String()) })
	slices.SortFunc(o.requests, func(x, y policy.RequestAuthentication) int { return strings.Compare(x.Ref.String(), y.Ref.String()) })
	return o
}

// withoutKeys leaves out the keys that a server has fetched.
func withoutKeys(r policy.RequestAuthentication) policy.RequestAuthentication {
	r.Rules = slices.Clone(r.Rules)
	for i := range r.Rules {
		if r.Rules[i].JWKSURI != "" {
			r.Rules[i].JWKS = ""
		}
	}
	return r
}
