package machine

import (
	"context"
	"slices"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// otherReplicas tells how far the other replicas have followed the store.
type otherReplicas struct {
	state   storedState
	records *statusrecord.Store
}

// await waits until the other live replicas use a version of the document, and returns those that do not.
func (o otherReplicas) await(ctx context.Context, version uint64) []string {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for {
		changed := o.records.Changed()
		behind := o.without(func(n statusrecord.Record) bool { return n.Acknowledged >= version })
		if len(behind) == 0 || !clock.Await(ctx, changed) {
			return behind
		}
	}
}

// without returns the other live replicas that have no matching status record.
func (o otherReplicas) without(match func(statusrecord.Record) bool) (names []string) {
	records := o.records.Others()
	for _, l := range o.state.document().Live() {
		matches := func(n statusrecord.Record) bool { return n.Replica == l.Replica && match(n) }
		if l.Replica != o.state.replica.ReplicaName() && !slices.ContainsFunc(records, matches) {
			names = append(names, l.Replica)
		}
	}
	return names
}
