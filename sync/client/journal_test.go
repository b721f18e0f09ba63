package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/sync/hub"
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
	w := startServer(t)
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

// connecting is an agent that signals each of its connections.
type connecting struct {
	client.Handler
	connected chan struct{}
}

func (h connecting) Connected() { h.connected <- struct{}{} }

// longestReconnection restarts an agent's server many times, after outages of various lengths. It returns the longest
// time that the agent took to reconnect once the server was back.
func longestReconnection(t *testing.T, w *issuanceServer, agent client.Handler) (longest time.Duration) {
	start := func(listen string) (addr string, stop func()) {
		agents := hub.New(hub.Config{})
		agents.Publish(w.update(1, 1))
		addr, stopServer := w.serve(listen, func(c *csr.Config) { c.Agents = agents })
		return addr, func() { agents.Close(); stopServer() }
	}
	addr, stop := start("127.0.0.1:0")
	config := w.config()
	config.Servers = []string{addr}
	h := connecting{agent, make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { client.New(config).Sync(ctx, h) })
	<-h.connected
	for outage := range time.Duration(30) {
		time.Sleep(time.Second)
		stop()
		time.Sleep(outage * time.Second)
		_, stop = start(addr)
		back := time.Now()
		<-h.connected
		longest = max(longest, time.Since(back))
	}
	return longest
}

// Without a stream, an agent with a failed disk withholds its renewed SVIDs, which is a finding after 5 seconds.
func TestAgentWithAFailedDiskReconnectsAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, w *issuanceServer) {
		if took := longestReconnection(t, w, unrecorded{journaled: new(atomic.Uint64)}); took > time.Second {
			t.Errorf("the agent reconnected up to %s after the server's return", took)
		}
	})
}

func TestOtherAgentsSpreadTheirReconnections(t *testing.T) {
	simulate(t, func(t *testing.T, w *issuanceServer) {
		if took := longestReconnection(t, w, synchandler.Idle{}); took <= time.Second || took > 10*time.Second {
			t.Errorf("the agent reconnected up to %s after the server's return; want between 1s and 10s", took)
		}
	})
}
