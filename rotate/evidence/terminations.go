package evidence

import (
	"maps"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// terminationMemory covers the time until a terminated agent's stream times out.
	terminationMemory = 10 * time.Minute
	maxTerminations   = 100_000
)

// terminations remembers the pods that have terminated recently. It is safe for concurrent use. Its lock is taken last.
type terminations struct {
	mu    sync.Mutex
	byPod map[uint64]termination // by PodKey
}

// termination records when a pod terminated, and whether it had a hostPath volume.
type termination struct {
	at       time.Time
	hostPath bool
}

// add records that a pod has terminated. It reports false if the pod is unknown, or if there is no room.
func (t *terminations) add(pod uint64, hostPath bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if pod == 0 || pod == severalPods || len(t.byPod) >= maxTerminations {
		return false
	}
	t.byPod = collect.Put(t.byPod, pod, termination{time.Now(), hostPath})
	return true
}

// releases reports whether the termination of its pod releases a consumer; see Liveness.PodTerminated.
func (t *terminations) releases(e *entry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	x, ok := t.byPod[e.pod]
	return ok && !(e.isAgent && x.hostPath)
}

func (t *terminations) expire(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byPod, func(_ uint64, x termination) bool { return now.Sub(x.at) > terminationMemory })
}
