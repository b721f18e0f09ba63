package rows

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is a store that several replicas share.
type cluster struct {
	*testing.T
	store  *store.SQLite
	sealer *keys.Sealer
	dir    string
}

// newCluster stores a document that has these machines inline.
func newCluster(t *testing.T, machines map[string]*document.Machine) *cluster {
	c := &cluster{T: t, dir: t.TempDir()}
	c.store = must(store.CreateSQLite(t.Context(), filepath.Join(c.dir, "state.db")))
	t.Cleanup(func() { c.store.Close() })
	c.sealer = must(keys.CreateSealer(filepath.Join(c.dir, "key")))
	d := document.New()
	d.Machines = machines
	check(t, c.store.Create(t.Context(), d.Version, must(d.Encode(c.sealer))))
	return c
}

// hooked calls hook before and after each write and each read of a shard. An error from hook is the call's.
type hooked struct {
	*store.SQLite
	hook   func(step string) error
	noRows error // why the store cannot hold rows; may be nil
}

func (h *hooked) PrepareRows(ctx context.Context) error {
	if h.noRows != nil {
		return h.noRows
	}
	return h.SQLite.PrepareRows(ctx)
}

func (h *hooked) around(step string, call func() error) error {
	if h.hook == nil {
		return call()
	}
	if err := h.hook("before " + step); err != nil {
		return err
	}
	return errors.Join(call(), h.hook("after "+step))
}

func (h *hooked) Replace(ctx context.Context, old, next uint64, data []byte) error {
	return h.around("document", func() error { return h.SQLite.Replace(ctx, old, next, data) })
}

func (h *hooked) WriteShard(ctx context.Context, w store.ShardWrite) (stamp string, err error) {
	err = h.around("write", func() error { stamp, err = h.SQLite.WriteShard(ctx, w); return err })
	return stamp, err
}

func (h *hooked) LoadShard(ctx context.Context, shard int) (rows []store.Row, err error) {
	err = h.around("load", func() error { rows, err = h.SQLite.LoadShard(ctx, shard); return err })
	return rows, err
}

// crashAt returns a hook that fails from its n-th call on, and sets crashed.
func crashAt(n int, crashed *bool) func(string) error {
	return func(string) error {
		if n--; n >= 0 {
			return nil
		}
		*crashed = true
		return errors.New("crashed")
	}
}

// member is a replica. It follows the store only when it is told to.
type member struct {
	*Table
	t       *testing.T
	replica *replica.Replica
	store   *hooked
}

func (c *cluster) try(name string) (member, error) {
	st := &hooked{SQLite: c.store}
	own, err := replica.Open(c.Context(), replica.Config{
		Name: name, Domain: must(trust.ParseDomain("td")), Store: st, Sealer: c.sealer, MarkFile: filepath.Join(c.dir, name),
	})
	if err != nil {
		return member{}, err
	}
	table, err := Open(c.Context(), Config{Replica: own, Store: st})
	return member{table, c.T, own, st}, err
}

func (c *cluster) open(name string) member {
	c.Helper()
	m, err := c.try(name)
	check(c.T, err)
	return m
}

func (m member) change(f func(*Tx)) error {
	return m.Change(m.t.Context(), func(tx *Tx) error { f(tx); return nil })
}

func (m member) put(machines map[string]*document.Machine) {
	m.t.Helper()
	check(m.t, m.change(func(tx *Tx) {
		for name, machine := range machines {
			Machines.Put(tx, name, machine)
		}
	}))
}

func (m member) evict(name string) {
	m.t.Helper()
	check(m.t, m.change(func(tx *Tx) { Machines.Delete(tx, name) }))
}

func (m member) flush() {
	m.t.Helper()
	check(m.t, m.Flush(m.t.Context()))
}

// uids returns the UID of each machine.
func (m member) uids() map[string]string {
	got := map[string]string{}
	all, _, _ := Machines.Page(m, "", 0)
	for _, e := range all {
		got[e.Name] = e.Value.UID
	}
	return got
}

func (m member) expect(machines map[string]*document.Machine) {
	m.t.Helper()
	want := map[string]string{}
	for name, machine := range machines {
		want[name] = machine.UID
	}
	if got := m.uids(); !maps.Equal(got, want) || Machines.Len(m.Table) != len(want) {
		m.t.Fatalf("%d machines, want %d:\n%.300v\n%.300v", len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

var lastUID atomic.Int64

// fleet returns n machines with paths of a size, and new UIDs.
func fleet(n, size int) map[string]*document.Machine {
	all := map[string]*document.Machine{}
	for i := range n {
		all[fmt.Sprint("vm", i)] = &document.Machine{UID: fmt.Sprint(lastUID.Add(1)), Path: strings.Repeat("x", size)}
	}
	return all
}
