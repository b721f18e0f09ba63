package cluster

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/process"
)

// watchEvictions makes the node write each pod that the API server has marked as evicted to /results/evicted.
func watchEvictions(n *node) {
	n.sh(`while :; do
		kubectl get pods -A -w -o json | jq --unbuffered -r '
			select(any(.status.conditions[]?; .reason == "EvictionByEvictionAPI")).metadata |
			"\(.namespace)/\(.name) \(.uid)"' || sleep 1
	done >/results/evicted 2>/var/log/node/evictions.log </dev/null &`)
}

// evictedPods returns NAMESPACE/NAME for each eviction that the API server has carried out, in order of the names.
func evictedPods(n *node) []string {
	lines := slices.Compact(slices.Sorted(slices.Values(resultLines(n, "evicted"))))
	return collect.Map(lines, func(line string) string { return strings.Fields(line)[0] })
}

// eviction is what an audit record says.
type eviction struct{ pod, owner, phase string }

var evictionRecord = regexp.MustCompile(`evict pod ((\w+/[a-z]+)\S*) (?:for phase (\w+))?`)

// auditedEvictions returns the evictions in all servers' audit logs, the oldest first.
func auditedEvictions(n *node) (all []eviction) {
	records := n.sh("{ grep -h 'evict pod' /var/lib/volumes/*/audit.jsonl || true; } | sort")
	for _, m := range evictionRecord.FindAllStringSubmatch(records, -1) {
		all = append(all, eviction{m[1], m[2], m[3]})
	}
	return all
}

// tally counts evictions by phase and owner.
type tally map[string]map[string]int

func tallyOf(evictions []eviction) tally {
	t := tally{}
	for _, e := range evictions {
		t[e.phase] = collect.Put(t[e.phase], e.owner, t[e.phase][e.owner]+1)
	}
	return t
}

func (t tally) exceeds(limit tally) bool {
	for phase, owners := range t {
		for owner, count := range owners {
			if count > limit[phase][owner] {
				return true
			}
		}
	}
	return false
}

func (t tally) mustBeWithin(n *node, least, most tally) {
	n.Helper()
	if least.exceeds(t) || t.exceeds(most) {
		n.Errorf("the evictions are %v, want at least %v and at most %v", t, least, most)
	}
}

// evictionLog hands out each eviction once.
type evictionLog struct{ taken int }

// await waits for a number of new evictions.
func (l *evictionLog) await(n *node, patience time.Duration, phase, owner string, count int) {
	n.Helper()
	tick := time.Tick(time.Second)
	process.Eventually(n, patience, fmt.Sprintf("%s evicts %d pods of %s", phase, count, owner), func() error {
		<-tick
		if t := tallyOf(auditedEvictions(n)[l.taken:]); t[phase][owner] < count {
			return fmt.Errorf("the evictions are %v", t)
		}
		return nil
	})
}

// take returns the new evictions. It checks that each has one audit record and one Event, and that nothing else has.
func (l *evictionLog) take(n *node) tally {
	n.Helper()
	all := auditedEvictions(n)
	fresh := tallyOf(all[l.taken:])
	l.taken = len(all)
	n.Logf("evictions: %v", fresh)
	err := process.Poll(time.Minute, func() (bool, error) {
		audited := collect.Map(auditedEvictions(n), func(e eviction) string { return e.pod })
		events := strings.Fields(n.sh(`kubectl get events -A --field-selector reason=Restarted -o json |
			jq -r '.items[].involvedObject | "\(.namespace)/\(.name)"'`))
		slices.Sort(audited)
		slices.Sort(events)
		evicted := evictedPods(n)
		if time.Since(n.started) > time.Hour { // Events expire
			events = evicted
		}
		if !slices.Equal(audited, evicted) || !slices.Equal(events, evicted) {
			return false, fmt.Errorf("evicted: %q\naudited: %q\nEvents:  %q", evicted, audited, events)
		}
		return false, nil
	})
	if err != nil {
		n.Error(err)
	}
	return fresh
}

// expect checks that the new evictions are exactly these, and returns their number.
func (l *evictionLog) expect(n *node, want tally) int {
	n.Helper()
	before := l.taken
	l.take(n).mustBeWithin(n, want, want)
	return l.taken - before
}
