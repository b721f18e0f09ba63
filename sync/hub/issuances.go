package hub

import (
	"cmp"
	"maps"
	"strings"
	"sync"
	"time"
)

// API names for Issuances.Add.
const (
	Istio   = "istio"
	Linkerd = "linkerd"
	Native  = "native"
)

// maxIssuedIdentities limits how many identities Issuances keeps.
const maxIssuedIdentities = 10_000

// Issuances records which identities have unexpired certificates from this process, and which have very many. It has a
// lock of its own, because every issuance takes it. It is safe for concurrent use.
type Issuances struct {
	mu     sync.Mutex // guards the rest
	last   map[issuedKey]lastIssued
	forgot time.Time // when expired entries of last were last removed
	volume volume
}

// issuedKey is an identity with certificates from one API. It has no trust domain, because a migration changes that.
type issuedKey struct{ api, path string }

// lastIssued is the last certificate of an issuedKey.
type lastIssued struct {
	id       string
	notAfter time.Time
}

func newIssuances() *Issuances { return &Issuances{last: map[issuedKey]lastIssued{}, volume: volume{}} }

// Add records that an identity has a certificate from an API, and when it expires.
func (i *Issuances) Add(api, id string, notAfter time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.volume.add(id, notAfter)
	_, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	key := issuedKey{api, cmp.Or(path, id)}
	if _, known := i.last[key]; !known && len(i.last) >= maxIssuedIdentities && !i.forgetExpired(time.Now()) {
		return
	}
	i.last[key] = lastIssued{id, notAfter}
}

// forgetExpired removes the identities whose certificates have expired, and reports whether that made room for another.
// It scans them at most once a minute, and returns false in between. The caller holds mu.
func (i *Issuances) forgetExpired(now time.Time) (room bool) {
	if now.Sub(i.forgot) < time.Minute {
		return false
	}
	i.forgot = now
	maps.DeleteFunc(i.last, func(_ issuedKey, last lastIssued) bool { return now.After(last.notAfter) })
	return len(i.last) < maxIssuedIdentities
}

// unexpired returns the IDs that have unexpired certificates, by API. Of the native API it returns only those that are
// not in reported. It removes the expired entries.
func (i *Issuances) unexpired(now time.Time, reported map[string]bool) (istio, linkerd, native []string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for key, last := range i.last {
		switch {
		case now.After(last.notAfter):
			delete(i.last, key)
		case key.api == Istio:
			istio = append(istio, last.id)
		case key.api == Linkerd:
			linkerd = append(linkerd, last.id)
		case !reported[last.id]:
			native = append(native, last.id)
		}
	}
	return istio, linkerd, native
}

// LargeHolders returns the identities with at least a number of unexpired certificates from this process, and a lower
// bound on how many each has.
func (i *Issuances) LargeHolders(now time.Time, atLeast int) map[string]int {
	i.mu.Lock()
	defer i.mu.Unlock()
	out := map[string]int{}
	for step, counts := range i.volume {
		// The current step is left out, because some of its certificates may have expired.
		if step > stepOf(now) {
			for id, n := range counts {
				out[id] += n
			}
		}
	}
	maps.DeleteFunc(out, func(_ string, n int) bool { return n < atLeast })
	return out
}
