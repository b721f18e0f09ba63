package document

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
)

// LogState is a replica's entry in the document. Each live replica has a unique name and log ID.
type LogState struct {
	ID uint32 `json:"id"` // ca.MinLogID to ca.MaxLogID; the prefix of every serial
	// Key is the public key of the issuance log, or empty for a replica without one.
	Key          string     `json:"key,omitempty"`
	Replica      string     `json:"replica,omitempty"`      // its name; see New for an empty one
	DeclaredDead *time.Time `json:"declaredDead,omitempty"` // when an admin declared that it will not return
	// MaxTTL is the longest lifetime in seconds that it signs, if that is above ca.DefaultMaxTTL. Until is when the
	// certificates of an earlier, longer MaxTTL have expired. See LastExpiry.
	MaxTTL int64     `json:"maxTTL,omitempty"`
	Until  time.Time `json:"until,omitzero"`
	// SecretsUntil is when the certificates that it has signed for Secrets have expired, or somewhat later.
	SecretsUntil time.Time `json:"secretsUntil,omitzero"`
}

// MaxReplicas limits the listed replicas, including those declared dead. At most store.MaxStatusRecords may be live.
const MaxReplicas = 1024

// NewLogID returns a random log ID.
func NewLogID() uint32 {
	var b [4]byte
	rand.Read(b[:])
	return ca.MinLogID + binary.BigEndian.Uint32(b[:])%(ca.MaxLogID-ca.MinLogID)
}

// Own returns the entry of the replica with this name and issuance log key (empty without a log), or nil. The key
// takes precedence, so a renamed host is the same replica. The unnamed entry of a new document belongs to the first
// server that registers.
func (d *Document) Own(name, key string) *LogState {
	// The tests are in order of preference. The last one also finds a dead replica that has no log.
	fits := []func(l *LogState) bool{
		func(l *LogState) bool { return key != "" && l.Key == key },
		func(l *LogState) bool { return l.Replica == name && l.DeclaredDead == nil },
		func(l *LogState) bool { return l.Replica == "" && l.DeclaredDead == nil },
		func(l *LogState) bool { return l.Replica == name && l.Key == "" && key == "" },
	}
	for _, fit := range fits {
		if l := collect.FindPointer(d.Logs, fit); l != nil {
			return l
		}
	}
	return nil
}

// Live returns the replicas that are not declared dead.
func (d *Document) Live() []LogState {
	return collect.Filter(d.Logs, func(l LogState) bool { return l.DeclaredDead == nil })
}

// Register adds a replica, or revives and renames its entry. have holds the ID and the key of its issuance log. For a
// replica without a log, have.Key is empty, and have.ID is its previous log ID or zero.
func (d *Document) Register(name string, have LogState) error {
	if err := store.CheckStatusRecord(name, nil); err != nil {
		return err
	}
	own := d.Own(name, have.Key)
	if own == nil {
		entry, err := d.newEntry(have)
		if err != nil {
			return fmt.Errorf("registering replica %s: %w", name, err)
		}
		d.Logs = append(d.Logs, entry)
		own = &d.Logs[len(d.Logs)-1]
	} else if err := own.Check(have); err != nil {
		return err
	}
	hasName := func(l *LogState) bool { return l != own && l.Replica == name && l.DeclaredDead == nil }
	if other := collect.FindPointer(d.Logs, hasName); other != nil {
		return fmt.Errorf(
			"another replica is registered as %s, with log ID %d: give this one another name (state.replica)",
			name, other.ID)
	}
	own.Replica = name
	own.DeclaredDead = nil
	return nil
}

// CheckRegister returns the error that Register would return, and changes nothing.
func (d *Document) CheckRegister(name string, have LogState) error {
	return (&Document{Logs: slices.Clone(d.Logs)}).Register(name, have)
}

// newEntry returns the entry for a new replica. A replica without an issuance log gets a random ID if have.ID is zero
// or taken.
func (d *Document) newEntry(have LogState) (LogState, error) {
	if n := len(d.Live()); n >= store.MaxStatusRecords || len(d.Logs) >= MaxReplicas {
		return LogState{}, fmt.Errorf(
			"too many replicas: the document lists %d live ones and %d forgotten ones whose certificates may not "+
				"have expired; run `chancery replica forget NAME` for those that are gone", n, len(d.Logs)-n)
	}
	taken := map[uint32]string{}
	for _, l := range d.Logs {
		taken[l.ID] = l.Replica
	}
	if by, is := taken[have.ID]; is && have.Key != "" { // unlikely by chance; probably a copied log with a new key
		return LogState{}, fmt.Errorf(
			"issuance log ID %d is already used by replica %q, so their serials would be ambiguous. Move the log "+
				"directory away to have a new log created", have.ID, by)
	}
	for {
		if _, is := taken[have.ID]; have.ID != 0 && !is {
			return LogState{ID: have.ID, Key: have.Key}, nil
		}
		have.ID = NewLogID()
	}
}

// Check compares the issuance log that a server has with the one that its entry lists, so that a lost or replaced log
// cannot pass for the full history.
func (l *LogState) Check(have LogState) error {
	switch {
	case l.Key == have.Key && (have.Key == "" || have.ID == l.ID):
		return nil
	case have.Key == "":
		return fmt.Errorf(
			"the authority document lists the issuance log %s: set issuanceLog in the config to its directory, or "+
				"new certificates would be missing from it. If it is lost, run `chancery replica forget %s`",
			l.Key, l.Replica)
	case l.Key == "":
		return errors.New(
			"the authority document lists no issuance log yet: run `chancery authority init -c FILE` once")
	}
	return fmt.Errorf("the issuance log is %s, but the authority document lists %s: restore that log's directory "+
		"or, if it is lost, run `chancery replica forget %s`", have.Key, l.Key, l.Replica)
}

// Forget declares a replica dead, so that no one waits for it. It reports whether that is a change.
func (d *Document) Forget(name string, now time.Time) (bool, error) {
	live := collect.FindPointer(d.Logs, func(l *LogState) bool { return l.Replica == name && l.DeclaredDead == nil })
	if live != nil {
		live.DeclaredDead = new(now.UTC().Truncate(time.Second))
		return true, nil
	}
	names := collect.Map(d.Logs, func(l LogState) string { return l.Replica })
	if !slices.Contains(names, name) {
		return false, fmt.Errorf("there is no replica %.80q; known replicas: %s", name, strings.Join(names, ", "))
	}
	return false, nil
}

// DropDead removes replicas that were declared dead so long ago that their certificates have expired. It returns the
// names that are no longer in use.
func (d *Document) DropDead(now time.Time) (gone []string) {
	kept := collect.Filter(d.Logs, func(l LogState) bool {
		return l.DeclaredDead == nil || now.Before(l.DeclaredDead.Add(ca.LeafTTLLimit))
	})
	if len(kept) == 0 { // a document without replicas is invalid
		return nil
	}
	inUse := collect.Set(kept, func(l LogState) string { return l.Replica })
	for _, l := range d.Logs {
		if !inUse[l.Replica] {
			gone = collect.AppendNew(gone, l.Replica)
		}
	}
	d.Logs = kept
	return gone
}
