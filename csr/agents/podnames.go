package agents

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	readsPodNames = 256 // bit of SyncRequest.reads
	// podNamesInterval is the minimum time between two evaluations for one stream.
	podNamesInterval = time.Second
)

// PodNames supplies the DNS names of the pods that a stream's caller serves.
type PodNames interface {
	// PodNames returns the names, or nil while they are not known, and a channel that is closed when they may have
	// changed. It does not block.
	PodNames() (*chanceryv1.PodNames, <-chan struct{})
}

// podNamesType is the resource type for the DNS names of pods. Each update has the whole list.
type podNamesType struct{}

func (podNamesType) check(*chanceryv1.SyncRequest) error { return nil }

func (podNamesType) open(s *stream, wake func()) subscriber {
	return &podNamesStream{source: s.podNames, wake: wake}
}

type podNamesStream struct {
	source PodNames // may be nil
	wake   func()

	mu      sync.Mutex // guards the rest
	cancel  func()     // nil until it is subscribed or closed
	pending mem.BufferSlice
}

func (p *podNamesStream) subscribe(m *chanceryv1.SyncRequest) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cancel != nil || p.source == nil || m.GetReads()&readsPodNames == 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	go p.watch(ctx)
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
		select {
		case <-ctx.Done():
		case <-time.After(podNamesInterval):
		}
		if names != nil { // the end of an outage is not signaled
			select {
			case <-ctx.Done():
			case <-changed:
			}
		}
	}
}

// send drops a list that exceeds a batch. Its pods then get their names at their next renewal.
func (p *podNamesStream) send(names *chanceryv1.PodNames) {
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{PodNames: names})
	if err != nil || len(data) > maxBatch {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = mem.BufferSlice{mem.SliceBuffer(data)}
	p.wake()
}

func (p *podNamesStream) Parts() (parts mem.BufferSlice) {
	p.mu.Lock()
	defer p.mu.Unlock()
	parts, p.pending = p.pending, nil
	return parts
}

func (p *podNamesStream) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cancel != nil {
		p.cancel()
	}
	p.cancel = func() {}
}
