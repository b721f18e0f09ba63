package hub

import (
	"maps"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// volumeStep is the resolution of expiry times in a volume, and volumeIdentities how many it tracks for each step.
	volumeStep       = 10 * time.Minute
	volumeIdentities = 100
)

// volume counts the unexpired certificates of the identities that have the most, by step of expiry. Each step is a
// Misra-Gries summary: a count is too low by at most 1% of all certificates of its step, and never too high.
type volume map[int64]map[string]int

// stepOf returns the number of the volumeStep that contains t.
func stepOf(t time.Time) int64 { return t.Unix() / int64(volumeStep/time.Second) }

// add counts a certificate. If its step already tracks volumeIdentities other identities, every count of the step is
// lowered by one instead, which drops the smallest.
func (v volume) add(id string, notAfter time.Time) {
	counts := v[stepOf(notAfter)]
	if counts == nil {
		now := stepOf(time.Now())
		maps.DeleteFunc(v, func(step int64, _ map[string]int) bool { return step < now })
		counts = map[string]int{}
		v[stepOf(notAfter)] = counts
	}
	if counts[id] > 0 || len(counts) < volumeIdentities {
		counts[id]++
		return
	}
	for other := range counts {
		collect.AddCount(counts, other, -1)
	}
}
