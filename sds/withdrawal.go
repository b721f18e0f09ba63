package sds

// requests is the receiving side of a stream.
type requests[R any] interface{ Recv() (R, error) }

// withdrawable returns in and push, changed so that a view with Withdrawn closes the stream. A push that was not
// caused by a request cannot do that by itself, because the handler is blocked in Recv.
func withdrawable[R any](
	s *secretService, in requests[R], push func(*View) error,
) (requests[R], func(*View) error) {
	if !s.withdraws { // saves a goroutine per stream
		return in, push
	}
	stop := make(chan error, 1)
	var denial error // pushes are never concurrent
	return interruptible[R]{in, stop}, func(v *View) error {
		if denial == nil && v.Withdrawn != "" {
			denial = s.metrics.denied(v.Withdrawn)
			stop <- denial
		}
		if denial != nil {
			return denial
		}
		return push(v)
	}
}

// interruptible is a stream whose Recv also returns an error sent to stop.
type interruptible[R any] struct {
	in   requests[R]
	stop <-chan error
}

func (i interruptible[R]) Recv() (none R, _ error) {
	var request R
	received := make(chan error, 1)
	go func() { // at the latest, gRPC unblocks Recv when the handler returns
		var err error
		request, err = i.in.Recv()
		received <- err
	}()
	select {
	case err := <-received:
		return request, err
	case err := <-i.stop:
		return none, err
	}
}
