package csr

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// MaxPublicCalls limits the concurrent unauthenticated calls in each group: GetBundle, GetCRLs, enrollment, and
// health with reflection.
const MaxPublicCalls = 64

// LimitPublicCalls limits the concurrent calls that need no authentication. One group is the methods in open. The other
// is everything outside the services in ours: health, reflection and unknown methods, whose messages gRPC reads itself.
// The groups are counted separately, so that neither can starve the other. The remaining methods authenticate before
// they read a message.
//
// NewServer does not use it: its limits are also shared fairly among hosts.
func LimitPublicCalls(open []string, ours ...string) tap.ServerInHandle {
	slots := make(chan struct{}, MaxPublicCalls)
	opened := make(chan struct{}, MaxPublicCalls)
	return func(ctx context.Context, info *tap.Info) (context.Context, error) {
		if slices.Contains(open, info.FullMethodName) {
			return takeSlot(ctx, opened, "%d calls of this method are in progress; try again later")
		}
		for _, service := range ours {
			if rest, ok := strings.CutPrefix(info.FullMethodName, "/"+service); ok && strings.HasPrefix(rest, "/") {
				return ctx, nil
			}
		}
		return takeSlot(ctx, slots, "%d health and reflection calls are in progress; try again later")
	}
}

// takeSlot holds a slot until the call ends.
func takeSlot(ctx context.Context, slots chan struct{}, full string) (context.Context, error) {
	select {
	case slots <- struct{}{}:
		context.AfterFunc(ctx, func() { <-slots })
		return ctx, nil
	default:
		return nil, status.Errorf(codes.ResourceExhausted, full, cap(slots))
	}
}
