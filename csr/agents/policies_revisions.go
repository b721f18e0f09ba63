package agents

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Bounds of what is said of how far policies were read.
const (
	MaxReadings = 300
	PolicyKinds = 3 // of policies, so that a hundred clusters have room
	maxKind     = 63
)

// lookAgain is how soon it is seen that more was read, for agents that keep newer policies.
const lookAgain = time.Second

// Reading is how far policies of one kind were read in one cluster: up to which resourceVersion.
type Reading struct {
	Cluster, Kind string
	Revision      uint64
	Failing       bool // they cannot be read now
}

// SubscribedWorkload returns the one that is of the same kind and cluster as what an agent knows.
func SubscribedWorkload(all []Reading, n *chanceryv1.PolicyReading) (Reading, bool) {
	i := slices.IndexFunc(all, func(r Reading) bool { return r.Cluster == n.GetCluster() && r.Kind == n.GetKind() })
	if i < 0 {
		return Reading{}, false
	}
	return all[i], true
}

func encodeReadings(all []Reading) []byte {
	if len(all) == 0 {
		return nil
	}
	s := &chanceryv1.PolicySet{}
	for _, r := range all[:min(len(all), MaxReadings)] {
		s.Readings = append(s.Readings, &chanceryv1.PolicyReading{Cluster: r.Cluster, Kind: r.Kind, Revision: r.Revision, Failing: r.Failing})
	}
	data, err := proto.Marshal(s)
	if err != nil {
		return nil // a name that is no UTF-8: then nothing is compared
	}
	return data
}

func checkReadings(all []*chanceryv1.PolicyReading) error {
	if n := len(all); n > MaxReadings {
		return fmt.Errorf("%d resource versions reported; the limit is %d", n, MaxReadings)
	}
	for _, r := range all {
		if c, k := len(r.GetCluster()), len(r.GetKind()); c == 0 || c > policiesMaxWord || k == 0 || k > maxKind {
			return fmt.Errorf(
				"resource version has a cluster name of %d bytes and a kind of %d bytes; expected 1 to %d and 1 to %d",
				c, k, policiesMaxWord, maxKind)
		}
	}
	return nil
}

func policiesSizeOf(all []*chanceryv1.PolicyReading) (n int) {
	for _, r := range all {
		n += 100 + len(r.GetCluster()) + len(r.GetKind())
	}
	return n
}

// current looks up what counts now for those that are about to be told, and returns how far had been read then: what is said of the one must be
// true of the other. Caller holds mu.
func (d *PolicyRegistry) current(items []*item) []Reading {
	if d.config.At == nil || !slices.ContainsFunc(items, func(it *item) bool { return it.untold }) {
		return nil
	}
	return d.config.At(func() {
		for _, it := range items {
			if e := it.entry; it.untold && e.followed != nil {
				if set, _, _ := e.followed.Set(); set != nil {
					e.set = set
				}
			}
		}
	})
}

// await has a set sent again that was refused as older, once more was read. Caller holds mu.
func (d *PolicyRegistry) await(it *item) {
	if len(it.newer) > 0 && d.config.At != nil && !d.waiting {
		d.waiting = true
		go d.look()
	}
}

// look looks for more to have been read, until nobody waits for it.
func (d *PolicyRegistry) look() {
	for d.again() {
		time.Sleep(lookAgain)
	}
}

// again has sets sent again of which there is more to say than that they are older, and reports whether anybody waits still.
func (d *PolicyRegistry) again() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting = false
	read := d.config.At(func() {})
	for s := range d.streams {
		for _, it := range s.items {
			if len(it.newer) == 0 {
				continue
			}
			d.waiting = true
			if !it.untold && it.sent != nil && !slices.Equal(it.read, read) && slices.ContainsFunc(it.newer, func(n *chanceryv1.PolicyReading) bool { return standing(it.read, n) != standing(read, n) }) {
				it.untold = true
				s.news()
			}
		}
	}
	return d.waiting
}

// stand is how what was read stands to what an agent knows.
type stand struct{ known, reaches, failing bool }

func standing(read []Reading, n *chanceryv1.PolicyReading) stand {
	r, ok := SubscribedWorkload(read, n)
	if !ok {
		return stand{}
	}
	return stand{true, r.Revision >= n.GetRevision(), r.Failing}
}
