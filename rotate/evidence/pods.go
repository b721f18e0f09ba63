package evidence

import (
	"encoding/binary"
	"math"
	"time"
)

const (
	// terminationMemory covers the time until a terminated agent's stream times out.
	terminationMemory = 10 * time.Minute
	maxTerminations   = 100_000
	// severalPods marks an agent whose table has moved between pods. One of them terminating proves nothing about the
	// others.
	severalPods = math.MaxUint64
)

// termination records when a pod terminated, and whether it had a hostPath volume.
type termination struct {
	at       time.Time
	hostPath bool
}

// PodKey returns the key of a pod, given as in Client.Pod, or 0 for none.
func PodKey(hash []byte) uint64 {
	if len(hash) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(hash)
}

// setPod records the consumer's pod, or severalPods if it was seen in another one before.
func (e *entry) setPod(pod []byte) {
	if key := PodKey(pod); e.pod == 0 {
		e.pod = key
	} else if e.pod != key {
		e.pod = severalPods
	}
}

// PodTerminated releases the consumers in a pod, given as in Client.Pod. The kubelet must have confirmed that all its
// containers exited. An agent in a pod with a hostPath volume is not released, because it may have served other pods.
func (l *Ledger) PodTerminated(pod []byte, hostPath bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if key := PodKey(pod); key != 0 && key != severalPods && len(l.terminated) < maxTerminations {
		l.terminated[key] = termination{time.Now(), hostPath}
		l.touch()
	}
}

// released reports whether a consumer has gone with its pod or its node. The caller holds mu and the shard.
func (l *Ledger) released(e *entry) bool {
	return !e.connected() && (l.leftWithPod(e) || l.leftWithNode(e))
}

// leftWithPod reports whether the termination of its pod releases a consumer; see PodTerminated.
func (l *Ledger) leftWithPod(e *entry) bool {
	t, ok := l.terminated[e.pod]
	return ok && !(e.agent && t.hostPath)
}

// setAside handles a released consumer. It forgets an agent, which counts again when it reconnects. It keeps a client
// whose pod may still run, because that may not call for hours after its node returns. The caller holds mu and s.
func (l *Ledger) setAside(s *shard, consumer uint64, e *entry, judged map[uint64]bool) {
	judged[consumer] = true // so that it is not inherited from the previous process
	if e.agent || l.leftWithPod(e) || l.goneWithNode(e) {
		l.forget(s, consumer)
		return
	}
	e.reached = 0 // the previous process may have omitted it because of its node
}
