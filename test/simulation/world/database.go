package world

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

// storeTimeout is part of the contract of store.Store.
const storeTimeout = 10 * time.Second

// Database is a store that replicas share. It stands in for PostgreSQL or the API server.
type Database struct {
	Switch
	// Clock is the clock that replicas ask it for. If it is nil when a server starts, that server cannot ask.
	Clock *clocktest.Clock
	// Wrap, if it is set when a server starts, changes the store that this server gets.
	Wrap func(*Host, SharedStore) store.Store

	world   *World
	url     string
	current atomic.Pointer[store.SQLite]
}

// SharedStore is a store with rows.
type SharedStore interface {
	store.Store
	store.Rows
}

func (w *World) newDatabase(name string) *Database {
	d := &Database{world: w, url: fmt.Sprintf("postgres:///%s?host=%s", name, w.Dir)}
	d.create()
	w.standIns.Store(d.url, d.open)
	w.closers = append(w.closers, func() { d.Direct().Close() })
	return d
}

func (d *Database) create() (previous *store.SQLite) {
	name := fmt.Sprint("store-", d.world.newAddress())
	st, err := store.CreateSQLite(context.Background(), filepath.Join(d.world.Dir, name+".db"))
	d.world.Check(err)
	return d.current.Swap(st)
}

// Direct returns the store without its faults.
func (d *Database) Direct() *store.SQLite { return d.current.Load() }

// Lose replaces the store with an empty one, also for running servers.
func (d *Database) Lose() { d.create().Close() }

func (d *Database) open(h *Host) any {
	c := &connection{d: d, route: path{&h.killed, &h.Store, &d.Switch}}
	var st SharedStore = c
	if d.Clock != nil {
		st = timedConnection{c}
	}
	if d.Wrap != nil {
		return d.Wrap(h, st)
	}
	return st
}

// connection is one host's connection to a Database.
type connection struct {
	d     *Database
	route path
}

func (c *connection) do(ctx context.Context, f func(*store.SQLite) error) error {
	if err := c.route.pass(ctx, storeTimeout); err != nil {
		return fmt.Errorf("the database: %w", err)
	}
	return f(c.d.Direct())
}

func (c *connection) Load(ctx context.Context) (data []byte, version uint64, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { data, version, err = s.Load(ctx); return })
	return data, version, err
}

func (c *connection) Create(ctx context.Context, version uint64, data []byte) error {
	return c.do(ctx, func(s *store.SQLite) error { return s.Create(ctx, version, data) })
}

func (c *connection) Replace(ctx context.Context, old, next uint64, data []byte) error {
	err := c.do(ctx, func(s *store.SQLite) error { return s.Replace(ctx, old, next, data) })
	if err == nil && c.route.has(Unanswered) {
		return errors.New("the database: connection reset by peer")
	}
	return err
}

func (c *connection) Acquire(ctx context.Context, holder string, lifetime time.Duration) (held bool, by string, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { held, by, err = s.Acquire(ctx, holder, lifetime); return })
	return held, by, err
}

func (c *connection) GiveUp(ctx context.Context, holder string) error {
	return c.do(ctx, func(s *store.SQLite) error { return s.GiveUp(ctx, holder) })
}

func (c *connection) PutStatusRecord(ctx context.Context, replica string, data []byte) error {
	return c.do(ctx, func(s *store.SQLite) error { return s.PutStatusRecord(ctx, replica, data) })
}

func (c *connection) StatusRecords(ctx context.Context) (all map[string][]byte, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { all, err = s.StatusRecords(ctx); return })
	return all, err
}

func (c *connection) DeleteStatusRecord(ctx context.Context, replica string) error {
	return c.do(ctx, func(s *store.SQLite) error { return s.DeleteStatusRecord(ctx, replica) })
}

func (c *connection) PrepareRows(ctx context.Context) error {
	return c.do(ctx, func(s *store.SQLite) error { return s.PrepareRows(ctx) })
}

func (c *connection) ShardStamp(ctx context.Context, shard int) (stamp string, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { stamp, err = s.ShardStamp(ctx, shard); return })
	return stamp, err
}

func (c *connection) LoadShard(ctx context.Context, shard int) (all []store.Row, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { all, err = s.LoadShard(ctx, shard); return })
	return all, err
}

func (c *connection) WriteShard(ctx context.Context, w store.ShardWrite) (stamp string, err error) {
	err = c.do(ctx, func(s *store.SQLite) (err error) { stamp, err = s.WriteShard(ctx, w); return })
	return stamp, err
}

// Watch goes on with the new store after Lose.
func (c *connection) Watch(ctx context.Context, changed func()) error {
	for {
		watched := c.d.Direct()
		if err := watched.Watch(ctx, changed); ctx.Err() != nil || watched == c.d.Direct() {
			return err
		}
	}
}

func (c *connection) Close() error { return nil }

// timedConnection also tells the time.
type timedConnection struct{ *connection }

func (c timedConnection) Time(ctx context.Context) (now time.Time, err error) {
	err = c.do(ctx, func(*store.SQLite) error {
		c.d.Clock.Do(func() { now = time.Now().Round(0) })
		return nil
	})
	return now, err
}
