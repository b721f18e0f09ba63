package policies

import (
	"cmp"
	"slices"
	"strconv"
	"sync"

	"github.com/chancery-project/chancery/csr/agents"
)

// This file owns how far the policies of clusters were read: of each kind the highest resourceVersion of which all was told. Agents go by it to tell
// an older word from a newer one.
//
// It refuses to guess: what is no number, as a resourceVersion need not be one, says nothing.

// Readings keeps them. The zero value is empty. Its methods are safe for concurrent use, but for Follow, which comes before.
type Readings struct {
	failing map[string]func() []string // by cluster: the kinds that cannot be read now
	names   []string                   // in the order of the config

	mu sync.RWMutex                 // guards the rest; held while something is told, so that nobody sees a change without how far that was read, nor the other way round
	of map[string]map[string]uint64 // by cluster, then by kind

	last lastReadings
}

// lastReadings are kept, so that all who were told the same share them.
type lastReadings struct {
	mu  sync.Mutex // guards all
	all []agents.Reading
}

// Follow adds a cluster. failing names the kinds that cannot be read now.
func (b *Readings) Follow(cluster string, failing func() []string) {
	if len(b.names) == agents.MaxReadings/agents.PolicyKinds {
		return // policies of more clusters count, and agents do not compare them
	}
	if b.failing == nil {
		b.failing = map[string]func() []string{}
	}
	b.failing[cluster] = failing
	b.names = append(b.names, cluster)
}

// Tell returns what is told changes of a cluster, to be passed on by tell: with a version up to which all of a kind was told then, all of it anew or a part.
func (b *Readings) Tell(cluster string) func(kind, version string, all bool, tell func()) {
	return func(kind, version string, all bool, tell func()) {
		b.mu.Lock()
		defer b.mu.Unlock()
		tell()
		b.note(cluster, kind, version, all)
	}
}

// note takes how far was read. An API server that was restored from a backup has lower versions: then all is told anew. Caller holds mu.
func (b *Readings) note(cluster, kind, version string, all bool) {
	n, err := strconv.ParseUint(version, 10, 64)
	switch {
	case err != nil || n == 0:
		if all { // what was known is of something else
			delete(b.of[cluster], kind)
		}
		return
	case !all && n <= b.of[cluster][kind]:
		return
	case b.of == nil:
		b.of = map[string]map[string]uint64{}
	}
	if b.of[cluster] == nil {
		b.of[cluster] = map[string]uint64{}
	}
	b.of[cluster][kind] = n
}

// At calls look while nothing is told, and returns how far had been read then, in order. The result must not be changed.
func (b *Readings) At(look func()) []agents.Reading {
	b.mu.RLock()
	defer b.mu.RUnlock()
	look()
	var all []agents.Reading
	for _, name := range b.names {
		if len(b.of[name]) == 0 {
			continue
		}
		failing := b.failing[name]()
		for kind, n := range b.of[name] {
			all = append(all, agents.Reading{Cluster: name, Kind: kind, Revision: n, Failing: slices.Contains(failing, kind)})
		}
	}
	slices.SortFunc(all, func(x, y agents.Reading) int {
		return cmp.Or(cmp.Compare(x.Cluster, y.Cluster), cmp.Compare(x.Kind, y.Kind))
	})
	return b.last.shared(all)
}

func (l *lastReadings) shared(all []agents.Reading) []agents.Reading {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.all, all) {
		l.all = all
	}
	return l.all
}
