package restarts

import (
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/kube/reload"
)

const (
	// startMargin is how long after a delivery a pod must have been created to have loaded it. It allows for the
	// kubelet's cache, and for clocks.
	startMargin = 10 * time.Second
	// clockSkew is the assumed difference between clocks, with the second to which Kubernetes rounds its times.
	clockSkew = 6 * time.Second
	// evictAfter is how long after a delivery the evictions begin, so that each replacement counts as having it.
	evictAfter = startMargin + clockSkew
	// maxVersions bounds the history of a Secret.
	maxVersions = 16
)

// loading is when a container read a source.
type loading struct {
	created, started time.Time     // of its pod, and of itself
	delay            time.Duration // until a change reaches the volume of a running pod
}

func loadingOf(p *Pod, r reload.Read, propagation time.Duration, now time.Time) loading {
	l := loading{created: p.Created, started: r.Started, delay: propagation}
	if l.started.IsZero() {
		l.started = now
	}
	if r.Source == reload.Files || r.Source == reload.Socket {
		l.delay = 0
	}
	return l
}

// follows reports whether the container has certainly loaded what was delivered at a time, or something later.
func (l loading) follows(delivery time.Time) bool {
	return !l.created.Before(delivery.Add(startMargin)) || !l.started.Before(delivery.Add(startMargin+l.delay))
}

// precedes reports whether the container certainly started before a time.
func (l loading) precedes(t time.Time) bool { return l.started.Before(t.Add(-clockSkew)) }

// version is one content of a Secret.
type version struct {
	secret   *certmanager.Secret // nil if it is unknown, or not of this CA
	revision int                 // of the Certificate, or 0
	// It was stored between signed and stored. Both are zero if it is the oldest version that is remembered.
	signed, stored time.Time
}

// secretHistory is a Secret's Certificate and its versions, oldest first. It is immutable.
type secretHistory struct {
	certificate *certmanager.Certificate
	versions    []version
	pending     time.Time // when the next version was last seen to be signed but not stored
}

func (h *secretHistory) current() version { return h.versions[len(h.versions)-1] }

// with returns the history after an observation of the Certificate. h is empty for the first one.
func (h secretHistory) with(c *certmanager.Certificate, now time.Time) *secretHistory {
	now = now.Round(0) // it is compared with times of the API server, which have no monotonic reading
	h.certificate = c
	h.pending = clock.Earlier(h.pending, now)
	if len(h.versions) == 0 {
		h.versions = []version{{}}
	}
	last := h.current()
	if s := c.Secret; s != nil && (last.secret == nil || last.secret.Serial.Cmp(s.Serial) != 0) {
		stored := clock.Later(s.Signed, h.pending)
		h.versions = slices.Clone(h.versions)
		for i := range h.versions {
			if v := &h.versions[i]; v.stored.After(stored) { // a wrong clock has dated it
				v.signed = time.Time{}
				v.stored = stored
			}
		}
		if last.secret != nil && c.Revision != last.revision+1 {
			h.versions = append(h.versions, version{signed: h.current().signed, stored: stored}) // some were missed
		}
		h.versions = append(h.versions, version{s, c.Revision, s.Signed, stored})
	}
	if extra := len(h.versions) - maxVersions; extra > 0 {
		h.versions = append([]version{{}}, h.versions[extra+1:]...)
	}
	if c.Next != nil {
		h.pending = now
	}
	return &h
}

// mayHaveLoaded returns the versions, apart from the current one, that a container may have loaded.
func (h *secretHistory) mayHaveLoaded(l loading) (all []version) {
	for i, v := range h.versions[:len(h.versions)-1] {
		next := h.versions[i+1]
		waited := next.revision == 1 && !l.precedes(next.signed) // for the Secret to be created
		if !l.precedes(v.signed) && !l.follows(next.stored) && !waited {
			all = append(all, v)
		}
	}
	return all
}

// histories remembers the versions of all Secrets. It is safe for concurrent use.
type histories struct {
	source func() *certmanager.Snapshot // nil if the CA signs no Secrets in the cluster

	mu      sync.Mutex
	seen    *certmanager.Snapshot
	pending bool                      // seen has a version that is signed but not stored
	byName  map[string]*secretHistory // by the Secret's NAMESPACE/NAME; replaced, and never changed
}

// observe returns the current histories, and an error if they may be out of date.
func (hs *histories) observe(now time.Time) (map[string]*secretHistory, error) {
	if hs.source == nil {
		return nil, nil
	}
	hs.mu.Lock()
	defer hs.mu.Unlock()
	s := hs.source()
	if s.Err != nil || (s == hs.seen && !hs.pending) {
		return hs.byName, s.Err
	}
	before := hs.byName
	hs.seen = s
	hs.pending = false
	hs.byName = make(map[string]*secretHistory, len(s.Certificates))
	for _, c := range s.Certificates {
		name := c.Namespace + "/" + c.SecretName
		if hs.byName[name] != nil { // cert-manager fills a Secret from only one Certificate
			if c.Secret == nil || hs.byName[name].certificate.Secret != nil {
				continue
			}
		}
		var h secretHistory
		if before[name] != nil {
			h = *before[name]
		}
		hs.byName[name] = h.with(c, now)
		hs.pending = hs.pending || c.Next != nil
	}
	return hs.byName, nil
}
