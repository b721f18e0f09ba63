package document

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/strictjson"
)

// Machines, join tokens, used tokens, evictions and registrations are together called entries. They are either inline,
// in the maps of Document, or all in the store's rows, which Document.Rows authenticates. Servers read them through
// ca/rows.

// The key of an entry's row is one of these prefixes, followed by its name or ID.
const (
	MachinePrefix      = "machine/"
	JoinTokenPrefix    = "join-token/"
	UsedTokenPrefix    = "used-token/"
	EvictionPrefix     = "eviction/"
	RegistrationPrefix = "registration/"
)

// Rows describes the entries that are stored outside the document.
type Rows struct {
	Shards map[int]Shard `json:"shards,omitempty"` // a shard that is not listed is empty, whatever the store has
	// Pending holds the changes that the store's shards may lack, at most one for each shard and key.
	Pending []RowChange `json:"pending,omitempty"`
}

// Shard authenticates one shard.
type Shard struct {
	Digest []byte `json:"digest"`          // of its rows, with the pending changes applied
	Stamp  string `json:"stamp,omitempty"` // after its last confirmed write; empty if all its rows are pending
}

// RowChange is a committed change of one row.
type RowChange struct {
	Shard   int             `json:"shard"`
	Key     string          `json:"key"`
	Version uint64          `json:"version"`         // of the document that made it
	Value   json.RawMessage `json:"value,omitempty"` // nil if the row is deleted
}

func (r *Rows) clone() *Rows {
	if r == nil {
		return nil
	}
	return &Rows{maps.Clone(r.Shards), slices.Clone(r.Pending)}
}

// InlineRows returns the inline entries as rows, in no particular order.
func (d *Document) InlineRows() (rows []store.Row, err error) {
	appendRows(&rows, &err, MachinePrefix, d.Machines)
	appendRows(&rows, &err, JoinTokenPrefix, d.JoinTokens)
	appendRows(&rows, &err, UsedTokenPrefix, d.UsedTokens)
	appendRows(&rows, &err, EvictionPrefix, d.Evictions)
	appendRows(&rows, &err, RegistrationPrefix, d.Registrations)
	return rows, err
}

// appendRows appends a row for each entry. It stores an encoding error in *failure, so that the caller checks only
// once.
func appendRows[T any](rows *[]store.Row, failure *error, prefix string, entries map[string]T) {
	for name, entry := range entries {
		value, err := json.Marshal(entry)
		if err != nil {
			*failure = fmt.Errorf("encoding %s%s: %w", prefix, name, err)
		}
		*rows = append(*rows, store.Row{Key: prefix + name, Value: value})
	}
}

// SetInline stores a row as an inline entry, or deletes the entry if the row has no value.
func (d *Document) SetInline(r store.Row) error {
	n := strings.IndexByte(r.Key, '/') + 1
	switch name := r.Key[n:]; r.Key[:n] {
	case MachinePrefix:
		return setEntry(&d.Machines, name, r)
	case JoinTokenPrefix:
		return setEntry(&d.JoinTokens, name, r)
	case UsedTokenPrefix:
		return setEntry[time.Time](&d.UsedTokens, name, r)
	case EvictionPrefix:
		return setEntry(&d.Evictions, name, r)
	case RegistrationPrefix:
		return setEntry(&d.Registrations, name, r)
	}
	return fmt.Errorf("entry %.160q is of an unknown kind: use a newer binary", r.Key)
}

func setEntry[T any](entries *map[string]T, name string, r store.Row) error {
	if r.Value == nil {
		delete(*entries, name)
		return nil
	}
	var entry T
	if err := strictjson.Unmarshal(r.Value, &entry); err != nil {
		return fmt.Errorf("entry %.160q: %w", r.Key, err)
	}
	*entries = collect.Put(*entries, name, entry)
	return nil
}

// ClearInline removes all inline entries.
func (d *Document) ClearInline() {
	d.Machines = nil
	d.JoinTokens = nil
	d.UsedTokens = nil
	d.Evictions = nil
	d.Registrations = nil
}

// WithInline returns a copy of the document that has these rows as its inline entries, instead of Rows.
func (d *Document) WithInline(rows []store.Row) (*Document, error) {
	n := d.Clone()
	n.ClearInline()
	n.Rows = nil
	for _, r := range rows {
		if err := n.SetInline(r); err != nil {
			return nil, err
		}
	}
	return n, nil
}

// SameEpoch reports whether no restore lies between two versions of the document.
func SameEpoch(a, b uint64) bool { return a>>epochBits == b>>epochBits }
