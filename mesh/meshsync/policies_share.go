package meshsync

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/policy"
)

// Limits on the policy subscriptions of all streams. One namespace may take half of them (see withinShare), which is
// enough for 150,000 pods.
const (
	maxAllWorkloads   = 400_000
	maxPolicyBytes    = 96 << 20 // for the workloads and their reports
	maxKeyPolicyBytes = 8 << 20

	// What a subscription and a distinct workload take besides their text.
	itemOverhead, entryOverhead = 256, 400
)

// workloadKey identifies a workloadEntry.
type workloadKey struct {
	sum   [sha256.Size]byte // of the workload's JSON
	ofPod bool              // the API server describes it, not an agent
}

// workloadEntry is what the subscriptions of a workload's replicas share. The registry's lock guards it.
type workloadEntry struct {
	workloadKey
	gateway  string          // as requested
	workload policy.Workload // without a name
	users    int             // the subscriptions that share the entry
	// The entry's bytes are charged to the quota key of its first subscriber. A pod's entry costs nothing, because the
	// pod watch holds its data anyway.
	quotaKey string
	bytes    int
}

// is reports whether a request describes this workload.
func (e *workloadEntry) is(w *chanceryv1.PolicyWorkload) bool {
	is := &e.workload
	return is.Namespace == w.GetNamespace() && is.ServiceAccount == w.GetServiceAccount() &&
		e.ofPod == (w.GetPodUid() != "") && e.gateway == w.GetGateway() && maps.Equal(is.Labels, w.GetLabels())
}

// join returns the shared entry of a requested workload, creating it if necessary, and adds a user to it. It charges
// bytes, the size of the subscription, to the quota key and the namespace, or fails if a limit is reached. The caller
// holds mu.
func (d *PolicyRegistry) join(quotaKey string, w *chanceryv1.PolicyWorkload, bytes int) (*workloadEntry, error) {
	workload, err := parseWorkload(w)
	if err != nil {
		return nil, err
	}
	workload.Name = ""
	text, err := json.Marshal(&workload)
	if err != nil {
		return nil, err
	}
	key := workloadKey{sha256.Sum256(text), w.GetPodUid() != ""}
	e := d.entries[key]
	if e == nil {
		e = &workloadEntry{workloadKey: key, gateway: strings.Clone(w.GetGateway()), workload: workload, quotaKey: quotaKey}
		if !e.ofPod {
			e.bytes = entryOverhead + 2*len(text)
		}
		bytes += e.bytes
	}
	if d.all >= maxAllWorkloads || bytes > d.bytes.Available(quotaKey) {
		return nil, fmt.Errorf("subscription limit reached: %d workloads and %d bytes in total, "+
			"and %d bytes per node or address", maxAllWorkloads, maxPolicyBytes, maxKeyPolicyBytes)
	}
	if !d.withinShare(workload.Namespace, 1, bytes) {
		return nil, fmt.Errorf("subscription limit reached: namespace %s uses as much as remains for all others",
			workload.Namespace)
	}
	d.entries[key] = e
	e.users++
	d.charge(quotaKey, workload.Namespace, 1, bytes)
	return e, nil
}

// leave reverses join. The caller holds mu.
func (d *PolicyRegistry) leave(quotaKey string, e *workloadEntry, bytes int) {
	e.users--
	if e.users == 0 {
		delete(d.entries, e.workloadKey)
		d.charge(e.quotaKey, e.workload.Namespace, 0, -e.bytes)
	}
	d.charge(quotaKey, e.workload.Namespace, -1, -bytes)
}

// namespaceQuota holds the number and the bytes of each namespace's subscriptions. Its limit is that of all namespaces.
type namespaceQuota = quota.Quota[string]

var subscriptionLimit = quota.Cost{Count: maxAllWorkloads, Bytes: maxPolicyBytes}

// withinShare reports whether a namespace may take more workloads and bytes. A namespace may use no more than would
// remain free, so that it cannot exhaust a limit for the others, however many nodes it runs on. The caller holds mu.
func (d *PolicyRegistry) withinShare(namespace string, workloads, bytes int) bool {
	used := d.namespaces.Used(namespace)
	return leavesAsMuch(workloads, used.Count, maxAllWorkloads-d.all) &&
		leavesAsMuch(bytes, used.Bytes, maxPolicyBytes-d.bytes.Used)
}

// leavesAsMuch reports whether, after taking more of a resource, a namespace uses no more than remains free. A resource
// that does not grow is not checked.
func leavesAsMuch(more, used, free int) bool { return more <= 0 || used+more <= free-more }

// charge adds to the use of a quota key and a namespace, or releases negative amounts. The caller holds mu.
func (d *PolicyRegistry) charge(quotaKey, namespace string, workloads, bytes int) {
	d.all += workloads
	d.bytes.Add(quotaKey, bytes)
	d.namespaces.Add(namespace, quota.Cost{Count: workloads, Bytes: bytes})
}

// Usage returns how close policy subscriptions are to their first refusal, in bytes. The fullest namespace counts
// twice, because it must leave as much free as it uses.
func (d *PolicyRegistry) Usage() (used, limit int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return int64(d.bytes.Used + d.namespaces.Fullest().Bytes), int64(d.bytes.Limit)
}
