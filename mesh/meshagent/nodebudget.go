package meshagent

import (
	"fmt"
	"sync"

	"github.com/chancery-project/chancery/internal/quota"
)

const (
	// maxNamespacePolicies limits the memory that the policies of one namespace's pods take in a node agent.
	maxNamespacePolicies = 64 << 20
	// decodedSize is the memory of a decoded and prepared set, per byte of its JSON.
	decodedSize = 4
)

var errPolicyBudget = fmt.Errorf("the policies of the namespace's pods take more than %d MiB on this node; select them "+
	"with fewer or smaller policies", maxNamespacePolicies>>20)

// policyBudget tracks the memory of each pod's policies. Sync does not tell an agent how old its pods are, so it cannot
// favor the older ones: all traffic is denied to the pod whose policy set does not fit. It is safe for concurrent use,
// and takes no other lock.
type policyBudget struct {
	mu   sync.Mutex
	pods map[string]podCharge // by UID
	// used is what each namespace's pods take. wanted also has the sets that did not fit.
	used, wanted quota.Quota[string]
}

// podCharge is the memory that is charged to one pod, in bytes.
type podCharge struct {
	namespace     string
	set, compiled int // of its decoded policy set, and of the filters compiled from that
	refused       int // the charge of a set that did not fit
	// attempt is part of the pod's subscription key. A new one makes the server send the set again.
	attempt int
}

func newPolicyBudget() *policyBudget {
	return &policyBudget{
		pods: map[string]podCharge{}, used: quota.Quota[string]{Limit: quota.Cost{Bytes: maxNamespacePolicies}},
	}
}

// charge replaces a pod's charge. The caller holds mu.
func (b *policyBudget) charge(uid string, c podCharge) {
	old := b.pods[uid]
	b.used.Release(old.namespace, quota.Cost{Bytes: old.set + old.compiled})
	b.wanted.Release(old.namespace, quota.Cost{Bytes: old.set + old.compiled + old.refused})
	b.used.Add(c.namespace, quota.Cost{Bytes: c.set + c.compiled})
	b.wanted.Add(c.namespace, quota.Cost{Bytes: c.set + c.compiled + c.refused})
	b.pods[uid] = c
}

// fits reports whether a pod may take this many bytes instead of its charge. The caller holds mu.
func (b *policyBudget) fits(uid string, bytes int) bool {
	c := b.pods[uid]
	return b.used.Fits(c.namespace, quota.Cost{Bytes: bytes - c.set - c.compiled})
}

// usage returns what the fullest namespace takes, including sets that did not fit.
func (b *policyBudget) usage() (used, limit int64) {
	return int64(b.wanted.Fullest().Bytes), maxNamespacePolicies
}

// add registers a pod, with no charge yet.
func (b *policyBudget) add(uid, namespace string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.charge(uid, podCharge{namespace: namespace})
}

// admit charges a pod for a set of this many bytes of JSON, and reports whether it fits.
func (b *policyBudget) admit(uid string, size int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	c, known := b.pods[uid]
	if !known {
		return false
	}
	c.set = decodedSize * size
	c.refused = 0
	if !b.fits(uid, c.set) {
		c.set, c.compiled, c.refused = 0, 0, c.set
	}
	b.charge(uid, c)
	return c.refused == 0
}

// compiled records the size of a pod's compiled filters, and returns an error if there is no room for more.
func (b *policyBudget) compiled(uid string, size int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	c, known := b.pods[uid]
	if known {
		c.compiled = size
		b.charge(uid, c)
	}
	if !b.fits(uid, c.set+size+1) {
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
			b.charge(uid, podCharge{})
			delete(b.pods, uid)
		}
	}
}

// state returns a pod's attempt, and whether its set is refused. If the refused set would fit by now, it reserves the
// room and starts another attempt.
func (b *policyBudget) state(uid string) (attempt int, refused bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.pods[uid]
	if c.refused > 0 && b.fits(uid, c.refused) {
		c.set = c.refused
		c.refused = 0
		c.attempt++
		b.charge(uid, c)
	}
	return c.attempt, c.refused > 0
}
