package podwatch

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// mirror is a handler that keeps the names of the pods. before is called first in each call.
func mirror(names map[string]bool, before func()) Handler {
	return Handler{
		Put:  func(p *Pod) { before(); names[p.Name] = true },
		Drop: func(p *Pod) { before(); delete(names, p.Name) },
		Replace: func(all []*Pod) {
			before()
			clear(names)
			for _, p := range all {
				names[p.Name] = true
			}
		},
	}
}

func TestStalledFollowerCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := New(Config{})
		names := map[string]bool{}
		release := make(chan struct{})
		f := w.Subscribe("the mesh", Needs{}, mirror(names, func() { <-release }))
		go f.Run(t.Context())
		if synctest.Wait(); f.Synced() {
			t.Error("synced before the first list")
		}
		w.Replace([]*Pod{w.Record(replica("old"))})
		synctest.Wait()
		for i := range maxQueued + 1 {
			p := &Pod{Template: &Template{}, Name: fmt.Sprint(i)}
			w.Put(p)
			w.Drop(p)
		}
		w.Drop(w.Record(replica("old")))
		w.Put(w.Record(replica("new")))
		time.Sleep(maxBusy)
		if _, err := f.Failing(); err == nil || !strings.Contains(err.Error(), "the mesh has not processed") {
			t.Errorf("the stall is reported as %v", err)
		}
		if len(f.queue) > maxQueued {
			t.Errorf("%d changes are queued", len(f.queue))
		}
		close(release)
		synctest.Wait()
		if _, err := f.Failing(); err != nil || fmt.Sprint(names) != "map[new:true]" || !f.Synced() {
			t.Errorf("afterwards it has %v, and reports %v", names, err)
		}
	})
}

func TestFaultyFollowerStartsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		w := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		names := map[string]bool{}
		from := time.Now().Add(time.Second)
		until := time.Now().Add(time.Hour)
		f := w.Subscribe("the mesh", Needs{}, mirror(names, func() {
			if now := time.Now(); !now.Before(from) && now.Before(until) {
				panic("a bug")
			}
		}))
		go f.Run(t.Context())
		w.Replace(nil)
		time.Sleep(time.Second)
		w.Put(w.Record(replica("a")))
		time.Sleep(30 * time.Minute)
		if since, err := f.Failing(); err == nil || !strings.Contains(err.Error(), "a bug") || !since.Equal(from) {
			t.Errorf("the fault is reported as %v, since %v", err, since)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if _, err := f.Failing(); err != nil || !names["a"] || strings.Count(log.String(), "level=ERROR") != 1 {
			t.Errorf("afterwards it has %v and reports %v; the log has %s", names, err, &log)
		}
	})
}
