package hub

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/clock"
)

// podNamesInterval is the minimum time between two evaluations for one stream.
const podNamesInterval = time.Second

// PodNames supplies the DNS names of the pods that a stream's caller serves.
type PodNames interface {
	// PodNames returns the names, or nil while they are not known, and a channel that is closed when they may have
	// changed. It does not block.
	PodNames() (*chanceryv1.PodNames, <-chan struct{})
}

// podNamesType is the resource type for the DNS names of pods. Each update has the whole list.
type podNamesType struct{}

// check accepts every request, because the subscription is only a flag.
func (podNamesType) check(*chanceryv1.SyncRequest) error { return nil }

func (podNamesType) open(s *stream, wake func()) Subscriber {
	return &podNamesStream{source: s.podNames, wake: wake}
}

// podNamesStream sends one agent the DNS names of its pods.
type podNamesStream struct {
	listStream
	source PodNames // may be nil
	wake   func()
}

// Subscribe starts the watch if the caller can have names and the agent declares that it reads them.
func (p *podNamesStream) Subscribe(m *chanceryv1.SyncRequest) {
	if p.source != nil && m.GetReads()&syncwire.ReadsPodNames != 0 {
		p.start(p.watch)
	}
}

// watch sends the names once they are known, and again when they change.
func (p *podNamesStream) watch(ctx context.Context) {
	var last *chanceryv1.PodNames
	for ctx.Err() == nil {
		names, changed := p.source.PodNames()
		if names != nil && !proto.Equal(names, last) {
			p.send(names)
			last = names
		}
		clock.Sleep(ctx, podNamesInterval)
		// While the names are unknown, the loop polls, because the end of an outage does not close the channel.
		if names != nil {
			clock.Await(ctx, changed)
		}
	}
}

// send queues the list for the agent, but drops one that exceeds a batch. The pods then get their names at their next
// renewal.
func (p *podNamesStream) send(names *chanceryv1.PodNames) {
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{PodNames: names})
	if err != nil || len(data) > syncwire.MaxBatch {
		return
	}
	p.set(data)
	p.wake()
}
