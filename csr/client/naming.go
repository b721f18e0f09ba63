package client

import (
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
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
)

// This file owns which services an agent asks its servers for, and the last good word on who may serve each, over restarts.
//
// It refuses to take silence for a word: what was said stands until something else is said, and of what was never said it says nothing. It
// refuses what a server says that cannot be read, for the service that it is about.

const (
	namingFormat  = 1
	maxServices   = 2000 // as servers read them
	maxService    = 320
	maxIdentities = 1000
	maxNamingFile = 16 << 20
	// gather is how long what is asked for is gathered: a proxy that starts asks for hundreds of services at once.
	subscribeDelay = 20 * time.Millisecond
	// linger is how long a service is asked for that nobody wants any more.
	unsubscribeDelay = 10 * time.Minute
	// namingSaveInterval is how often the file is written at most.
	namingSaveInterval = time.Second
)

// NamingConfig says where a table lies.
type NamingConfig struct {
	File   string       // empty: in memory alone
	Logger *slog.Logger // nil: nothing is logged
}

// NamingTable is safe for concurrent use.
type NamingTable struct {
	config NamingConfig
	file   tableFile

	mu      sync.Mutex // guards all below
	all     map[string]*subscription
	leaving int      // of these, those that are forgotten with the next look of Asked
	asked   []string // their names in order; nil: to be made
	asks    signal   // closed when asked is another one
	waiting bool     // that is about to be told
	known   map[string][]trust.ID
	changed signal // closed when known is another one
	refused map[string]string
}

// entry is a service.
type subscription struct {
	holds int       // who wants it now
	idle  time.Time // since when that is nobody
	asked bool      // servers are asked for it,
	gone  bool      // until they are asked without it
}

// namingFile is what is kept.
type namingFile struct {
	Format   int             `json:"format"`
	Services []cachedService `json:"services"`
}

type cachedService struct {
	Name       string   `json:"name"`
	Identities []string `json:"identities"` // none: nobody may serve it
}

// OpenNaming reads what was kept. What cannot be read is as good as nothing: proxies wait for a server's word.
func OpenNaming(c NamingConfig) *NamingTable {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	t := &NamingTable{
		config: c, all: map[string]*subscription{}, known: map[string][]trust.ID{}, refused: map[string]string{},
	}
	t.file.CacheFile = CacheFile{
		Path: c.File, Logger: c.Logger,
		Useless: "cannot load the cached secure naming data; proxies wait until a server sends it",
		Lost:    "cannot save the secure naming data; a restart would load the previous data",
	}
	t.file.Read(maxNamingFile, t.parse)
	return t
}

// parse takes a file over, strictly.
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

// read checks what is said of a service.
func parseIdentities(name string, identities []string) ([]trust.ID, error) {
	if !ValidService(name) {
		return nil, fmt.Errorf("invalid service name %.80q; expected NAMESPACE/NAME", name)
	}
	if n := len(identities); n > maxIdentities {
		return nil, fmt.Errorf("service %s has %d identities; the limit is %d", name, n, maxIdentities)
	}
	ids := make([]trust.ID, 0, len(identities)) // not nil: that nobody may serve it is known
	for _, text := range identities {
		id, err := trust.ParseID(text)
		if err != nil {
			return nil, fmt.Errorf("service %s: %w", name, err)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// ValidService reports whether a text can be the name of a service, NAMESPACE/NAME.
func ValidService(name string) bool {
	ns, rest, ok := strings.Cut(name, "/")
	return ok && len(name) <= maxService && ns != "" && rest != "" &&
		strings.IndexFunc(ns+rest, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '/' }) < 0
}

// Hold has a service asked for, until Drop is called as often.
func (t *NamingTable) Hold(name string) error {
	if !ValidService(name) {
		return fmt.Errorf("invalid service name %.80q; expected NAMESPACE/NAME", name)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.all[name]
	if (e == nil || e.gone) && len(t.all)-t.leaving >= maxServices && !t.makeRoom() {
		return fmt.Errorf("service %s: the limit of %d subscribed services is reached", name, maxServices)
	}
	switch {
	case e == nil:
		e = new(subscription)
		t.all[strings.Clone(name)] = e
		t.ask()
	case e.gone:
		e.gone = false
		t.leaving--
	}
	e.holds++
	return nil
}

// Drop takes a Hold back that gave no error.
func (t *NamingTable) Drop(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.all[name]; e != nil {
		if e.holds--; e.holds == 0 {
			e.idle = time.Now()
		}
	}
}

// makeRoom forgets the service that nobody has wanted for longest. mu is held.
func (t *NamingTable) makeRoom() bool {
	oldest := ""
	for name, e := range t.all {
		if e.holds == 0 && !e.gone && (oldest == "" || e.idle.Before(t.all[oldest].idle)) {
			oldest = name
		}
	}
	if oldest == "" {
		return false
	}
	t.forget(oldest)
	return true
}

// forget forgets services: one that servers are asked for once they are asked without it. Whoever wants it again before that would not be told
// what they have said already. mu is held.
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
	t.ask()
	t.set(known)
}

// set makes others known. mu is held.
func (t *NamingTable) set(known map[string][]trust.ID) {
	if maps.EqualFunc(known, t.known, slices.Equal) {
		return
	}
	t.known = known
	t.file.dirty.Store(true)
	t.changed.notify()
}

// ask has servers told, a little later, that something else is asked for. mu is held.
func (t *NamingTable) ask() {
	if t.asked = nil; t.waiting {
		return
	}
	t.waiting = true
	time.AfterFunc(subscribeDelay, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.waiting = false
		t.asks.notify()
	})
}

// Asked returns the services that are asked for, in order, and a channel that is closed when they have changed. Callers must not change
// them.
func (t *NamingTable) Asked() ([]string, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.asked == nil {
		t.rebuildAsked()
	}
	return t.asked, t.asks.wait()
}

// look makes the list of what is asked for. mu is held.
func (t *NamingTable) rebuildAsked() {
	var gone []string
	t.asked = make([]string, 0, len(t.all))
	for name, e := range t.all {
		if e.gone {
			gone = append(gone, name)
			continue
		}
		e.asked = true
		t.asked = append(t.asked, name)
	}
	slices.Sort(t.asked)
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

// Known returns who may serve each service of which anything was said: nobody where the list is empty; and a channel that is closed when
// that has changed. Callers must not change it.
func (t *NamingTable) Known() (map[string][]trust.ID, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.known, t.changed.wait()
}

// Take takes over what a server says of some services. What is unknown nobody may serve.
func (t *NamingTable) Take(all []*chanceryv1.ServiceIdentities) {
	if len(all) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	known := maps.Clone(t.known)
	for _, s := range all[:min(len(all), maxServices)] {
		name := s.GetService()
		if t.all[name] == nil { // that was a while ago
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

// Run keeps the file, and forgets what nobody wants any more, until ctx ends.
func (t *NamingTable) Run(ctx context.Context) error {
	ticker := time.NewTicker(namingSaveInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			t.save()
			return nil
		case now := <-ticker.C:
			t.sweep(now)
			t.save()
		}
	}
}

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

// save writes the file if it lacks something.
func (t *NamingTable) save() { t.file.flush(t.snapshot) }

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
		if size += len(name) + 64; size > maxNamingFile { // it would not be read
			break
		}
		c.Services = append(c.Services, s)
	}
	return &c, nil
}
