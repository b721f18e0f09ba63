package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/internal/collect"
)

// Limits of rows. They are the same in all stores, so that a state can move between them.
const (
	MaxShards = 128
	MaxShard  = 768 << 10 // the sum of Row.Size; it fits in a Secret even if it does not compress
)

// Row is an entry that is stored outside the document.
type Row struct {
	Key   string
	Value []byte // nil in a list of changes: the row is deleted
}

// Size returns the bytes that a row counts towards MaxShard.
func (r Row) Size() int { return len(r.Key) + len(r.Value) + 8 }

// Rows stores rows in shards that are numbered from 0 to MaxShards-1. Each shard changes atomically, by
// compare-and-swap on its stamp. Like the document, rows are untrusted: their reader authenticates them.
//
// All stores in this module implement Rows beside Store, and the rules of Store apply to its methods.
type Rows interface {
	// PrepareRows returns nil if this process can read and write rows. Otherwise the error names the remedy.
	PrepareRows(ctx context.Context) error
	// ShardStamp returns an opaque value that differs after each write of a shard, or "" if the shard does not exist.
	ShardStamp(ctx context.Context, shard int) (string, error)
	// LoadShard returns the rows of a shard, in any order. A shard that does not exist has none.
	LoadShard(ctx context.Context, shard int) ([]Row, error)
	// WriteShard stores a shard and returns its new stamp. It returns ErrConflict unless the shard has w.Stamp.
	WriteShard(ctx context.Context, w ShardWrite) (stamp string, err error)
}

// ShardWrite is the new content of a shard.
type ShardWrite struct {
	Shard int
	Stamp string // the stamp that the shard must have; "" if it must not exist yet
	Rows  []Row
	// Changes, unless it is nil, turns the stored rows into Rows. An engine may write either.
	Changes []Row
}

// Check validates a write's shard number and size.
func (w ShardWrite) Check() error {
	if w.Shard < 0 || w.Shard >= MaxShards {
		return fmt.Errorf("shard %d is out of range (0 to %d)", w.Shard, MaxShards-1)
	}
	size := collect.Sum(w.Rows, Row.Size)
	if size > MaxShard {
		return ErrShardTooLarge
	}
	return nil
}

// ErrShardTooLarge means that a shard exceeds MaxShard.
var ErrShardTooLarge = fmt.Errorf("the shard is larger than %d bytes", MaxShard)

// RowsOf returns the rows of a store. If its engine has none, every call fails.
func RowsOf(s Document) Rows {
	if rows, ok := s.(Rows); ok {
		return rows
	}
	return noRows{}
}

// DocumentLimit returns how many bytes of entries, such as machines and registrations, may be kept in the document
// itself instead of in rows. The limit leaves room for rotations and revocations, and an engine may set its own.
func DocumentLimit(s Document) int {
	if less, ok := s.(interface{ DocumentLimit() int }); ok {
		return less.DocumentLimit()
	}
	return 4608 << 10
}

// noRows is the Rows of a store that has none.
type noRows struct{}

var errNoRows = errors.New("the store does not support rows")

func (noRows) PrepareRows(context.Context) error                      { return errNoRows }
func (noRows) ShardStamp(context.Context, int) (string, error)        { return "", errNoRows }
func (noRows) LoadShard(context.Context, int) ([]Row, error)          { return nil, errNoRows }
func (noRows) WriteShard(context.Context, ShardWrite) (string, error) { return "", errNoRows }
