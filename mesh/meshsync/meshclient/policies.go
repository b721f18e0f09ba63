package meshclient

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sync/client"
)

const (
	policiesFormat  = 1
	maxPoliciesFile = policy.MaxSetBytes + 64<<10
	maxRejections   = 5    // the server's limits
	maxWhy          = 1000 // bytes
	maxResource     = 320
	// policyReportInterval is the minimum time between two reports on enforcement. It coalesces the many changes of a
	// rollout.
	policyReportInterval = 250 * time.Millisecond
	// policiesSaveInterval is the minimum time between two writes of the file.
	policiesSaveInterval = time.Second
)

// PolicyState is the state of enforcement.
type PolicyState struct {
	// Taken is the number that Enforce returned for the newest set that all consumers have, or 0.
	Taken      uint64
	Consumers  int
	Rejections []*chanceryv1.PolicyRejection // of the newest policies; their generation is filled in
}

// Enforcer passes a workload's policies to its proxies.
type Enforcer interface {
	// Enforce applies a set and returns an increasing number, for State. An error rejects the set, and the previous one
	// stays in effect.
	Enforce(*policy.Set) (number uint64, err error)
	// State returns the state of enforcement, and a channel that is closed when it changes. It must not block.
	State() (PolicyState, <-chan struct{})
}

// PolicyConfig configures a PolicyTable.
type PolicyConfig struct {
	File     string // empty: memory only
	Workload policy.Workload
	Enforcer Enforcer
	Logger   *slog.Logger // nil: nothing is logged
}

// PolicyTable is the table for the policies of one workload. It rejects a set that is invalid, is for another workload,
// cannot be enforced or is older than another server's, and reports that to the server. For a set that requires an
// unknown feature, it enforces a denial and reports that. It is safe for concurrent use.
type PolicyTable struct {
	config PolicyConfig
	file   client.TableFile

	mu                sync.Mutex // guards all below
	workload          policy.Workload
	key               string           // keyOf(workload), which names the subscription
	set               *policy.Set      // in effect; nil for none
	number            uint64           // from Enforce, for set
	fromServer        bool             // set came from the current server
	acknowledged      uint64           // that server's generation that all consumers have, or 0
	refused           *PolicyRefused   // the last set, if it was rejected
	subscribedChanged notify.Guarded   // the result of Subscriptions has changed
	known             resourceVersions // highest resource versions of the accepted sets
	grace             gracePeriod      // holds the last set, if it was rejected as older
	wake              chan struct{}    // signals Run to save
}

// PolicyRefused is a set that was refused, and why.
type PolicyRefused struct {
	Generation uint64
	Why        string
}

// policiesFile is the stored format.
type policiesFile struct {
	Format           int             `json:"format"`
	Set              json.RawMessage `json:"set"`
	ResourceVersions []storedVersion `json:"readings,omitempty"` // lower bounds of the set's resource versions
}

// OpenPolicies loads the cache file and enforces its set. A file that is unreadable or for another workload is logged
// and ignored.
func OpenPolicies(c PolicyConfig) *PolicyTable {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	t := &PolicyTable{config: c, wake: make(chan struct{}, 1), grace: gracePeriod{changed: make(chan struct{}, 1)}}
	t.workload = c.Workload
	t.key = keyOf(c.Workload)
	t.file.CacheFile = client.CacheFile{
		Path: c.File, Logger: c.Logger,
		ReadFailed: "cannot load the cached policies; all requests are denied until a server sends policies",
		Lost:       "cannot save the policies; a restart would load the previous ones",
	}
	t.file.Read(maxPoliciesFile, t.load)
	return t
}

// load enforces the cached set.
func (t *PolicyTable) load(data []byte) error {
	set, known, err := t.parse(data)
	if err != nil {
		return err
	}
	t.number, err = t.config.Enforcer.Enforce(set)
	if err == nil {
		t.set = set
		t.known = known
	}
	return err
}

// parse reads a file, strictly.
func (t *PolicyTable) parse(data []byte) (*policy.Set, resourceVersions, error) {
	var c policiesFile
	if err := strictjson.Kept(data, maxPoliciesFile, policiesFormat, &c, &c.Format); err != nil {
		return nil, nil, err
	}
	known, err := fileVersions(c.ResourceVersions)
	if err != nil {
		return nil, nil, err
	}
	set, err := t.read(c.Set)
	return set, known, err
}

// read decodes a set, which must be for this table's workload.
func (t *PolicyTable) read(data []byte) (*policy.Set, error) {
	set, err := policy.DecodeSet(data)
	if err != nil {
		return nil, err
	}
	if is := keyOf(set.Workload); is != t.key {
		return nil, fmt.Errorf(
			"the policies are for another workload (namespace %.100q, service account %.100q, %s); the "+
				"config has namespace %q, service account %q, %s",
			set.Workload.Namespace, set.Workload.ServiceAccount, text.Count(len(set.Workload.Labels), "label"),
			t.workload.Namespace, t.workload.ServiceAccount, text.Count(len(t.workload.Labels), "label"))
	}
	set.Workload.Name = t.workload.Name
	return set, nil
}

// keyOf returns the same key for workloads that get the same policies.
func keyOf(w policy.Workload) string {
	w.Name = ""
	if len(w.Labels) == 0 {
		w.Labels = nil
	}
	data, _ := json.Marshal(&w) // strings and maps of strings always marshal
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}

// SetWorkload changes the workload's labels. The current set stays in effect until a server sends one for the new
// labels.
func (t *PolicyTable) SetWorkload(w policy.Workload) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.workload.Name == w.Name && t.key == keyOf(w) {
		return
	}
	t.workload = w
	t.key = keyOf(w)
	t.forget()
}

// Leave records that the stream has closed. The current set stays in effect; the next server numbers its own
// generations.
func (t *PolicyTable) Leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget()
}

// forget drops the state of the server's last update. The caller holds mu.
func (t *PolicyTable) forget() {
	t.fromServer = false
	t.acknowledged = 0
	t.refused = nil
	t.grace.drop()
	t.subscribedChanged.Notify()
}

// Subscriptions returns the subscription with its report, and a channel that is closed when that changes.
func (t *PolicyTable) Subscriptions() ([]*chanceryv1.PolicyWorkload, <-chan struct{}) {
	state, _ := t.config.Enforcer.State()
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &chanceryv1.PolicyWorkload{
		Key: t.key, Namespace: t.workload.Namespace, ServiceAccount: t.workload.ServiceAccount, Name: t.workload.Name,
		Labels:       t.workload.Labels,
		Acknowledged: t.updateAcknowledged(&state), Consumers: uint32(max(state.Consumers, 0)),
	}
	if g := t.workload.Gateway; g != nil {
		data, _ := json.Marshal(g) // it has only strings and a bool
		w.Gateway = string(data)
	}
	if t.grace.set != nil {
		w.Newer = t.grace.why.lower
	}
	generation := uint64(0)
	if t.fromServer {
		generation = t.set.Generation
	}
	if r := t.refused; r != nil {
		w.Rejections = append(w.Rejections, &chanceryv1.PolicyRejection{
			Generation: r.Generation, Consumer: "the agent", Why: text.Clip(r.Why, maxWhy),
		})
	}
	if why := policy.WhyUnsupported(t.set); why != "" {
		w.Rejections = append(w.Rejections, &chanceryv1.PolicyRejection{
			Generation: generation, Consumer: "the agent", Why: text.Clip(why, maxWhy),
		})
	}
	for _, r := range state.Rejections[:min(len(state.Rejections), maxRejections-len(w.Rejections))] {
		w.Rejections = append(w.Rejections, &chanceryv1.PolicyRejection{
			Generation: generation, Resource: text.Clip(r.GetResource(), maxResource),
			Consumer: text.Clip(r.GetConsumer(), maxResource), Why: text.Clip(r.GetWhy(), maxWhy),
		})
	}
	return []*chanceryv1.PolicyWorkload{w}, t.subscribedChanged.Next()
}

// updateAcknowledged updates and returns the generation that all consumers have. The caller holds mu.
func (t *PolicyTable) updateAcknowledged(s *PolicyState) uint64 {
	switch {
	case s.Taken == 0: // a consumer has no policies, or there are no consumers
		t.acknowledged = 0
	case t.fromServer && s.Taken >= t.number:
		t.acknowledged = t.set.Generation
	}
	return t.acknowledged
}

// Take applies a server's update.
func (t *PolicyTable) Take(all []*chanceryv1.PolicySet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range all {
		t.take(s)
	}
}

// take accepts or rejects a set. The caller holds mu.
func (t *PolicyTable) take(s *chanceryv1.PolicySet) {
	if s.GetKey() != t.key { // for earlier labels
		return
	}
	defer t.subscribedChanged.Notify()
	set, err := t.read(s.GetSet())
	if err == nil && set.Generation != s.GetGeneration() {
		err = fmt.Errorf("the policy set has generation %d, but the update declares %d",
			set.Generation, s.GetGeneration())
	}
	var sent resourceVersions
	if err == nil {
		sent, err = updateVersions(s.GetReadings())
	}
	var acceptedOlder *olderError // set if the set is older, but its grace period is over
	if err == nil {
		if why := t.compare(set, s.GetReadings()); why != nil && t.grace.postpone(s, why) {
			err = why
		} else {
			acceptedOlder = why
		}
	}
	differs := t.set == nil || (err == nil && !same(t.set, set))
	number := t.number
	if err == nil && differs {
		number, err = t.config.Enforcer.Enforce(set)
	}
	if err != nil {
		t.refuse(s.GetGeneration(), err)
		return
	}
	if acceptedOlder != nil {
		t.config.Logger.Error(
			"accepting older policies: servers with a working watch have had no newer ones for the grace period, "+
				"as happens after an API server is restored from a backup",
			"for", olderGrace.String(), "reason", acceptedOlder.Error())
	}
	if why := policy.WhyUnsupported(set); why != "" && differs {
		t.config.Logger.Error("denying all traffic to a workload", "workload", set.Workload.String(), "reason", why)
	}
	known := t.known.with(sent, acceptedOlder != nil)
	if differs || !maps.Equal(known, t.known) {
		t.file.MarkDirty()
		notify.Wake(t.wake)
	}
	t.set = set
	t.number = number
	t.fromServer = true
	t.refused = nil
	t.known = known
	t.grace.drop()
	// Reset the grace period, unless the server's watch is failing. Such a server still has the data from before a
	// restore of the API server, so its set does not show that there was none.
	if acceptedOlder != nil || !slices.ContainsFunc(s.GetReadings(), (*chanceryv1.PolicyReading).GetFailing) {
		t.grace.used = 0
	}
}

// refuse records why a set was rejected. The caller holds mu.
func (t *PolicyTable) refuse(generation uint64, err error) {
	level := slog.LevelWarn // a server may be a moment behind
	if _, older := errors.AsType[*olderError](err); !older {
		level = slog.LevelError
		t.grace.drop() // this set supersedes the held one
	}
	if t.refused == nil || t.refused.Why != err.Error() {
		t.config.Logger.Log(context.Background(), level, "rejected policies from the server; keeping the previous ones",
			"generation", generation, "reason", err.Error())
	}
	t.refused = &PolicyRefused{generation, err.Error()}
}

// same reports whether two sets differ only in their generation.
func same(a, b *policy.Set) bool {
	x := *a
	y := *b
	x.Generation = 0
	y.Generation = 0
	return reflect.DeepEqual(&x, &y)
}

// PolicyStatus is the table's state, for display.
type PolicyStatus struct {
	Workload          policy.Workload
	Set               *policy.Set    // nil: nothing is known
	FromCurrentServer bool           // Set came from the current server
	Refused           *PolicyRefused // nil if the last set was accepted
	Older             bool           // it was refused as older
	State             PolicyState
}

// Status returns the table's state.
func (t *PolicyTable) Status() PolicyStatus {
	state, _ := t.config.Enforcer.State()
	t.mu.Lock()
	defer t.mu.Unlock()
	return PolicyStatus{
		Workload: t.workload, Set: t.set, FromCurrentServer: t.fromServer, Refused: t.refused, Older: t.grace.set != nil,
		State: state,
	}
}

// Run saves the file and reports the state of enforcement to servers, until ctx is canceled.
func (t *PolicyTable) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	stateChanged := func() <-chan struct{} {
		_, changed := t.config.Enforcer.State()
		return changed
	}
	wg.Go(func() {
		task.Loop{Changed: task.Signals{stateChanged}, Spacing: policyReportInterval}.Run(ctx, task.Do(func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.subscribedChanged.Notify()
		}))
	})
	wg.Go(func() { t.acceptAfterGrace(ctx) })
	task.Loop{Wake: t.wake, Spacing: policiesSaveInterval}.Run(ctx, task.Do(t.save))
	wg.Wait()
	t.save()
	return nil
}

// save writes unsaved changes, and schedules a retry if that fails.
func (t *PolicyTable) save() {
	if !t.file.Flush(t.snapshot) {
		notify.Wake(t.wake)
	}
}

// snapshot returns the contents of the cache file.
func (t *PolicyTable) snapshot() (any, error) {
	t.mu.Lock()
	set := t.set
	known := t.known
	t.mu.Unlock()
	data, err := set.Encode()
	if err != nil {
		return nil, err
	}
	return &policiesFile{policiesFormat, data, known.list()}, nil
}
