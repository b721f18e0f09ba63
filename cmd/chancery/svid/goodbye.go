package svid

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/svidfiles"
)

// This file lets the agent tell a writer that has died from one that was stopped, or whose program was.

// untilGoodbye returns the context of a watch's stream. Once ctx is canceled, a writer says goodbye, and only then
// closes the stream, so an agent that stops at the same time cannot see the end without the goodbye.
func (f *flags) untilGoodbye(ctx context.Context, conn *grpc.ClientConn) (context.Context, context.CancelFunc) {
	if f.write == "" || f.volume != nil { // the agent follows a volume until its pod is gone
		return context.WithCancel(ctx)
	}
	stream, end := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		defer end()
		limited, cancel := context.WithTimeout(stream, ackTimeout)
		defer cancel()
		// An agent that is down, or lacks this call, reports no death.
		_, _ = delivery.NewDeliveryClient(conn).Goodbye(limited, new(delivery.GoodbyeRequest))
	})
	return metadata.AppendToOutgoingContext(stream, delivery.GoodbyeHeader, "true"), end
}

// programPID returns the value of AcknowledgeRequest.program_pid.
func (f *flags) programPID() int32 {
	if s, ok := f.files.Reloader.(svidfiles.Signal); ok {
		return s.PID()
	}
	return 0
}
