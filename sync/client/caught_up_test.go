package client

import (
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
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

// No time passes, so only the reports that a gate waits for are sent.
func TestTheLastConsumerToCatchUpIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := []byte("old issuer")
		stream := new(sendCounter)
		var state *chanceryv1.ConsumersState
		w := &syncStream{
			Client: New(Config{}), stream: stream, state: new(chanceryv1.SyncRequest), unwatch: func() {}, newest: 2,
			reissue: &chanceryv1.Reissue{Issuers: [][]byte{old}},
			config: SyncConfig{
				Served:    func() ([]*trust.Identity, <-chan struct{}) { return nil, nil },
				Consumers: func() (*chanceryv1.ConsumersState, <-chan struct{}) { return state, make(chan struct{}) },
			},
		}
		for i, step := range []struct {
			generation uint64
			holders    uint32 // of an SVID from the old issuer
			sent       int
			watches    bool // for the next change of a consumer
		}{
			{1, 3, 1, true}, {1, 2, 1, true}, {2, 2, 2, true}, {2, 1, 2, true}, {2, 0, 3, true}, {2, 0, 3, false},
		} {
			state = &chanceryv1.ConsumersState{Generation: step.generation, Consumers: uint32(10 + i)}
			if step.holders > 0 {
				state.Held = []*chanceryv1.HeldIssuer{{Issuer: old, Consumers: step.holders}}
			}
			next, err := w.sendRequest()
			if err != nil || stream.sent != step.sent || (next.consumers != nil) != step.watches {
				t.Errorf("step %d: %d requests, watching %t, %v; want %+v",
					i, stream.sent, next.consumers != nil, err, step)
			}
		}
	})
}
