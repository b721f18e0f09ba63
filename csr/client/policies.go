package client

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// This file owns which workload an agent asks its servers to send policies for, what became of those that came, and the last good ones, over
// restarts (decision D26).
//
// It refuses to take silence for a word: what was said stands until something else is said. It refuses what is of another workload, what cannot be
// read, what whoever enforces it cannot, and what is older than what another server has said; and says so to the servers.

const (
	policiesFormat  = 1
	maxPoliciesFile = policy.MaxSetBytes + 64<<10
	maxRejections   = 5    // as servers read them,
	maxWhy          = 1000 // bytes
	maxResource     = 320
	// policyReportInterval is how often at most it is said what has become of policies: a rollout is many changes.
	policyReportInterval = 250 * time.Millisecond
	// policiesSaveInterval is how often the file is written at most.
	policiesSaveInterval = time.Second
)

// PolicyState is what has become of the policies that are enforced.
type PolicyState struct {
	// Taken is what Enforce returned for the newest policies that all who enforce them have; 0 if there are none.
	Taken      uint64
	Consumers  int
	Rejections []*chanceryv1.PolicyRejection // of the newest policies; their generation is filled in
}

// PolicyConfig says whose policies they are.
type PolicyConfig struct {
	File     string // empty: in memory alone
	Workload policy.Workload
	// Enforce has policies enforced, and returns a number that grows, for State. An error refuses them: those before stand.
	Enforce func(*policy.Set) (number uint64, err error)
	// State returns what has become of them, and a channel that is closed when that is something else. It does not block.
	State  func() (PolicyState, <-chan struct{})
	Logger *slog.Logger // nil: nothing is logged
}

// PolicyTable is safe for concurrent use.
type PolicyTable struct {
	config PolicyConfig
	file   tableFile

	mu       sync.Mutex // guards all below
	workload policy.Workload
	key      string
	set      *policy.Set    // that is enforced; nil for none
	number   uint64         // that Enforce gave it
	ours     bool           // it came from the server that is talked to
	taken    uint64         // generation, of that server, that all have; 0 for none
	refused  *PolicyRefused // what came last, if it was; nil if it was not
	asks     signal         // closed when something else is to be said
	known    readings       // of the set, and of those before
	older    *waits         // what came last, if it was refused as older; else nil
	waited   time.Duration  // of olderGrace, before older.from
	waits    chan struct{}  // full when older is something else
	wake     chan struct{}  // full when Run should look
}

// PolicyRefused is a set that was refused, and why.
type PolicyRefused struct {
	Generation uint64
	Why        string
}

// policiesFile is what is kept.
type policiesFile struct {
	Format   int             `json:"format"`
	Set      json.RawMessage `json:"set"`
	Readings []reading       `json:"readings,omitempty"` // how far it was read, at the least
}

// OpenPolicies reads what was kept, and has it enforced. What cannot be read, or is of another workload, is as good as nothing.
func OpenPolicies(c PolicyConfig) *PolicyTable {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	t := &PolicyTable{config: c, wake: make(chan struct{}, 1), waits: make(chan struct{}, 1)}
	t.workload, t.key = c.Workload, keyOf(c.Workload)
	t.file.CacheFile = CacheFile{
		Path: c.File, Logger: c.Logger,
		Useless: "cannot load the cached policies; all requests are denied until a server sends policies",
		Lost:    "cannot save the policies; a restart would load the previous ones",
	}
	t.file.Read(maxPoliciesFile, t.load)
	return t
}

// load has what was kept enforced.
func (t *PolicyTable) load(data []byte) error {
	set, known, err := t.parse(data)
	if err != nil {
		return err
	}
	if t.number, err = t.config.Enforce(set); err == nil {
		t.set, t.known = set, known
	}
	return err
}

// parse reads a file, strictly.
func (t *PolicyTable) parse(data []byte) (*policy.Set, readings, error) {
	var c policiesFile
	if err := strictjson.Kept(data, maxPoliciesFile, policiesFormat, &c, &c.Format); err != nil {
		return nil, nil, err
	}
	known, err := fileReadings(c.Readings)
	if err != nil {
		return nil, nil, err
	}
	set, err := t.read(c.Set)
	return set, known, err
}

// read reads a set, which must be for the own workload.
func (t *PolicyTable) read(data []byte) (*policy.Set, error) {
	set, err := policy.DecodeSet(data)
	if err != nil {
		return nil, err
	}
	if is := keyOf(set.Workload); is != t.key {
		return nil, fmt.Errorf(
			"the policies are for another workload (namespace %.100q, service account %.100q, %d labels); the "+
				"config has namespace %q, service account %q, %d labels",
			set.Workload.Namespace, set.Workload.ServiceAccount, len(set.Workload.Labels), t.workload.Namespace, t.workload.ServiceAccount, len(t.workload.Labels))
	}
	set.Workload.Name = t.workload.Name
	return set, nil
}

// keyOf is the same for what has the same policies.
func keyOf(w policy.Workload) string {
	w.Name = ""
	if len(w.Labels) == 0 {
		w.Labels = nil
	}
	data, err := json.Marshal(&w)
	if err != nil {
		data = []byte(fmt.Sprint(w)) // strings and maps of strings are always JSON
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:16])
}

// SetWorkload says that the workload has other labels. What is enforced stands until a server has said what counts for it now.
func (t *PolicyTable) SetWorkload(w policy.Workload) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.workload.Name == w.Name && t.key == keyOf(w) {
		return
	}
	t.workload, t.key = w, keyOf(w)
	t.forget()
}

// Leave says that the server is talked to no longer. What is enforced stands; the generations of the next server are its own.
func (t *PolicyTable) Leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forget()
}

// forget drops what is known of the server's last word. mu is held.
func (t *PolicyTable) forget() {
	t.ours, t.taken, t.refused = false, 0, nil
	t.stopWaiting()
	t.asks.notify()
}

// Asked returns what is asked for and what has become of it, and a channel that is closed when that is something else.
func (t *PolicyTable) Asked() ([]*chanceryv1.PolicyWorkload, <-chan struct{}) {
	state, _ := t.config.State()
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &chanceryv1.PolicyWorkload{
		Key: t.key, Namespace: t.workload.Namespace, ServiceAccount: t.workload.ServiceAccount, Name: t.workload.Name, Labels: t.workload.Labels,
		Acknowledged: t.settle(&state), Consumers: uint32(max(state.Consumers, 0)),
	}
	if g := t.workload.Gateway; g != nil {
		data, err := json.Marshal(g)
		if err == nil {
			w.Gateway = string(data)
		}
	}
	if t.older != nil {
		w.Newer = t.older.why.lower
	}
	generation := uint64(0)
	if t.ours {
		generation = t.set.Generation
	}
	if r := t.refused; r != nil {
		w.Rejections = append(w.Rejections, &chanceryv1.PolicyRejection{
			Generation: r.Generation, Consumer: "the agent", Why: text.Clip(r.Why, maxWhy),
		})
	}
	for _, r := range state.Rejections[:min(len(state.Rejections), maxRejections-len(w.Rejections))] {
		w.Rejections = append(w.Rejections, &chanceryv1.PolicyRejection{
			Generation: generation, Resource: text.Clip(r.GetResource(), maxResource),
			Consumer: text.Clip(r.GetConsumer(), maxResource), Why: text.Clip(r.GetWhy(), maxWhy),
		})
	}
	return []*chanceryv1.PolicyWorkload{w}, t.asks.wait()
}

// settle notes which generation all who enforce policies have, and returns it. mu is held.
func (t *PolicyTable) settle(s *PolicyState) uint64 {
	switch {
	case s.Taken == 0: // somebody has none, or there is nobody
		t.taken = 0
	case t.ours && s.Taken >= t.number:
		t.taken = t.set.Generation
	}
	return t.taken
}

// Take takes over what a server says.
func (t *PolicyTable) Take(all []*chanceryv1.PolicySet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range all {
		t.take(s)
	}
}

// take takes a set, or refuses it. mu is held.
func (t *PolicyTable) take(s *chanceryv1.PolicySet) {
	if s.GetKey() != t.key { // that was a while ago
		return
	}
	defer t.asks.notify()
	set, err := t.read(s.GetSet())
	if err == nil && set.Generation != s.GetGeneration() {
		err = fmt.Errorf("the policy set has generation %d, but the update declares %d",
			set.Generation, s.GetGeneration())
	}
	var said readings
	if err == nil {
		said, err = updateReadings(s.GetReadings())
	}
	var anyway *older
	if err == nil {
		if why := t.compare(set, s.GetReadings()); why != nil && t.wait(s, why) {
			err = why
		} else {
			anyway = why
		}
	}
	news, number := t.set == nil || err == nil && !same(t.set, set), t.number
	if err == nil && news {
		number, err = t.config.Enforce(set)
	}
	if err != nil {
		t.refuse(s.GetGeneration(), err)
		return
	}
	if anyway != nil {
		t.config.Logger.Error(
			"accepting older policies: servers with a working watch have had no newer ones for the grace period, "+
				"as happens after an API server is restored from a backup",
			"for", olderGrace.String(), "reason", anyway.Error())
	}
	known := t.known.with(said, anyway != nil)
	if news || !maps.Equal(known, t.known) {
		t.file.dirty.Store(true)
		t.requestSave()
	}
	t.set, t.number, t.ours, t.refused, t.known = set, number, true, nil, known
	t.stopWaiting()
	// A server that cannot read still has what was there before a restore: its word is no sign that there was none.
	if anyway != nil || !slices.ContainsFunc(s.GetReadings(), (*chanceryv1.PolicyReading).GetFailing) {
		t.waited = 0
	}
}

// refuse notes why a set is not taken. mu is held.
func (t *PolicyTable) refuse(generation uint64, err error) {
	if !asOlder(err) {
		t.stopWaiting() // the server has said something else since
	}
	if t.refused == nil || t.refused.Why != err.Error() {
		level := slog.LevelError
		if asOlder(err) { // a server may be a moment behind
			level = slog.LevelWarn
		}
		t.config.Logger.Log(context.Background(), level, "rejected policies from the server; keeping the previous ones",
			"generation", generation, "reason", err.Error())
	}
	t.refused = &PolicyRefused{generation, err.Error()}
}

// same reports whether two sets differ by nothing but their generation.
func same(a, b *policy.Set) bool {
	x, y := *a, *b
	x.Generation, y.Generation = 0, 0
	return reflect.DeepEqual(&x, &y)
}

// PolicyStatus is what is known, for people.
type PolicyStatus struct {
	Workload policy.Workload
	Set      *policy.Set    // nil: nothing is known
	Said     bool           // by the server that is talked to now
	Refused  *PolicyRefused // nil: the last word was taken
	Older    bool           // it was refused as older
	State    PolicyState
}

// Status returns what is known.
func (t *PolicyTable) Status() PolicyStatus {
	state, _ := t.config.State()
	t.mu.Lock()
	defer t.mu.Unlock()
	return PolicyStatus{Workload: t.workload, Set: t.set, Said: t.ours, Refused: t.refused, Older: t.older != nil, State: state}
}

// Run keeps the file, and has servers told what becomes of policies, until ctx ends.
func (t *PolicyTable) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() {
		for changed := (<-chan struct{})(nil); ctx.Err() == nil; pause(ctx, policyReportInterval, changed) {
			_, changed = t.config.State() // before it is said, so that nothing falls between
			t.mu.Lock()
			t.asks.notify()
			t.mu.Unlock()
		}
	})
	wg.Go(func() { t.acceptAfterGrace(ctx) })
	for ctx.Err() == nil {
		t.save()
		pause(ctx, policiesSaveInterval, t.wake)
	}
	wg.Wait()
	t.save()
	return nil
}

// pause waits for a while, and then for a signal.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
		return
	case <-time.After(d):
	}
	select {
	case <-ctx.Done():
	case <-wake:
	}
}

// save writes the file if it lacks something. What cannot be written counts in memory, and is tried again.
func (t *PolicyTable) save() {
	if !t.file.flush(t.snapshot) {
		t.requestSave()
	}
}

// look has Run save what there is. mu is held.
func (t *PolicyTable) requestSave() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// snapshot returns the contents of the cache file.
func (t *PolicyTable) snapshot() (any, error) {
	t.mu.Lock()
	set, known := t.set, t.known
	t.mu.Unlock()
	data, err := set.Encode()
	if err != nil {
		return nil, err
	}
	return &policiesFile{policiesFormat, data, known.list()}, nil
}
