package process

import (
	"context"
	"errors"
	"log/slog"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// LogStopping logs when ctx is canceled, which distinguishes a graceful shutdown from a kill. Call the returned
// function before exiting: it waits until the line is logged.
func LogStopping(ctx context.Context, logger *slog.Logger) (end func()) {
	said := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		logger.Info("stopping", "reason", context.Cause(ctx).Error())
		close(said)
	})
	return func() {
		if !stop() {
			<-said
		}
	}
}

// Ended filters the error of a command that runs until ctx is canceled: after cancellation, errors that only report the
// shutdown become nil.
func Ended(ctx context.Context, err error) error {
	if ctx.Err() == nil {
		return err
	}
	for _, is := range []error{context.Canceled, net.ErrClosed, grpc.ErrServerStopped} {
		if errors.Is(err, is) {
			return nil
		}
	}
	if status.Code(err) == codes.Canceled {
		return nil
	}
	return err
}
