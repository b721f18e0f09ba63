package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
)

const (
	namingFormat  = 1
	maxServices   = 2000 // the server's limits
	maxIdentities = 1000
	maxNamingFile = 16 << 20
	// subscribeDelay batches subscriptions, because a starting proxy requests hundreds of services at once.
	subscribeDelay = 20 * time.Millisecond
	// unsubscribeDelay is how long an unused service stays subscribed.
	unsubscribeDelay = 10 * time.Minute
	// namingSaveInterval is the minimum time between two writes of the file.
	namingSaveInterval = time.Second
)

// NamingConfig configures a NamingTable.
type NamingConfig struct {
	File   string       // empty: memory only
	Logger *slog.Logger // nil: nothing is logged
}

// NamingTable is the table for secure naming: the subscribed services, and the last good list of identities for each.
// An invalid list is rejected for that service only. It is safe for concurrent use.
type NamingTable struct {
	config NamingConfig
	file   TableFile

	mu                sync.Mutex               // guards all below
	all               map[string]*subscription // by service, as "NAMESPACE/NAME"
	leaving           int                      // how many subscriptions are marked gone
	subscribed        []string                 // sorted names; nil if out of date
	subscribedChanged notify.Guarded           // subscribed has changed
	waiting           bool                     // a notification of subscribedChanged is scheduled
	known             map[string][]trust.ID    // the identities of each service; replaced, never modified
	changed           notify.Guarded           // known has changed
	refused           map[string]string        // by service, why its last list was rejected
}

// subscription is the state of one service.
type subscription struct {
	holds int       // calls of Subscribe that have not been undone
	idle  time.Time // when the last user left
	asked bool      // it was included in a request
	gone  bool      // it is omitted from the next request, and then removed
}

// namingFile is the stored format.
type namingFile struct {
	Format   int             `json:"format"`
	Services []cachedService `json:"services"`
}

type cachedService struct {
	Name       string   `json:"name"`
	Identities []string `json:"identities"` // empty: no identity may serve it
}

// OpenNaming loads the cache file. If that is unreadable, proxies wait until a server sends the data.
func OpenNaming(c NamingConfig) *NamingTable {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	t := &NamingTable{
		config: c, all: map[string]*subscription{}, known: map[string][]trust.ID{}, refused: map[string]string{},
	}
	t.file.CacheFile = CacheFile{
		Path: c.File, Logger: c.Logger,
		ReadFailed: "cannot load the cached secure naming data; proxies wait until a server sends it",
		Lost:       "cannot save the secure naming data; a restart would load the previous data",
	}
	t.file.Read(maxNamingFile, t.parse)
	return t
}

// parse loads a file, strictly.
func (t *NamingTable) parse(data []byte) error {
	var c namingFile
	if err := strictjson.Kept(data, maxNamingFile, namingFormat, &c, &c.Format); err != nil {
		return err
	}
	if n := len(c.Services); n > maxServices {
		return fmt.Errorf("%d services; the limit is %d", n, maxServices)
	}
	known := map[string][]trust.ID{}
	for _, s := range c.Services {
		ids, err := parseIdentities(s.Name, s.Identities)
		if err != nil {
			return err
		}
		if _, twice := known[s.Name]; twice {
			return fmt.Errorf("duplicate service %s", s.Name)
		}
		known[s.Name] = ids
	}
	for name := range known {
		t.all[name] = &subscription{idle: time.Now()}
	}
	t.known = known
	return nil
}

// parseIdentities validates a service's name and identities.
func parseIdentities(name string, identities []string) ([]trust.ID, error) {
	if !syncwire.ValidService(name) {
		return nil, fmt.Errorf("invalid service name %.80q; expected NAMESPACE/NAME", name)
	}
	if n := len(identities); n > maxIdentities {
		return nil, fmt.Errorf("service %s has %d identities; the limit is %d", name, n, maxIdentities)
	}
	ids := make([]trust.ID, 0, len(identities)) // not nil, because an empty list differs from no data
	for _, text := range identities {
		id, err := trust.ParseID(text)
		if err != nil {
			return nil, fmt.Errorf("service %s: %w", name, err)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// Subscribe subscribes to a service until the matching Unsubscribe.
func (t *NamingTable) Subscribe(name string) error {
	if !syncwire.ValidService(name) {
		return fmt.Errorf("invalid service name %.80q; expected NAMESPACE/NAME", name)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.all[name]
	needsRoom := e == nil || e.gone
	full := len(t.all)-t.leaving >= maxServices
	if needsRoom && full && !t.makeRoom() {
		return fmt.Errorf("service %s: the limit of %d subscribed services is reached", name, maxServices)
	}
	switch {
	case e == nil:
		e = new(subscription)
		t.all[strings.Clone(name)] = e
		t.scheduleRequest()
	case e.gone:
		e.gone = false
		t.leaving--
	}
	e.holds++
	return nil
}

// Unsubscribe undoes a successful Subscribe.
func (t *NamingTable) Unsubscribe(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.all[name]; e != nil {
		e.holds--
		if e.holds == 0 {
			e.idle = time.Now()
		}
	}
}

// makeRoom forgets the service that has been unused for longest, and returns false if all are in use. The caller holds
// mu.
func (t *NamingTable) makeRoom() bool {
	oldest := ""
	for name, e := range t.all {
		unused := e.holds == 0 && !e.gone
		if unused && (oldest == "" || e.idle.Before(t.all[oldest].idle)) {
			oldest = name
		}
	}
	if oldest == "" {
		return false
	}
	t.forget(oldest)
	return true
}

// forget removes services. One that the server knows as subscribed keeps its data until a request omits it: if it were
// needed again before that, the server would not resend it. The caller holds mu.
func (t *NamingTable) forget(names ...string) {
	known := maps.Clone(t.known)
	for _, name := range names {
		if e := t.all[name]; e.asked {
			e.gone = true
			t.leaving++
			continue
		}
		delete(t.all, name)
		delete(known, name)
		delete(t.refused, name)
	}
	t.scheduleRequest()
	t.set(known)
}

// set replaces the known identities. The caller holds mu.
func (t *NamingTable) set(known map[string][]trust.ID) {
	if maps.EqualFunc(known, t.known, slices.Equal) {
		return
	}
	t.known = known
	t.file.MarkDirty()
	t.changed.Notify()
}

// scheduleRequest schedules a request with the changed subscriptions. The caller holds mu.
func (t *NamingTable) scheduleRequest() {
	t.subscribed = nil
	if t.waiting {
		return
	}
	t.waiting = true
	time.AfterFunc(subscribeDelay, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.waiting = false
		t.subscribedChanged.Notify()
	})
}

// Subscriptions returns the subscribed services, sorted, and a channel that is closed when they change. Callers must
// not modify the slice.
func (t *NamingTable) Subscriptions() ([]string, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscribed == nil {
		t.rebuildSubscribed()
	}
	return t.subscribed, t.subscribedChanged.Next()
}

// rebuildSubscribed lists the subscribed services and removes those that are gone. The caller holds mu.
func (t *NamingTable) rebuildSubscribed() {
	var gone []string
	t.subscribed = make([]string, 0, len(t.all))
	for name, e := range t.all {
		if e.gone {
			gone = append(gone, name)
			continue
		}
		e.asked = true
		t.subscribed = append(t.subscribed, name)
	}
	slices.Sort(t.subscribed)
	if len(gone) == 0 {
		return
	}
	t.leaving = 0
	known := maps.Clone(t.known)
	for _, name := range gone {
		delete(t.all, name)
		delete(known, name)
		delete(t.refused, name)
	}
	t.set(known)
}

// Known returns the identities that may serve each service for which there is data, and a channel that is closed when
// they change. An empty list means that none may. Callers must not modify the map.
func (t *NamingTable) Known() (map[string][]trust.ID, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.known, t.changed.Next()
}

// Take applies a server's update. An unknown service gets an empty list.
func (t *NamingTable) Take(all []*chanceryv1.ServiceIdentities) {
	if len(all) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	known := maps.Clone(t.known)
	for _, s := range all[:min(len(all), maxServices)] {
		name := s.GetService()
		if t.all[name] == nil { // no longer subscribed
			continue
		}
		ids, err := parseIdentities(name, s.GetSpiffeIds())
		if err == nil && s.GetUnknown() && len(ids) > 0 {
			err = errors.New("service is marked unknown but has identities")
		}
		if err != nil {
			if t.refused[name] != err.Error() {
				t.refused[name] = err.Error()
				t.config.Logger.Error("rejected a service's identities from the server; keeping the previous ones",
					"service", name, "reason", err.Error())
			}
			continue
		}
		delete(t.refused, name)
		known[name] = ids
	}
	t.set(known)
}

// Run saves the file and removes unused services until ctx is canceled.
func (t *NamingTable) Run(ctx context.Context) error {
	task.Loop{Every: namingSaveInterval, Delayed: true}.Run(ctx, task.Do(func() {
		t.sweep(time.Now())
		t.save()
	}))
	t.save()
	return nil
}

// sweep forgets the services that have been unused for unsubscribeDelay.
func (t *NamingTable) sweep(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var idle []string
	for name, e := range t.all {
		if e.holds == 0 && !e.gone && now.Sub(e.idle) >= unsubscribeDelay {
			idle = append(idle, name)
		}
	}
	if len(idle) > 0 {
		t.forget(idle...)
	}
}

// save writes unsaved changes.
func (t *NamingTable) save() { t.file.Flush(t.snapshot) }

// snapshot returns the contents of the cache file: as many subscribed services as fit its size limit.
func (t *NamingTable) snapshot() (any, error) {
	t.mu.Lock()
	known := t.known
	if t.leaving > 0 {
		known = maps.Clone(known)
		maps.DeleteFunc(known, func(name string, _ []trust.ID) bool { return t.all[name].gone })
	}
	t.mu.Unlock()
	c := namingFile{Format: namingFormat, Services: []cachedService{}}
	size := 0
	for _, name := range slices.Sorted(maps.Keys(known)) {
		s := cachedService{Name: name, Identities: []string{}}
		for _, id := range known[name] {
			s.Identities = append(s.Identities, id.String())
			size += len(id.String()) + 4
		}
		if size += len(name) + 64; size > maxNamingFile { // the file would be too large to load
			break
		}
		c.Services = append(c.Services, s)
	}
	return &c, nil
}

// Usage returns the number of services that are in use, and their limit. Idle subscriptions give way to new ones.
func (t *NamingTable) Usage() (used, limit int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.all {
		used += int64(min(e.holds, 1))
	}
	return used, maxServices
}

// firstRefusal describes one service whose identities were rejected, or returns "".
func (t *NamingTable) firstRefusal() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.refused) == 0 {
		return ""
	}
	name := slices.Min(slices.Collect(maps.Keys(t.refused)))
	return name + ": " + t.refused[name]
}
