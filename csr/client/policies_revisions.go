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
	"github.com/chancery-project/chancery/internal/lib/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

const (
	maxReadings = 300
	maxCluster  = 253
	maxKind     = 63

	// olderGrace is how long sets with lower resource versions are rejected from servers whose watch works. It is
	// finite because an API server that was restored from a backup, or replaced, has lower versions permanently. The
	// time adds up across such servers, because an agent leaves each after a few minutes, and starts again after a
	// restart. It does not run without a server or while the server's watch is failing; otherwise every agent would
	// accept stale policies ten minutes into an outage.
	olderGrace = 10 * time.Minute
	// olderMinWait is the minimum wait on the current server. One that is only slightly behind catches up in that time.
	olderMinWait = 30 * time.Second
)

// revisionKey identifies a watch. Versions are compared per cluster and kind: with a single number, a server whose
// watch of one kind hangs would look current because of another kind.
type revisionKey struct{ cluster, kind string }

// readings holds the highest resourceVersion observed by each watch. It is immutable.
type readings map[revisionKey]uint64

// reading is the stored form of one entry of readings.
type reading struct {
	Cluster  string `json:"cluster"`
	Kind     string `json:"kind"`
	Revision uint64 `json:"revision"`
}

// check validates a reading that is about to be added to all.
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

// fileReadings validates the readings of a cache file.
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

// updateReadings validates the readings of a server's update.
func updateReadings(sent []*chanceryv1.PolicyReading) (readings, error) {
	all := readings{}
	for _, s := range sent {
		r := reading{s.GetCluster(), s.GetKind(), s.GetRevision()}
		if err := r.check(all); err != nil {
			return nil, err
		}
		all[revisionKey{r.Cluster, r.Kind}] = r.Revision
	}
	return all, nil
}

// list returns the readings in their stored form, sorted.
func (r readings) list() (all []reading) {
	for _, at := range slices.SortedFunc(maps.Keys(r), func(x, y revisionKey) int {
		return cmp.Or(strings.Compare(x.cluster, y.cluster), strings.Compare(x.kind, y.kind))
	}) {
		all = append(all, reading{at.cluster, at.kind, r[at]})
	}
	return all
}

// with returns the readings after a set with the readings sent was accepted. It keeps the higher value of each, unless
// the set was accepted although it is older.
func (r readings) with(sent readings, acceptedOlder bool) readings {
	next := maps.Clone(r)
	if next == nil {
		next = readings{}
	}
	for at, n := range sent {
		if acceptedOlder || n > next[at] {
			next[at] = n
		}
	}
	if len(next) > maxReadings { // the others are from clusters that are no longer watched
		return sent
	}
	return next
}

// olderError is the error for a set with lower resource versions than the one in effect.
type olderError struct {
	lower   []*chanceryv1.PolicyReading // the versions of the set in effect
	sent    []uint64                    // those of the rejected set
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

// olderSet is a set that was rejected as older. It is kept until its grace period is over.
type olderSet struct {
	set *chanceryv1.PolicySet
	why *olderError
	// from is when the current server, with a working watch, began to be behind. It is zero if the watch is failing.
	from time.Time
}

// compare returns why a set is older than the one in effect, or nil. Equal content is never older, because a healthy
// watch that saw no changes can have a lower version than one that has just listed. The caller holds mu.
func (t *PolicyTable) compare(set *policy.Set, sent []*chanceryv1.PolicyReading) *olderError {
	if t.set == nil {
		return nil
	}
	o := &olderError{}
	for _, s := range sent {
		if n := t.known[revisionKey{s.GetCluster(), s.GetKind()}]; s.GetRevision() < n &&
			!alike(t.set, set, s.GetKind()) {
			o.lower = append(o.lower, &chanceryv1.PolicyReading{Cluster: s.GetCluster(), Kind: s.GetKind(),
				Revision: n})
			o.sent = append(o.sent, s.GetRevision())
			o.failing = o.failing || s.GetFailing()
		}
	}
	if len(o.lower) == 0 {
		return nil
	}
	return o
}

// ForgetRevisions makes the table accept the next set, whatever its resource versions.
func (t *PolicyTable) ForgetRevisions() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.known = nil
}

// postpone keeps an older set aside until the server sends another. It returns false once the grace period is over. The
// caller holds mu.
func (t *PolicyTable) postpone(s *chanceryv1.PolicySet, why *olderError) bool {
	now := time.Now()
	from := now
	switch {
	case why.failing:
		t.stopWaiting()
		from = time.Time{}
	case t.older != nil && !t.older.from.IsZero():
		from = t.older.from
	}
	t.older = &olderSet{s, why, from}
	if end := t.graceEnd(); !end.IsZero() && !now.Before(end) {
		return false
	}
	notify.Wake(t.olderChanged)
	return true
}

// graceEnd returns when the waiting set is accepted although it is older, or zero for never. The caller holds mu.
func (t *PolicyTable) graceEnd() time.Time {
	if t.older == nil || t.older.from.IsZero() {
		return time.Time{}
	}
	return t.older.from.Add(max(olderGrace-t.waited, olderMinWait))
}

// stopWaiting drops the waiting set, if any. Its wait counts toward the next one's. The caller holds mu.
func (t *PolicyTable) stopWaiting() {
	if t.older != nil && !t.older.from.IsZero() {
		t.waited += time.Since(t.older.from)
	}
	t.older = nil
}

// acceptAfterGrace accepts the waiting set when its grace period is over. It runs until ctx is canceled.
func (t *PolicyTable) acceptAfterGrace(ctx context.Context) {
	for {
		t.mu.Lock()
		end := t.graceEnd()
		t.mu.Unlock()
		var due <-chan time.Time
		if !end.IsZero() {
			due = time.After(time.Until(end))
		}
		select {
		case <-ctx.Done():
			return
		case <-t.olderChanged:
		case <-due:
			t.mu.Lock()
			if end := t.graceEnd(); !end.IsZero() && !time.Now().Before(end) {
				t.take(t.older.set)
			}
			t.mu.Unlock()
		}
	}
}

// Older reports whether the current server's set was rejected as older than another server's.
func (t *PolicyTable) Older() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.older != nil
}

// isOlder reports whether a set was rejected as older.
func isOlder(err error) bool {
	_, is := errors.AsType[*olderError](err)
	return is
}

// alike reports whether two sets have the same objects of a kind. It ignores the mesh config and fetched keys, which
// have other sources.
//
// If the workload's labels changed, only the objects that select both label sets are compared, because the others come
// and go with the labels. mTLS modes do not record their selectors, so for them it is enough that no port stops being
// STRICT.
func alike(before, now *policy.Set, kind string) bool {
	_, group, _ := strings.Cut(kind, ".")
	if slices.Contains(portGroups, group) {
		return samePorts(before, now)
	}
	if !slices.Contains(istioKinds, kind) && !samePorts(before, now) {
		return false
	}
	x := objectsOf(before, kind, now.Workload.Labels)
	y := objectsOf(now, kind, before.Workload.Labels)
	if !maps.Equal(before.Workload.Labels, now.Workload.Labels) && asStrict(x.peer, y.peer) {
		y.peer = x.peer
	}
	return reflect.DeepEqual(x, y)
}

var (
	istioKinds = []string{istio.KindPeer, istio.KindRequest, istio.KindAuthorization}
	// portGroups are the API groups whose objects together make up a set's Ports.
	portGroups = []string{"policy.linkerd.io", "gateway.networking.k8s.io"}
)

// samePorts reports whether two sets have the same port policies. These do not record their selectors, so if the
// workload's labels changed, a port may pass to another Server, but not to a default.
func samePorts(before, now *policy.Set) bool {
	relabeled := !maps.Equal(before.Workload.Labels, now.Workload.Labels)
	for _, p := range slices.Concat(before.Ports, now.Ports) {
		was := *before.Port(p.Port)
		is := *now.Port(p.Port)
		was.Port = 0
		is.Port = 0
		moved := relabeled && is.Ref != was.Ref && is.Ref.Kind != policy.KindDefault
		if !moved && !reflect.DeepEqual(was, is) {
			return false
		}
	}
	return true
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

// objects holds a set's objects of one kind, sorted by name.
type objects struct {
	authorizations []*policy.Authorization // includes invalid objects of any kind
	requests       []policy.RequestAuthentication
	peer           policy.PeerModes
}

// objectsOf returns the objects of a kind that also select the other labels.
func objectsOf(s *policy.Set, kind string, other map[string]string) (o objects) {
	all := !slices.Contains(istioKinds, kind)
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
	slices.SortFunc(o.authorizations, func(x, y *policy.Authorization) int {
		return strings.Compare(x.Ref.String(), y.Ref.String())
	})
	slices.SortFunc(o.requests, func(x, y policy.RequestAuthentication) int {
		return strings.Compare(x.Ref.String(), y.Ref.String())
	})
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
