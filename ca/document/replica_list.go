package document

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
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
}

// MaxReplicas limits the listed replicas, including those declared dead. At most store.MaxStatusRecords may be live.
const MaxReplicas = 1024

// NewLogID returns a random log ID.
func NewLogID() uint32 {
	var b [4]byte
	rand.Read(b[:])
	return ca.MinLogID + binary.BigEndian.Uint32(b[:])%(ca.MaxLogID-ca.MinLogID)
}

// OwnReplica returns the entry of the replica with this name and issuance log key (empty without a log), or nil. The
// key takes precedence, so a renamed host is the same replica. The unnamed entry of a new document belongs to the
// first server that registers.
func OwnReplica(logs []LogState, name, key string) *LogState {
	fits := []func(l *LogState) bool{
		func(l *LogState) bool { return key != "" && l.Key == key },
		func(l *LogState) bool { return l.Replica == name && l.DeclaredDead == nil },
		func(l *LogState) bool { return l.Replica == "" && l.DeclaredDead == nil },
		func(l *LogState) bool { return l.Replica == name && l.Key == "" && key == "" },
	}
	for _, fit := range fits {
		for i := range logs {
			if fit(&logs[i]) {
				return &logs[i]
			}
		}
	}
	return nil
}

// LiveReplicas returns the replicas that are not declared dead.
func LiveReplicas(logs []LogState) []LogState {
	return collect.Filter(logs, func(l LogState) bool { return l.DeclaredDead == nil })
}

// RegisterReplica adds a replica, or revives and renames its entry. have is its issuance log. Without a log only
// have.ID is used, as the replica's previous log ID, or zero for none.
func RegisterReplica(logs []LogState, name string, have LogState) ([]LogState, error) {
	if err := store.CheckStatusRecord(name, nil); err != nil {
		return logs, err
	}
	own := OwnReplica(logs, name, have.Key)
	if own == nil {
		entry, err := newEntry(logs, have)
		if err != nil {
			return logs, fmt.Errorf("registering replica %s: %w", name, err)
		}
		logs = append(logs, entry)
		own = &logs[len(logs)-1]
	} else if err := own.Check(have); err != nil {
		return logs, err
	}
	for i := range logs {
		if l := &logs[i]; l != own && l.Replica == name && l.DeclaredDead == nil {
			return logs, fmt.Errorf(
				"another replica is registered as %s, with log ID %d: give this one another name (state.replica)",
				name, l.ID)
		}
	}
	own.Replica = name
	own.DeclaredDead = nil
	return logs, nil
}

func newEntry(logs []LogState, have LogState) (LogState, error) {
	if n := len(LiveReplicas(logs)); n >= store.MaxStatusRecords || len(logs) >= MaxReplicas {
		return LogState{}, fmt.Errorf(
			"too many replicas: the document lists %d live ones and %d forgotten ones whose certificates may not "+
				"have expired; run `chancery replica forget NAME` for those that are gone", n, len(logs)-n)
	}
	taken := map[uint32]string{}
	for _, l := range logs {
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

// Check compares a server's issuance log with the listed one, so that a lost or replaced log cannot pass for the full
// history.
func (l *LogState) Check(have LogState) error {
	switch {
	case l.Key == have.Key && (have.Key == "" || have.ID == l.ID):
		return nil
	case have.Key == "":
		return fmt.Errorf(
			"the authority document lists the issuance log %s: set issuanceLog in the config to its directory, or "+
				"new certificates would be missing from it", l.Key)
	case l.Key == "":
		return errors.New(
			"the authority document lists no issuance log yet: run `chancery authority init -c FILE` once")
	}
	return fmt.Errorf("the issuance log is %s, but the authority document lists %s: restore that log's directory "+
		"or, if it is lost, run `chancery replica forget %s`", have.Key, l.Key, l.Replica)
}

// ForgetReplica declares a replica dead, so that no one waits for it. It reports whether that is a change.
func ForgetReplica(logs []LogState, name string, now time.Time) (bool, error) {
	known := false
	for i := range logs {
		l := &logs[i]
		if l.Replica != name {
			continue
		}
		if known = true; l.DeclaredDead == nil {
			now = now.UTC().Truncate(time.Second)
			l.DeclaredDead = &now
			return true, nil
		}
	}
	if !known {
		return false, fmt.Errorf("there is no replica %.80q; known replicas: %s", name,
			strings.Join(replicaNames(logs), ", "))
	}
	return false, nil
}

func replicaNames(logs []LogState) []string {
	return collect.Map(logs, func(l LogState) string { return l.Replica })
}

// DropDeadReplicas removes replicas that were declared dead so long ago that their certificates have expired. It also
// returns the names that are no longer in use.
func DropDeadReplicas(logs []LogState, now time.Time) (kept []LogState, gone []string) {
	left := map[string]bool{}
	for _, l := range logs {
		if l.DeclaredDead == nil || now.Before(l.DeclaredDead.Add(ca.LeafTTLLimit)) {
			kept = append(kept, l)
			left[l.Replica] = true
		}
	}
	if len(kept) == 0 { // a document without replicas is invalid
		return logs, nil
	}
	for _, l := range logs {
		if !left[l.Replica] {
			gone = append(gone, l.Replica)
			left[l.Replica] = true
		}
	}
	return kept, gone
}
