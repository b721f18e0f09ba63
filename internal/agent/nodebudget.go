package agent

import (
	"fmt"
	"sync"
)

const (
	// maxNamespacePolicies limits the memory that the policies of one namespace's pods take in a node agent.
	maxNamespacePolicies = 64 << 20
	// decodedSize is the memory of a decoded and prepared set, per byte of its JSON.
	decodedSize = 4
)

var errPolicyBudget = fmt.Errorf("the policies of the namespace's pods take more than %d MiB on this node; select them "+
	"with fewer or smaller policies", maxNamespacePolicies>>20)

// policyBudget tracks the memory of each pod's policies. It is safe for concurrent use, and takes no other lock.
type policyBudget struct {
	mu   sync.Mutex
	pods map[string]podCharge // by UID
}

type podCharge struct {
	namespace     string
	set, compiled int
	refused       int // the charge of a set that did not fit
	// attempt is part of the pod's subscription key. A new one makes the server send the set again.
	attempt int
}

// others returns what the other pods of a pod's namespace take. The caller holds mu.
func (b *policyBudget) others(uid string) (n int) {
	for other, c := range b.pods {
		if other != uid && c.namespace == b.pods[uid].namespace {
			n += c.set + c.compiled
		}
	}
	return n
}

// usage returns what the fullest namespace takes, including sets that did not fit.
func (b *policyBudget) usage() (used, limit int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	byNamespace := map[string]int64{}
	for _, c := range b.pods {
		byNamespace[c.namespace] += int64(c.set + c.compiled + c.refused)
		used = max(used, byNamespace[c.namespace])
	}
	return used, maxNamespacePolicies
}

func (b *policyBudget) add(uid, namespace string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.pods == nil {
		b.pods = map[string]podCharge{}
	}
	b.pods[uid] = podCharge{namespace: namespace}
}

// admit charges a pod for a set of this many bytes of JSON, and reports whether it fits.
func (b *policyBudget) admit(uid string, size int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	c, known := b.pods[uid]
	if !known {
		return false
	}
	if c.set, c.refused = decodedSize*size, 0; b.others(uid)+c.set > maxNamespacePolicies {
		c.set, c.compiled, c.refused = 0, 0, c.set
	}
	b.pods[uid] = c
	return c.refused == 0
}

// compiled records the size of a pod's compiled filters, and returns an error if there is no room for more.
func (b *policyBudget) compiled(uid string, size int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	c, known := b.pods[uid]
	if c.compiled = size; known {
		b.pods[uid] = c
	}
	if b.others(uid)+c.set+size >= maxNamespacePolicies {
		return errPolicyBudget
	}
	return nil
}

// keep forgets the pods for which present is false.
func (b *policyBudget) keep(present func(uid string) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for uid := range b.pods {
		if !present(uid) {
			delete(b.pods, uid)
		}
	}
}

// state returns a pod's attempt, and whether its set is refused. If that would fit by now, it reserves the room and
// starts another attempt.
func (b *policyBudget) state(uid string) (attempt int, refused bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.pods[uid]
	if c.refused > 0 && b.others(uid)+c.refused <= maxNamespacePolicies {
		c.set, c.refused, c.attempt = c.refused, 0, c.attempt+1
		b.pods[uid] = c
	}
	return c.attempt, c.refused > 0
}
