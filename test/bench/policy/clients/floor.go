package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/sds/socket"
)

// floor is the least that a server can do that pushes one filter to all clients and counts who has it.
type floor struct {
	extensionv3.UnimplementedExtensionConfigDiscoveryServiceServer
	served *grpc.Server
	wg     sync.WaitGroup
	want   int // streams of the filter that changes
	bytes  int

	mu      sync.Mutex
	version uint64
	changed chan struct{}
	has     map[*uint64]bool // what each stream has acknowledged
	behind  int
	all     chan struct{} // closed when no stream lags
}

func startFloor(path string, clients, bytes int) (*floor, error) {
	f := &floor{want: clients, bytes: max(bytes, 8), version: 1, changed: make(chan struct{}), has: map[*uint64]bool{}, behind: clients, all: make(chan struct{})}
	ln, err := socket.Listen(path)
	if err != nil {
		return nil, err
	}
	f.served = grpc.NewServer(grpc.Creds(socket.Credentials{}), grpc.ReadBufferSize(1<<10), grpc.WriteBufferSize(16<<10))
	extensionv3.RegisterExtensionConfigDiscoveryServiceServer(f.served, f)
	f.wg.Go(func() { f.served.Serve(ln) })
	return f, nil
}

// StreamExtensionConfigs pushes to who asks for the filter that changes; all others get one answer.
func (f *floor) StreamExtensionConfigs(stream extensionv3.ExtensionConfigDiscoveryService_StreamExtensionConfigsServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	moves := first.GetResourceNames()[0] == changing
	mine := new(uint64)
	go func() {
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			if moves {
				f.acknowledge(mine, r.GetVersionInfo())
			}
		}
	}()
	for sent := uint64(0); ; {
		f.mu.Lock()
		version := f.version
		changed := f.changed
		f.mu.Unlock()
		if sent == 0 || (moves && sent < version) {
			sent = version
			body := make([]byte, f.bytes)
			binary.BigEndian.PutUint64(body, version)
			err := stream.Send(&discoveryv3.DiscoveryResponse{
				VersionInfo: fmt.Sprint(version), Nonce: fmt.Sprint(version), TypeUrl: typeURL, Resources: []*anypb.Any{{TypeUrl: typeURL, Value: body}},
			})
			if err != nil {
				return err
			}
			continue
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (f *floor) acknowledge(mine *uint64, version string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if version == fmt.Sprint(f.version) && *mine < f.version {
		*mine = f.version
		f.behind--
		if f.behind == 0 {
			close(f.all)
		}
	}
}

func (f *floor) push(context.Context, int) (func(context.Context) error, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.version++
	f.behind = f.want
	f.all = make(chan struct{})
	close(f.changed)
	f.changed = make(chan struct{})
	return f.settled, nil
}

func (f *floor) settled(ctx context.Context) error {
	f.mu.Lock()
	all := f.all
	f.mu.Unlock()
	select {
	case <-all:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *floor) stop() {
	f.served.Stop()
	f.wg.Wait()
}
