package hub

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
)

type testMachine struct {
	list    atomic.Pointer[chanceryv1.MachineRegistrations]
	changed notify.Signal
}

func (m *testMachine) Registrations() (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	changed := m.changed.Next()
	return m.list.Load(), changed
}

// set installs a list with one registration, or an eviction if id is empty.
func (m *testMachine) set(version uint64, id string) {
	list := &chanceryv1.MachineRegistrations{Version: version, Evicted: id == ""}
	if id != "" {
		list.Registrations = []*chanceryv1.Registration{{Id: id}}
	}
	m.list.Store(list)
	m.changed.Notify()
}

// subscribeMachine opens a stream, and returns a function that describes the list that is due on it at once.
func subscribeMachine(t *testing.T, m Machine) (next func() string) {
	h := New(Config{})
	s := &stream{machine: m, timer: time.NewTimer(time.Hour)}
	publish(t, h, crl("a"))
	if err := h.join(s); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.leave(s) })
	for _, sub := range s.subscribers {
		sub.Subscribe(&chanceryv1.SyncRequest{Machine: true})
	}
	return func() string {
		time.Sleep(registrationsInterval)
		synctest.Wait()
		n, _, _ := h.next(s, time.Now())
		message, err := h.encode(s, n)
		u := new(chanceryv1.SyncUpdate)
		if err != nil || proto.Unmarshal(message.parts.Materialize(), u) != nil {
			t.Fatalf("invalid update: %v", err)
		}
		switch list := u.GetRegistrations(); {
		case list == nil || list.GetError() != "":
			return list.GetError()
		case list.GetEvicted():
			return "evicted"
		default:
			return fmt.Sprint(list.GetRegistrations()[0].GetId(), list.GetVersion())
		}
	}
}

func TestRegistrationsAreSentOnlyWhenTheyChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := new(testMachine)
		m.set(1, "a")
		next := subscribeMachine(t, m)
		if got := next(); got != "a1" {
			t.Errorf("the first list is %q", got)
		}
		for _, step := range []struct {
			version  uint64
			id, want string
		}{
			{2, "a", ""},
			{4, "a", "a4"}, // the agent may have had another list at version 3, before it connected
			{6, "a", ""},
			{7, "b", "b7"},
			{8, "", "evicted"},
			{9, "", ""},
		} {
			m.set(step.version, step.id)
			if got := next(); got != step.want {
				t.Errorf("version %d: sent %q, want %q", step.version, got, step.want)
			}
		}
	})
}

func TestOnlyMachinesGetRegistrations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := subscribeMachine(t, nil)(); got != "the caller is not an enrolled machine" {
			t.Errorf("sent %q", got)
		}
	})
}
