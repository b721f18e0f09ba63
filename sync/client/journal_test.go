package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/synchandler"
)

// unrecorded is an agent that cannot write its consumer table.
type unrecorded struct {
	synchandler.Idle
	journaled *atomic.Uint64
}

func (h unrecorded) Journaled(n uint64) { h.journaled.Or(n) }

func (unrecorded) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	return &chanceryv1.ConsumersState{Agent: []byte("table"), StandIn: []byte("other"), Unrecorded: 7}, nil
}

func TestUnrecordedSVIDsWaitUntilAServerHasJournaledThem(t *testing.T) {
	w := newWorld(t)
	s, addr := w.newSyncing()
	config := w.config()
	config.Servers = []string{addr}
	c := client.New(config)
	var journaled atomic.Uint64
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		c.Sync(ctx, unrecorded{journaled: &journaled})
	})
	st := s.next(t)
	st.request()
	push := func(version, number uint64) string {
		u := w.update(version, int64(version))
		u.Journaled = number
		return string(st.push(u).GetConsumers().GetAgent())
	}
	push(1, 0)
	if id := push(2, 0); id != "table" || journaled.Load() != 0 {
		t.Errorf("it reports as %q, and has released %d", id, journaled.Load())
	}
	if push(3, 7); journaled.Load() != 7 {
		t.Errorf("it has released %d", journaled.Load())
	}
}
