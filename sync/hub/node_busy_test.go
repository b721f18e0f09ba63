package hub

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// busyLink is a node agent's stream and its node, whose name counts the messages sent.
type busyLink struct {
	grpc.ServerStream
	ctx   context.Context
	asked bool
	sent  int
	send  func(*chanceryv1.SyncUpdate)
}

func (l *busyLink) Context() context.Context { return l.ctx }

func (l *busyLink) Pods() (*chanceryv1.NodePods, <-chan struct{}) {
	return &chanceryv1.NodePods{Node: fmt.Sprint(l.sent)}, nil
}

func (l *busyLink) RecvMsg(m any) error {
	if l.asked {
		<-l.ctx.Done()
	}
	l.asked = true
	proto.Merge(m.(proto.Message), &chanceryv1.SyncRequest{Release: "devel", Node: true})
	return l.ctx.Err()
}

func (l *busyLink) SendMsg(m any) error {
	u := new(chanceryv1.SyncUpdate)
	err := proto.Unmarshal(m.(*encoded).parts.Materialize(), u)
	l.sent++
	l.send(u)
	return err
}

func TestAStreamThatIsNeverIdleGetsItsPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		defer h.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		const messages = 10
		link := &busyLink{ctx: ctx}
		lists := 0
		link.send = func(u *chanceryv1.SyncUpdate) {
			if u.GetNode() != nil {
				lists++
			}
			time.Sleep(2 * podsInterval)
			if publish(t, h, crl(fmt.Sprint(link.sent))); link.sent == messages {
				cancel()
			}
		}
		publish(t, h, crl("0"))
		if err := h.Serve(&Caller{ID: "a", Node: link}, link); err != nil || lists < messages-1 {
			t.Errorf("%d of %d messages had pods; error %v", lists, messages, err)
		}
	})
}
