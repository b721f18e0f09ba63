package rows

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// limitedShare is Tx.Share under a Limit. It leaves room for other callers, and for enrollments by methods.
const limitedShare = 80

// Limit confines a caller to some entries. Under a context with a Limit, a transaction and the reader from Table.For
// behave as if the others did not exist. An entry is a pointer to the type of its Kind.
type Limit interface {
	// HasMachine and HasGroup rule out the entries of other names without decoding them.
	HasMachine(name string) bool
	HasGroup(name string) bool
	// Shows reports whether the caller may read an entry.
	Shows(name string, entry any) bool
	// Check returns an error unless the caller may make all writes of a transaction. all has every entry, without
	// these writes.
	Check(all Reader, writes []Write) error
}

// Write is one entry that a transaction changes. Before is nil for a new entry, and After for a deleted one.
type Write struct {
	Name          string
	Before, After any
}

type limitKey struct{}

// WithLimit returns a context under which a limit applies.
func WithLimit(ctx context.Context, l Limit) context.Context {
	return context.WithValue(ctx, limitKey{}, l)
}

// LimitOf returns the limit of a context, or nil.
func LimitOf(ctx context.Context) Limit {
	l, _ := ctx.Value(limitKey{}).(Limit)
	return l
}

// For returns the entries that the caller of a context may read.
func (t *Table) For(ctx context.Context) Reader { return within(t, LimitOf(ctx)) }

func within(v Reader, l Limit) Reader {
	if l == nil {
		return v
	}
	return limited{v, l}
}

// limited is a reader without the entries that a limit hides.
type limited struct {
	Reader
	limit Limit
}

func (v limited) get(key string) *row {
	if r := v.Reader.get(key); r != nil && v.shows(r) {
		return r
	}
	return nil
}

func (v limited) each(prefix string, tags []Tag, visit func(*row)) {
	v.Reader.each(prefix, tags, func(r *row) {
		if v.shows(r) {
			visit(r)
		}
	})
}

// shows reports whether the limit lets the caller read a row. It first rules rows out by name, which needs no decoding.
func (v limited) shows(r *row) bool {
	prefix := prefixOf(r.Key)
	name := r.Key[len(prefix):]
	possible := true
	switch prefix {
	case Machines.prefix:
		possible = v.limit.HasMachine(name)
	case Registrations.prefix:
		group, onGroup := strings.CutPrefix(string(r.tags[0]), string(OnGroup("")))
		machine, onMachine := strings.CutPrefix(string(r.tags[0]), string(OnMachine("")))
		ownGroup := onGroup && v.limit.HasGroup(group)
		ownMachine := onMachine && v.limit.HasMachine(machine)
		possible = ownGroup || ownMachine
	}
	return possible && v.limit.Shows(name, entryOf(r))
}

// entryOf decodes a row, which may be nil. A kind that is missing here is returned as a *row, a type that no Limit
// recognizes.
func entryOf(r *row) any {
	if r == nil {
		return nil
	}
	switch prefixOf(r.Key) {
	case Machines.prefix:
		return Machines.decode(r)
	case JoinTokens.prefix:
		return JoinTokens.decode(r)
	case UsedTokens.prefix:
		return UsedTokens.decode(r)
	case Evictions.prefix:
		return Evictions.decode(r)
	case Registrations.prefix:
		return Registrations.decode(r)
	}
	return r
}

// commitWithin commits a transaction if the limit allows all of its writes.
func (t *Table) commitWithin(ctx context.Context, tx *Tx, l Limit) error {
	var writes []Write
	for _, key := range slices.Sorted(maps.Keys(tx.writes)) {
		writes = append(writes, Write{key[len(prefixOf(key)):], entryOf(t.state.get(key)), entryOf(tx.writes[key])})
	}
	if err := l.Check(&t.state, writes); err != nil {
		return err
	}
	tx.Share = min(tx.Share, limitedShare)
	return t.commit(ctx, tx)
}
