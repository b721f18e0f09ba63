package hub

import (
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// crowd is a hub with many streams, each of which has the first update.
type crowd struct {
	*Hub
	t       *testing.T
	mark    uint64
	streams []*stream
}

func newCrowd(t *testing.T, n int) *crowd {
	c := &crowd{t: t}
	c.Hub = New(Config{History: history{mark: func() *chanceryv1.DocumentMark { return &chanceryv1.DocumentMark{Version: c.mark} }}})
	publish(t, c.Hub, crl("1"))
	now := time.Now()
	for range n {
		s := c.come()
		if n, _, _ := c.next(s, now); n.update == nil {
			t.Fatal("a new stream gets nothing")
		}
	}
	return c
}

func (c *crowd) come() *stream {
	s := &stream{id: "a", quotaKey: string(binary(len(c.streams))), timer: time.NewTimer(time.Hour)}
	if err := c.join(s); err != nil {
		c.t.Fatal(err)
	}
	c.streams = append(c.streams, s)
	return s
}

func binary(n int) []byte { return []byte{byte(n >> 8), byte(n)} }

// want checks how many streams are due an update at now.
func (c *crowd) want(what string, now time.Time, from, to int) {
	c.t.Helper()
	sent := 0
	for _, s := range c.streams {
		n, changed, again := c.next(s, now)
		switch {
		case n.update == nil && (changed == nil || (!again.IsZero() && !again.After(now))):
			c.t.Fatalf("nothing now, and the next look at %s would be too early", again)
		case n.reissue != nil:
			c.t.Errorf("%s: told %v", what, n.reissue)
		case n.update != nil:
			sent++
		}
	}
	if sent < from || sent > to {
		c.t.Errorf("%s: %d were sent something, want %d to %d", what, sent, from, to)
	}
}

// Updates that change only checkpoints or the high-water mark are spread over time. A stream that is still waiting gets
// them with the next update.
func TestCheckpointsAreSpread(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	c := newCrowd(t, 2000)
	c.mark++
	now := time.Now()
	c.PushCheckpoints(now)
	c.want("at once", now, 0, 10)
	c.want("after half of the time", now.Add(time.Second), 800, 1200)
	c.mark++
	c.PushCheckpoints(now.Add(time.Minute)) // does not restart the delay of waiting streams
	c.want("with newer ones", now.Add(2*time.Second), 800, 1200)
	publish(t, c.Hub, crl("2"))
	c.want("with a new CRL", now.Add(2*time.Second), 2000, 2000)
	c.want("then", now.Add(time.Hour), 0, 0)
}
