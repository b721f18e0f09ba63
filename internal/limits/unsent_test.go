package limits

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// pushing returns a server like an agent's, whose streams get some responses of the size of their request's TypeUrl
// multiplied by 1,024. most returns the most bytes that it has had to send.
func pushing(t *testing.T, responses int) (dial func() *connection, most func() int) {
	var s *Server
	var mu sync.Mutex
	peak := 0
	config := Config{Budget: 32 << 20, Held: 20 << 20, Calls: 2500}
	s, dial = serve(t, config, Method{Message: 1 << 20}, func(stream grpc.ServerStream) error {
		q := new(deltaRequest)
		_ = stream.RecvMsg(q)
		for range responses {
			m, err := Build(stream.Context(), func() *deltaRequest { return sized(len(q.TypeUrl) << 10) })
			if err == nil {
				err = stream.SendMsg(m)
			}
			if err != nil {
				return err
			}
			mu.Lock()
			peak = max(peak, usedOf(s.unsent))
			mu.Unlock()
		}
		return hang(stream)
	})
	return dial, func() int {
		mu.Lock()
		defer mu.Unlock()
		return peak
	}
}

func TestUnreadResponsesAreBounded(t *testing.T) {
	for name, c := range map[string]struct{ streams, kiB int }{"many": {300, 100}, "large": {30, 2 << 10}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dial, most := pushing(t, 3)
				frozen := dial()
				var waits []func() error
				for range c.streams {
					waits = append(waits, frozen.send(sized(c.kiB)))
					synctest.Wait()
				}
				time.Sleep(frozenTime + time.Second)
				if most() > maxUnsent+floor+(c.kiB+64)<<10 {
					t.Errorf("the server held %d bytes", most())
				}
				wantStatus(t, waits[c.streams-1](), codes.Unavailable, "")
			})
		})
	}
}

func TestSlowReadersKeepTheirStreams(t *testing.T) {
	for name, c := range map[string]struct {
		connections, streams, kiB int
		pause                     time.Duration // before each read
	}{
		"a burst":             {3, 10, 1 << 10, 0},
		"beyond the pool":     {1, 2, 3 * maxUnsent >> 11, 0},
		"slow":                {1, 100, 200, frozenTime - time.Second},
		"slow, of one caller": {4, 25, 200, stallTime - time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dial, _ := pushing(t, 3)
				var all sync.WaitGroup
				for range c.connections {
					conn := dial()
					for range c.streams {
						all.Go(func() {
							wait := conn.send(sized(c.kiB))
							for range 3 {
								time.Sleep(c.pause)
								wantStatus(t, wait(), codes.OK, "")
							}
						})
					}
				}
				all.Wait()
			})
		})
	}
}

func TestAFrozenConnectionGivesWayToOthersOfItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial, _ := pushing(t, 1)
		frozen := dial()
		for range 30 {
			frozen.send(sized(1 << 10))
		}
		synctest.Wait()
		start := time.Now()
		wantStatus(t, dial().send(sized(100))(), codes.OK, "")
		if took := time.Since(start); took > stallTime+time.Second {
			t.Errorf("the other connection waited for %v", took)
		}
	})
}

func TestAFrozenCallerDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dial := serve(t, Config{Budget: 32 << 20}, Method{Message: 1 << 20}, func(stream grpc.ServerStream) error {
			_ = stream.RecvMsg(new(deltaRequest))
			return stream.SendMsg(sized(2 * floor))
		})
		other := &lease{owner: owner{caller: "frozen"}, pool: s.unsent}
		other.resize(2 * maxUnsent)
		start := time.Now()
		c := dial()
		for range 5 {
			wantStatus(t, c.send(sized(0))(), codes.OK, "")
		}
		if took := time.Since(start); took > time.Second {
			t.Errorf("took %v", took)
		}
		other.resize(0)
		wantEmpty(t, s)
	})
}

func TestARequestMustArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var waiting atomic.Int32
		_, dial := serve(t, Config{Budget: 32 << 20}, Method{Message: 100}, func(stream grpc.ServerStream) error {
			waiting.Add(1)
			defer waiting.Add(-1)
			return stream.(*boundedStream).call.receiveOnly(new(deltaRequest))
		})
		wait := dial().send(sized(0)) // without the end of the stream
		wantStatus(t, wait(), codes.DeadlineExceeded, "did not arrive within 30s")
		if synctest.Wait(); waiting.Load() != 0 {
			t.Error("the handler still waits")
		}
	})
}
