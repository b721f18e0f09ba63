package publish

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/names"
)

// This file keeps the ConfigMaps current in every selected namespace. Watches record the namespaces and the ConfigMaps,
// and queue each object that may be outdated. Workers compare it with the wanted data, and write it. An object is
// "left" if another field manager owns its keys and they are not taken back.

const (
	// workers limits concurrent ConfigMap writes, so that thousands of namespaces cause no burst.
	workers = 4
	// maxObjects limits the ConfigMaps that are tracked.
	maxObjects = 100_000
	// maxNamed limits the ConfigMaps named in a message.
	maxNamed = 5
)

// retry is the delay after a failed write.
var retry = backoff.Backoff{Initial: time.Second, Max: time.Minute, Jitter: 0.5}

type objectKey struct{ namespace, name string }

func (p objectKey) String() string { return p.namespace + "/" + p.name }

// object is the state of a ConfigMap that exists, or should.
type object struct {
	data map[string]string // the current values of the published keys; nil if it does not exist
	ownership
	existed bool // pods may have read roots from it
	events  int  // counts the watch's updates, so that a worker notices one during its write
	contest contest
	err     error
	tries   int // consecutive failed writes
	queued  bool
	working bool        // a worker is reconciling it
	timer   *time.Timer // queues it again after a failure
}

// configMaps publishes in each namespace that is selected.
type configMaps struct {
	p       *Writer
	istio   *istioWriter // nil unless istiod's CA is replaced
	watches []*kube.Watch
	wake    chan struct{}

	mu         sync.Mutex      // guards the rest
	namespaces map[string]bool // those that exist, and whether each is selected
	objects    map[objectKey]*object
	queue      []objectKey
	missing    []objectKey     // served before queue, because pods cannot start without them
	writable   map[string]bool // names that we have written in some namespace
	crowded    bool            // some ConfigMaps are not tracked, because of maxObjects
	closed     bool
}

func newMaps(p *Writer) *configMaps {
	m := &configMaps{
		p: p, wake: make(chan struct{}, workers), namespaces: map[string]bool{}, objects: map[objectKey]*object{},
	}
	m.writable = map[string]bool{}
	m.watches = append(m.watches, p.config.View.Watch(kube.Namespaces, &kube.Watch{
		Put: m.namespace, Drop: m.namespaceGone, Replace: m.allNamespaces, Logger: p.config.Logger, Hint: m.hint,
	}))
	for name := range p.config.ConfigMaps {
		m.watches = append(m.watches, &kube.Watch{
			Client: p.core, Scheme: p.scheme, Resource: "configmaps", Namespace: p.config.Only[name],
			Fields: "metadata.name=" + name, Logger: p.config.Logger, Hint: m.hint,
			Object: &corev1.ConfigMap{}, List: func() runtime.Object { return &corev1.ConfigMapList{} },
			Put: m.put, Drop: m.gone, Replace: func(all []runtime.Object) { m.replace(name, all) },
		})
	}
	if p.config.Istio != nil {
		m.istio = newIstioWriter(p)
		m.istio.secret = newSecret(p, m)
	}
	return m
}

// run publishes until ctx is canceled.
func (m *configMaps) run(ctx context.Context) {
	var g sync.WaitGroup
	for _, w := range m.watches {
		g.Go(func() { w.Run(ctx) })
	}
	for range workers {
		g.Go(func() { m.work(ctx) })
	}
	g.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	for _, o := range m.objects {
		if o.timer != nil {
			o.timer.Stop()
		}
	}
}

// all queues every ConfigMap after the roots have changed.
func (m *configMaps) all() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for at, o := range m.objects {
		o.contest.until = time.Time{}
		m.push(at, o)
	}
}

func (m *configMaps) namespace(o runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.take(o)
}

// take records a namespace. Caller holds mu.
func (m *configMaps) take(o runtime.Object) {
	ns, ok := o.(*corev1.Namespace)
	if !ok {
		return
	}
	c := &m.p.config
	selected := c.Namespaces.Matches(labels.Set(ns.Labels)) || (c.Required != nil && c.Required(ns.Name, ns.Labels))
	if ns.Status.Phase == corev1.NamespaceTerminating || ns.DeletionTimestamp != nil {
		delete(m.namespaces, ns.Name) // what is published there stays
		return
	}
	if was, known := m.namespaces[ns.Name]; known && was == selected {
		return
	}
	m.namespaces[strings.Clone(ns.Name)] = selected
	for name := range m.p.config.ConfigMaps {
		if at := (objectKey{ns.Name, name}); m.selects(at) {
			m.push(at, m.track(at))
		}
	}
}

// selects reports whether a ConfigMap should exist. Caller holds mu.
func (m *configMaps) selects(at objectKey) bool {
	selected, exists := m.namespaces[at.namespace]
	if only, confined := m.p.config.Only[at.name]; confined {
		return exists && at.namespace == only
	}
	return selected
}

func (m *configMaps) namespaceGone(o runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if ns, ok := o.(*corev1.Namespace); ok {
		m.forget(ns.Name)
	}
}

// forget drops a deleted namespace and its ConfigMaps. Caller holds mu.
func (m *configMaps) forget(ns string) {
	delete(m.namespaces, ns)
	for name := range m.p.config.ConfigMaps {
		if o := m.objects[objectKey{ns, name}]; o != nil && o.timer != nil {
			o.timer.Stop()
		}
		delete(m.objects, objectKey{ns, name})
	}
}

// allNamespaces handles a complete list of the namespaces from their watch.
func (m *configMaps) allNamespaces(all []runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	there := map[string]bool{}
	for _, o := range all {
		if ns, ok := o.(*corev1.Namespace); ok {
			there[ns.Name] = true
		}
		m.take(o)
	}
	for ns := range m.namespaces {
		if !there[ns] {
			m.forget(ns)
		}
	}
}

// track returns the state of a ConfigMap, which it adds if needed, or nil if there is no room. Caller holds mu.
func (m *configMaps) track(at objectKey) *object {
	o := m.objects[at]
	if o == nil {
		if len(m.objects) >= maxObjects {
			m.crowded = true
			return nil
		}
		o = &object{}
		m.objects[objectKey{strings.Clone(at.namespace), strings.Clone(at.name)}] = o
	}
	return o
}

// read records a ConfigMap, also in namespaces that are not selected: they may be later. Caller holds mu.
func (m *configMaps) read(x runtime.Object) {
	c, ok := x.(*corev1.ConfigMap)
	if !ok {
		return
	}
	at := objectKey{c.Namespace, c.Name}
	o := m.track(at)
	if o == nil {
		return
	}
	var paths []string
	o.data = map[string]string{}
	for _, k := range m.p.config.ConfigMaps[c.Name] {
		paths = append(paths, "f:data\x00f:"+k.Name)
		if v, ok := c.Data[k.Name]; ok {
			o.data[k.Name] = strings.Clone(v)
		}
	}
	o.ownership = m.p.owners(c.ManagedFields, o.data, paths...)
	o.existed = o.existed || o.ours || len(o.data) > 0
	if o.ours {
		m.writable[strings.Clone(c.Name)] = true
	}
	o.events++
	m.share(at, o)
	m.push(at, o)
}

// share makes a ConfigMap's current values share their memory with the wanted ones. Caller holds mu.
func (m *configMaps) share(at objectKey, o *object) {
	want := m.p.want.Load()
	if want == nil {
		return
	}
	for key, v := range m.wanted(*want, at) {
		if have, ok := o.data[key]; ok && have == v {
			o.data[key] = v
		}
	}
}

func (m *configMaps) put(o runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.read(o)
}

func (m *configMaps) gone(x runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := x.(*corev1.ConfigMap); ok {
		m.lost(objectKey{c.Namespace, c.Name})
	}
}

// lost handles a deleted ConfigMap: it is queued to be restored if it should exist, and otherwise forgotten. Caller
// holds mu.
func (m *configMaps) lost(at objectKey) {
	o := m.objects[at]
	switch {
	case o == nil:
	case m.selects(at):
		o.data = nil
		o.ownership = ownership{}
		o.events++
		m.push(at, o)
	default:
		delete(m.objects, at)
	}
}

// replace handles a complete list of the ConfigMaps with one name from their watch.
func (m *configMaps) replace(name string, all []runtime.Object) {
	m.mu.Lock()
	defer m.mu.Unlock()
	there := map[string]bool{}
	for _, x := range all {
		if c, ok := x.(*corev1.ConfigMap); ok {
			there[c.Namespace] = true
		}
		m.read(x)
	}
	for at, o := range m.objects {
		switch {
		case at.name != name:
		case !there[at.namespace]:
			m.lost(at)
		default:
			m.push(at, o)
		}
	}
}

// push queues a ConfigMap. Caller holds mu.
func (m *configMaps) push(at objectKey, o *object) {
	if o == nil || o.queued || m.closed {
		return
	}
	o.queued = true
	if o.data == nil && o.tries == 0 {
		m.missing = append(m.missing, at)
	} else {
		m.queue = append(m.queue, at)
	}
	notify.Wake(m.wake)
}

// pop returns the next ConfigMap to write, or nil. Caller holds mu.
func (m *configMaps) pop() (objectKey, *object) {
	for _, queue := range []*[]objectKey{&m.missing, &m.queue} {
		for len(*queue) > 0 {
			at := (*queue)[0]
			*queue = (*queue)[1:]
			if o := m.objects[at]; o != nil && !o.working { // otherwise its worker checks it again
				return at, o
			}
		}
		*queue = nil
	}
	return objectKey{}, nil
}

// work reconciles queued ConfigMaps until ctx is canceled. No two workers have the same object at once.
func (m *configMaps) work(ctx context.Context) {
	for ctx.Err() == nil {
		// Before the sync, an existing ConfigMap would look missing and its owner would be overlooked.
		if m.watchErr() != nil {
			clock.Sleep(ctx, 200*time.Millisecond)
			continue
		}
		m.mu.Lock()
		at, o := m.pop()
		if o == nil {
			m.mu.Unlock()
			clock.Await(ctx, m.wake)
			continue
		}
		o.queued = false
		o.working = true
		m.mu.Unlock()
		again := m.reconcileMap(ctx, at, o)
		m.mu.Lock()
		o.working = false
		if o.queued || again {
			o.queued = false
			m.push(at, o)
		}
		m.mu.Unlock()
	}
}

// watchErr returns why the watches have not synced.
func (m *configMaps) watchErr() error {
	for _, w := range m.watches {
		if err := w.Err(); err != nil {
			return err
		}
	}
	return nil
}

// reconcileMap writes the wanted data to a ConfigMap. It returns true if something changed meanwhile and it must run
// again.
func (m *configMaps) reconcileMap(ctx context.Context, at objectKey, o *object) (again bool) {
	want := m.p.want.Load()
	m.mu.Lock()
	if want == nil || !m.selects(at) || m.yieldsToIstiod(at.name) {
		m.mu.Unlock()
		return false
	}
	data := m.wanted(*want, at)
	// A ConfigMap from istiod or from a former manager is written even if its data is right, to take over its keys.
	leftByIstiod := !o.ours && m.isIstios(at.name)
	if maps.Equal(o.data, data) && !leftByIstiod && !o.unclaimed() {
		o.err = nil
		o.tries = 0
		o.contest.held = ""
		m.mu.Unlock()
		return false
	}
	now := time.Now()
	if now.Before(o.contest.until) && o.other != "" {
		m.mu.Unlock()
		return false
	}
	other := o.other
	events := o.events
	// An inherited object is taken over as if it were ours, without publishing.force.
	inherited := o.unclaimed() || (leftByIstiod && other != "" && m.istio.inherits(at.name, o.data, *want))
	force, err := o.contest.force(at.name, ownership{o.ours || inherited, other, o.former}, m.p.config.Force, now)
	var former []string
	if len(data) < len(o.data) || (o.unclaimed() && o.data[caKey] != "") {
		former = o.former // a key stays until each of its managers omits it
	}
	m.mu.Unlock()
	if err == nil {
		err = m.write(ctx, at, data, former, force)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	if err == nil {
		if force && other != "" && !inherited {
			m.p.config.Logger.Warn("restored a modified ConfigMap", "config_map", at.String(), "by", other)
		}
		if o.events == events { // else the watch may have reported a change after ours, which it will not repeat
			o.data = data
			o.ours = true
			o.other = ""
		}
		o.err = nil
		o.tries = 0
		o.contest.held = ""
		return m.p.want.Load() != want
	}
	m.failed(at, o, other, err)
	return false
}

// write applies data under our field manager, and then under the former ones. Those give up caKey, which would
// otherwise stay with its old roots after a rollback to a release that does not write it.
func (m *configMaps) write(
	ctx context.Context, at objectKey, data map[string]string, former []string, force bool,
) error {
	for _, manager := range append([]string{m.p.config.Manager}, former...) {
		if err := m.p.apply(ctx, m.p.core, "configmaps", manager, applied{
			APIVersion: "v1", Kind: "ConfigMap", Data: data,
			Metadata: metadata{Namespace: at.namespace, Name: at.name,
				Annotations: map[string]string{ByAnnotation: m.p.config.Manager}},
		}, force); err != nil {
			return err
		}
		data = maps.Clone(data)
		delete(data, caKey)
	}
	return nil
}

// failed records a ConfigMap's error and schedules a retry. Caller holds mu.
func (m *configMaps) failed(at objectKey, o *object, other string, err error) {
	pause := retry.Delay(o.tries)
	switch {
	case apierrors.IsConflict(err):
		o.contest.held = other
		o.contest.until = time.Now().Add(healWindow)
		if other == "" {
			o.contest.held = "another manager"
		}
		remedy := "exclude the namespace, choose another ConfigMap name, or set publishing.force"
		if at.name == names.LinkerdConfigMap {
			remedy = "set publishing.force and " + linkerdRemedy
		} else if m.p.essential[at] {
			remedy = "stop that and delete the ConfigMap, choose another ConfigMap name, or set publishing.force"
		}
		err = fmt.Errorf("%s manages it: %s (%w)", o.contest.held, remedy, err)
	case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		delete(m.namespaces, at.namespace)
		return
	}
	if o.contest.held != "" {
		pause = max(pause, time.Until(o.contest.until))
	}
	if o.tries == 0 {
		m.p.config.Logger.Warn("publishing roots failed; retrying", "config_map", at.String(),
			"reason", m.explain(at, err).Error())
	}
	o.err = err
	o.tries++
	o.timer = time.AfterFunc(pause, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.objects[at] == o {
			m.push(at, o)
		}
	})
}

// wanted returns the values that the published keys of a ConfigMap should have.
func (m *configMaps) wanted(c Contents, at objectKey) map[string]string {
	if m.istio != nil && at.name == istioCRLs {
		return map[string]string{istioCRLsKey: m.istio.crls(at.namespace)}
	}
	data := map[string]string{}
	for _, k := range m.p.config.ConfigMaps[at.name] {
		if value := k.Of(c); value != "" {
			data[k.Name] = value
		}
	}
	return data
}

// eachState calls each with the state of every wanted ConfigMap: current, waiting, failing, or left to another manager.
// Caller holds mu.
func (m *configMaps) eachState(want Contents, each func(at objectKey, o *object, state string)) {
	for at, o := range m.objects {
		switch {
		case !m.selects(at) && m.cutsOff(at, o, want):
			each(at, o, "failing")
		case !m.selects(at):
		case maps.Equal(o.data, m.wanted(want, at)):
			each(at, o, "current")
		case m.yieldsToIstiod(at.name):
			each(at, o, "waiting")
		case o.contest.held != "":
			each(at, o, "left")
		case o.err != nil:
			each(at, o, "failing")
		default:
			each(at, o, "waiting")
		}
	}
}

// unpublished returns a line about the ConfigMaps that a rotation must wait for, or nil if there are none.
func (m *configMaps) unpublished(want Contents) []string {
	if err := m.watchErr(); err != nil {
		return []string{"ConfigMaps: " + err.Error()}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var late []string
	var advice string
	m.eachState(want, func(at objectKey, o *object, state string) {
		if holds, _ := m.effect(at, o, state, want); holds {
			late = append(late, at.String())
			if state != "waiting" {
				advice = "; `chancery status` gives the cause and the remedy"
			}
		}
	})
	if len(late) == 0 {
		return nil
	}
	return []string{text.Phrase(len(late), "ConfigMap does not have the new roots yet: ",
		"ConfigMaps do not have the new roots yet, such as ") + some(late) + advice}
}

// some sorts names, and joins the first maxNamed.
func some(all []string) string {
	slices.Sort(all)
	return strings.Join(all[:min(len(all), maxNamed)], ", ")
}

// failure returns why ConfigMaps are not published. It groups them by their state and their effect on rotations, and
// gives one cause for each group.
func (m *configMaps) failure() error {
	if err := m.watchErr(); err != nil {
		return err
	}
	want := m.p.want.Load()
	if want == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	type group struct{ state, effect string }
	words := map[string]string{"failing": "not published", "left": "left to another manager"}
	members := map[group][]string{}
	first := map[group]error{}
	m.eachState(*want, func(at objectKey, o *object, state string) {
		if _, effect := m.effect(at, o, state, *want); words[state] != "" {
			g := group{words[state], effect}
			members[g] = append(members[g], at.String())
			if first[g] == nil {
				first[g] = m.explain(at, o.err)
			}
		}
	})
	var errs []error
	if m.crowded {
		errs = append(errs, fmt.Errorf("more than %d ConfigMaps; narrow publishing.configMaps.namespaceSelector",
			maxObjects))
	}
	holdingFirst := func(a, b group) int { return strings.Compare(b.effect, a.effect) } // as a long finding is cut off
	for _, g := range slices.SortedFunc(maps.Keys(members), holdingFirst) {
		errs = append(errs, fmt.Errorf("%s %s (%s), which %s: %w",
			text.Phrase(len(members[g]), "ConfigMap is", "ConfigMaps are"), g.state, some(members[g]),
			g.effect, first[g]))
	}
	return errors.Join(errs...)
}

// isIstios reports whether a ConfigMap is one of Istio's, and istiod's CA is replaced.
func (m *configMaps) isIstios(name string) bool {
	return m.istio != nil && (name == istioRoots || name == istioCRLs)
}

// yieldsToIstiod reports whether a ConfigMap must not be written now.
func (m *configMaps) yieldsToIstiod(name string) bool {
	return m.isIstios(name) && m.istio.yields(name)
}
