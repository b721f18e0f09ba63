package fetch

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/policy/jwt"
)

// kept is the stored format of State.
type kept struct {
	Version int       `json:"version"`
	Sources []keptSet `json:"sources"`
}

type keptSet struct {
	Issuer  string    `json:"issuer,omitempty"`
	URI     string    `json:"uri,omitempty"`
	Keys    string    `json:"keys"`
	Fetched time.Time `json:"fetched"`
}

// State returns the key sets that were fetched, for Restore after a restart.
func (f *Fetcher) State() ([]byte, error) {
	f.mu.Lock()
	k := kept{Version: 1, Sources: []keptSet{}}
	for _, s := range slices.SortedFunc(maps.Keys(f.sources), compareSources) {
		if st := f.sources[s]; st.keys != "" {
			k.Sources = append(k.Sources, keptSet{s.issuer, s.uri, st.keys, st.fetched.UTC()})
		}
	}
	f.mu.Unlock()
	return json.Marshal(k)
}

// Restore loads the output of State. Its key sets are used until newer ones are fetched, and do not replace any fetched
// meanwhile. If the state is invalid, none of it is loaded.
func (f *Fetcher) Restore(state []byte) error {
	if len(state) > 2*MaxTotal {
		return fmt.Errorf("cached JWT issuer keys: %d bytes exceed the limit of %d", len(state), 2*MaxTotal)
	}
	d := json.NewDecoder(bytes.NewReader(state))
	d.DisallowUnknownFields()
	var k kept
	if err := d.Decode(&k); err != nil {
		return fmt.Errorf("cached JWT issuer keys: %w", err)
	}
	if _, err := d.Token(); err != io.EOF {
		return errors.New("cached JWT issuer keys: unexpected trailing data")
	}
	if k.Version != 1 {
		return fmt.Errorf("cached JWT issuer keys: unsupported version %d; this build reads version 1", k.Version)
	}
	if len(k.Sources) > MaxSources {
		return fmt.Errorf("cached JWT issuer keys: sources has %d entries; at most %d are allowed",
			len(k.Sources), MaxSources)
	}
	for i, s := range k.Sources {
		if (s.Issuer == "") == (s.URI == "") {
			return fmt.Errorf("cached JWT issuer keys: sources[%d]: exactly one of issuer and uri must be set", i)
		}
		if _, err := jwt.ParseKeys(s.Keys); err != nil {
			return fmt.Errorf("cached JWT issuer keys: sources[%d].keys: %w", i, err)
		}
	}
	f.take(k.Sources)
	return nil
}

// take adds restored key sets, as far as the limits allow. It skips a source that has keys already.
func (f *Fetcher) take(sets []keptSet) {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	took := false
	for _, k := range sets {
		s := source{k.Issuer, k.URI}
		st := f.sources[s]
		if st == nil {
			if !f.room() {
				continue
			}
			st = &state{next: now, gone: now} // it counts as unused until Want names it
			f.sources[s] = st
		}
		if st.keys != "" || f.total+len(k.Keys) > MaxTotal {
			continue
		}
		st.keys = k.Keys
		st.fetched = k.Fetched
		f.total += len(k.Keys)
		took = true
	}
	if took {
		f.changed.Notify()
	}
}
