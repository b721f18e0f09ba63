package fetch

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// What one namespace may take of the totals. When several exhaust a total, those that use the most give way.
const (
	maxOwnSources = MaxSources / 4
	maxOwnBytes   = MaxTotal / 4
	maxOwnFetches = atATime / 2
	// firstFetches is a higher limit than atATime, for a namespace that has no fetch running. Slow issuers of other
	// namespaces then do not hold it up.
	firstFetches = 4 * atATime
)

// demand is what the objects need of one source.
type demand struct {
	timeout time.Duration
	owners  []string // the namespaces that need it and have it within their share
}

// share returns the sources to fetch, and the number that each namespace is refused. Namespaces take turns: all first
// sources are granted before any second one. Each namespace puts the sources that have keys first, so that a new one
// cannot displace them. The caller holds mu.
func (f *Fetcher) share(requests []*policy.RequestAuthentication) (map[source]demand, map[string]int) {
	wanted := map[string]map[source]time.Duration{}
	for _, r := range requests {
		for i := range r.Rules {
			if s, ok := sourceOf(&r.Rules[i]); ok {
				timeout := cmp.Or(max(min(r.Rules[i].Timeout, TimeoutMost), 0), Timeout)
				own := wanted[r.Ref.Namespace]
				wanted[r.Ref.Namespace] = collect.Put(own, s, max(own[s], timeout))
			}
		}
	}
	type offer struct {
		source
		turn      int
		namespace string
	}
	var offers []offer
	refused := map[string]int{}
	for namespace, own := range wanted {
		var fetched, others []source
		for _, s := range slices.SortedFunc(maps.Keys(own), compareSources) {
			if st := f.sources[s]; st != nil && st.keys != "" {
				fetched = append(fetched, s)
			} else {
				others = append(others, s)
			}
		}
		for turn, s := range append(fetched, others...)[:min(len(own), maxOwnSources)] {
			offers = append(offers, offer{s, turn, namespace})
		}
		if len(own) > maxOwnSources {
			refused[namespace] = len(own) - maxOwnSources
		}
	}
	slices.SortFunc(offers, func(a, b offer) int {
		return cmp.Or(cmp.Compare(a.turn, b.turn), cmp.Compare(a.namespace, b.namespace))
	})
	granted := map[source]demand{}
	for _, o := range offers {
		if d, ok := granted[o.source]; ok || len(granted) < MaxSources {
			granted[o.source] = demand{max(d.timeout, wanted[o.namespace][o.source]), append(d.owners, o.namespace)}
		} else {
			refused[o.namespace]++
		}
	}
	return granted, refused
}

// slotFor returns the owner of a source that has the fewest fetches running, and whether it may start another. The
// caller holds mu.
func (f *Fetcher) slotFor(st *state) (namespace string, ok bool) {
	namespace = slices.MinFunc(st.owners, func(a, b string) int { return cmp.Compare(f.running[a], f.running[b]) })
	all := 0
	for _, n := range f.running {
		all += n
	}
	own := f.running[namespace]
	return namespace, (own == 0 && all < firstFetches) || (own < maxOwnFetches && all < atATime)
}

// bytesOf returns the size of the key sets that each namespace needs, without one source's. The caller holds mu.
func (f *Fetcher) bytesOf(except *state) map[string]int {
	used := map[string]int{}
	for _, st := range f.sources {
		if st != except {
			for _, namespace := range st.owners {
				used[namespace] += len(st.keys)
			}
		}
	}
	return used
}

// makeRoom makes room for a source's keys to grow to size bytes, or returns an error. If the total would be exceeded,
// it drops unused key sets, and then those of namespaces that use more than the source's namespace would. The caller
// holds mu.
func (f *Fetcher) makeRoom(st *state, size int) error {
	if size <= len(st.keys) {
		return nil
	}
	used := f.bytesOf(st)
	// least returns the lowest usage among a source's owners. The source with the highest result is dropped first.
	least := func(st *state) int {
		n := 2 * MaxTotal // unused
		for _, namespace := range st.owners {
			n = min(n, used[namespace])
		}
		return n
	}
	need := least(st) + size
	if need > maxOwnBytes {
		return fmt.Errorf("these keys would bring the namespace's key sets to more than %d bytes", maxOwnBytes)
	}
	for f.total-len(st.keys)+size > MaxTotal {
		var victim *state
		for _, other := range f.sources {
			if other != st && other.keys != "" && least(other) > need && (victim == nil || least(other) > least(victim)) {
				victim = other
			}
		}
		if victim == nil {
			return fmt.Errorf("these keys would bring all key sets to more than %d bytes", MaxTotal)
		}
		f.total -= len(victim.keys)
		victim.keys = ""
		victim.fetched = time.Time{}
		victim.err = fmt.Sprintf("its keys were dropped for those of a namespace that uses less of the %d bytes of all",
			MaxTotal)
		used = f.bytesOf(st)
		f.changed.Notify()
	}
	return nil
}
