package process

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
)

// stalled is a reader that can stop, or go away.
type stalled struct {
	bytes.Buffer
	resume chan struct{}
	err    error
}

func (s *stalled) Write(p []byte) (int, error) {
	if <-s.resume; s.err != nil {
		return 0, s.err
	}
	return s.Buffer.Write(p)
}

func TestLossyWriterAccountsForEveryLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &stalled{resume: make(chan struct{})}
		w := &LossyWriter{out: out}
		written := 0
		write := func(n int) {
			for range n {
				fmt.Fprintf(w, "{\"n\":%d}%1000s\n", written, "")
				written++
			}
			w.Flush()
		}
		write(3 * maxQueuedOutput / 1000)
		close(out.resume)
		write(10)
		out.err = io.ErrClosedPipe
		write(5)
		out.err = nil
		write(1)

		next := 0
		gaps := 0
		missing := 0
		for line := range bytes.Lines(out.Bytes()) {
			var r struct{ N, Dropped int }
			if err := json.Unmarshal(line, &r); err != nil || (r.Dropped == 0 && r.N != next) {
				t.Fatalf("line %d is %.60q: %v", next, line, err)
			}
			next += max(1, r.Dropped)
			gaps += min(1, r.Dropped)
			missing += r.Dropped
		}
		if dropped, _ := w.Dropped(); next != written || gaps < 2 || int(dropped) != missing || w.Flush() != 0 {
			t.Errorf("%d of %d lines are accounted for; %d gaps have %d, and %d were counted", next, written, gaps, missing, dropped)
		}
	})
}
