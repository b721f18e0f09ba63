package hub

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"unsafe"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// idleLink is the stream of an agent that sends one request, and then nothing.
type idleLink struct {
	grpc.ServerStream
	ctx       context.Context
	requested bool
	onContext func() // called by Context; may be nil
}

func (l *idleLink) Context() context.Context {
	if l.onContext != nil {
		l.onContext()
	}
	return l.ctx
}

func (*idleLink) SendMsg(any) error { return nil }

func (l *idleLink) RecvMsg(m any) error {
	if l.requested {
		<-l.ctx.Done()
	}
	r := m.(*chanceryv1.SyncRequest)
	l.requested = true
	r.Release = "devel"
	r.Node = true
	r.Mesh = true
	r.MeshInterest = new(chanceryv1.MeshInterest)
	return l.ctx.Err()
}

func (*idleLink) Pods() (*chanceryv1.NodePods, <-chan struct{}) {
	return &chanceryv1.NodePods{Node: "a"}, nil
}

// stackPointer returns an address just below its caller's frame.
//
//go:noinline
func stackPointer() uintptr {
	var local byte
	return uintptr(unsafe.Pointer(&local))
}

// growStack makes the stack so large that it does not move during a test.
//
//go:noinline
func growStack(i int) byte {
	var padding [256 << 10]byte
	padding[i] = 1
	return padding[len(padding)-1-i]
}

// A server has up to maxAgents streams. The stack of each doubles if Serve's frame outgrows the room that gRPC's
// frames leave it; see Serve.
func TestTheFrameOfAWaitingStreamStaysSmall(t *testing.T) {
	info, _ := debug.ReadBuildInfo()
	if runtime.GOARCH != "amd64" || slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "-race" || s.Key == "-gcflags"
	}) {
		t.Skip("the limit is for optimized builds on amd64, without the race detector")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // the collector would shrink the stack
	growStack(1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	link := &idleLink{ctx: ctx}
	pointers := make(chan uintptr, 100)
	link.onContext = func() { pointers <- stackPointer() }
	var transport grpc.ServerStream = link
	transport.Context()
	outside := <-pointers
	if err := New(Config{}).Serve(&Caller{ID: "a"}, transport); err != nil {
		t.Fatal(err)
	}
	<-pointers       // from newStream
	const most = 700 // it has 584 bytes with Go 1.27, and there is room for about 180 more
	if frame := outside - <-pointers; frame > most {
		t.Errorf("Serve's frame has %d bytes; want at most %d", frame, most)
	}
}

func TestAnIdleStreamTakesTwoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		defer h.Close()
		publish(t, h, crl("0"))
		const streams = 1000
		before := runtime.NumGoroutine()
		for i := range streams {
			link := &idleLink{ctx: t.Context()}
			go func() {
				if err := h.Serve(&Caller{ID: fmt.Sprint(i), Node: link}, link); errors.Is(err, ErrBusy) {
					t.Error(err)
				}
			}()
		}
		synctest.Wait()
		if each := (runtime.NumGoroutine() - before + streams/2) / streams; each != 2 {
			t.Errorf("a node agent's stream takes %d goroutines; want one that sends and one that receives", each)
		}
	})
}
