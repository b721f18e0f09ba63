package client

import (
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/synchandler"
)

// sendCounter counts the requests of a stream.
type sendCounter struct {
	grpc.BidiStreamingClient[chanceryv1.SyncRequest, chanceryv1.SyncUpdate]
	sent int
}

func (s *sendCounter) Send(*chanceryv1.SyncRequest) error {
	s.sent++
	return nil
}

type changingConsumers struct {
	synchandler.Idle
	state *chanceryv1.ConsumersState
}

func (c *changingConsumers) Consumers() (*chanceryv1.ConsumersState, <-chan struct{}) {
	return c.state, make(chan struct{})
}

// No time passes, so only the reports that a gate waits for are sent.
func TestTheLastConsumerToCatchUpIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := []byte("old issuer")
		stream := new(sendCounter)
		agent := new(changingConsumers)
		w := New(Config{}).newStream(t.Context(), agent)
		w.stream = stream
		w.newest = 2
		w.reissue = &chanceryv1.Reissue{Issuers: [][]byte{old}}
		for i, step := range []struct {
			generation uint64
			holders    uint32 // of an SVID from the old issuer
			sent       int
			watches    bool // for the next change of a consumer
		}{
			{1, 3, 1, true}, {1, 2, 1, true}, {2, 2, 2, true}, {2, 1, 2, true}, {2, 0, 3, true}, {2, 0, 3, false},
		} {
			agent.state = &chanceryv1.ConsumersState{Generation: step.generation, Consumers: uint32(10 + i)}
			if step.holders > 0 {
				agent.state.Held = []*chanceryv1.HeldIssuer{{Issuer: old, Consumers: step.holders}}
			}
			next, err := w.sendRequest()
			if err != nil || stream.sent != step.sent || (next.consumers != nil) != step.watches {
				t.Errorf("step %d: %d requests, watching %t, %v; want %+v",
					i, stream.sent, next.consumers != nil, err, step)
			}
		}
	})
}
