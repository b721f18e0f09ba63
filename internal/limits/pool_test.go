package limits

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlotsAreSharedByHostAndConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(4)
		evicted := []string(nil)
		claim := func(host string, connection int) bool {
			time.Sleep(time.Millisecond)
			name := fmt.Sprint(host, connection)
			return p.claim(owner{host, connection}, func() { evicted = append(evicted, name) }) != nil
		}
		for range 4 {
			claim("a", 1)
		}
		if claim("a", 1) || !claim("a", 2) || !claim("b", 1) || !claim("c", 1) || !claim("d", 1) {
			t.Error("the heaviest connection must be refused, and must give way to any other")
		}
		if claim("e", 1) {
			t.Error("a newcomer ended an equal's call that had just begun")
		}
		time.Sleep(slotGrace)
		if !claim("e", 1) || fmt.Sprint(evicted) != "[a1 a1 a1 a1 a2]" {
			t.Errorf("evicted %v", evicted)
		}
	})
}

func TestBytesAreSharedByCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 * floor
		p := newPool(size)
		evicted := new(atomic.Int32)
		start := time.Now()
		wait := func(caller string, n int) (*lease, error) {
			return p.wait(t.Context(), owner{caller: caller}, n, func() { evicted.Add(1) })
		}
		for _, caller := range []string{"a", "b"} {
			if _, err := wait(caller, size/2); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if small, err := wait("c", floor); err != nil || time.Since(start) > time.Second {
			t.Errorf("a message within the floor waited for a full pool: %v", err)
		} else {
			small.release()
		}
		var first, second error
		go func() { _, first = wait("b", size/2) }()
		go func() { _, second = wait("b", size/2) }()
		synctest.Wait()
		if _, err := wait("d", size/2); err != nil || evicted.Load() == 0 || time.Since(start) < stallTime {
			t.Errorf("after %v: evicted %d, %v", time.Since(start), evicted.Load(), err)
		}
		time.Sleep(maxWait)
		synctest.Wait()
		if !errors.Is(errors.Join(first, second), errBusy) || p.byCaller["b"] != size/2 || len(p.waiting) != 0 {
			t.Errorf("a caller beyond its share holds %d: %v, %v", p.byCaller["b"], first, second)
		}
	})
}

func TestACallerCannotFillOrBlindALog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(slog.NewTextHandler(&out, nil))
		for range 1000 {
			Logger(log, "a").Warn("refused", "error", errors.New(strings.Repeat("x", 100_000)))
		}
		if n := strings.Count(out.String(), "\n"); n != logBurst || out.Len() > logBurst*(maxLogText+100) {
			t.Errorf("%d records of %d bytes", n, out.Len())
		}
		out.Reset()
		Logger(log, "b").Warn("refused")
		Logger(log, "a").Warn("rejected")
		time.Sleep(logInterval)
		Logger(log, "a").Warn("refused")
		if strings.Count(out.String(), "\n") != 3 || !strings.Contains(out.String(), "suppressed=980") {
			t.Errorf("got %s", &out)
		}
	})
}
