package hub

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// A stream closes before its connection reaches the maximum age, or shortly after its credential expires. Both
// deadlines are jittered.
func TestStreamsEndWithAgeAndCredential(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	now := time.Now()
	for _, tc := range []struct {
		name        string
		caller      Caller
		least, most time.Duration
	}{
		{"age", Caller{MaxAge: 10 * time.Minute}, 7 * time.Minute, 9 * time.Minute},
		{"default age", Caller{}, 21 * time.Minute, 27 * time.Minute},
		{"a credential that lives longer", Caller{Expiry: now.Add(time.Hour)}, 21 * time.Minute, 27 * time.Minute},
		{"a credential", Caller{Expiry: now.Add(5 * time.Minute)}, 6 * time.Minute, 7 * time.Minute},
		{"one that has ended", Caller{Expiry: now.Add(-time.Hour)}, time.Minute, 2 * time.Minute},
	} {
		seen := map[time.Duration]bool{}
		for range 500 {
			lifetime := tc.caller.lifetime(now)
			seen[lifetime] = true
			if lifetime < tc.least || lifetime > tc.most {
				t.Fatalf("%s: lives %s, want %s to %s", tc.name, lifetime, tc.least, tc.most)
			}
		}
		if len(seen) < 400 {
			t.Errorf("%s: only %d different lives of 500", tc.name, len(seen))
		}
	}
}

// A stopping server tells each agent to reconnect, after a jittered delay.
func TestAgentsAreToldToMove(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	h, dial := start(t)
	waits := map[time.Duration]bool{}
	var all []chanceryv1.Issuance_SyncClient
	for range 20 {
		all = append(all, dial("a"))
	}
	until(t, "all are there", func() bool { n, _ := h.Counts(); return n == 20 })
	h.Close()
	for _, s := range all {
		_, err := s.Recv()
		st := status.Convert(err)
		if st.Code() != codes.Unavailable || !strings.Contains(st.Message(), "the server is stopping") || len(st.Details()) != 2 {
			t.Fatalf("got %v", err)
		}
		info, _ := st.Details()[0].(*errdetails.ErrorInfo)
		retry, _ := st.Details()[1].(*errdetails.RetryInfo)
		wait := retry.GetRetryDelay().AsDuration()
		if info.GetReason() != ReasonMove || wait < 0 || wait > stopSpread {
			t.Errorf("reason %q, wait %s", info.GetReason(), wait)
		}
		waits[wait] = true
	}
	if len(waits) < 10 {
		t.Errorf("%d different waits of 20", len(waits))
	}
}

// TestD9Marks checks that the hub sends the document's high-water mark with updates, and when only the mark has
// changed. A higher mark from an agent is checked once, and an oversized one closes the stream.
func TestD9Marks(t *testing.T) {
	h, dial := start(t)
	var mark atomic.Pointer[chanceryv1.DocumentMark]
	mark.Store(&chanceryv1.DocumentMark{Version: 7, Mac: []byte("seven")})
	seen := make(chan uint64, 10)
	h.config.History = history{mark.Load, seen}
	publish(t, h, crl("1"))
	h.PushCheckpoints(time.Now())
	s := dial("a")
	if got := recv(t, s).GetDocumentMark(); got.GetVersion() != 7 || string(got.GetMac()) != "seven" {
		t.Errorf("got %v", got)
	}
	for _, version := range []uint64{6, 7, 9, 9, 8, 10} {
		send(t, s, &chanceryv1.SyncRequest{DocumentMark: &chanceryv1.DocumentMark{Version: version, Mac: []byte("x")}})
	}
	if a, b := <-seen, <-seen; a != 9 || b != 10 {
		t.Errorf("passed on are %d and %d, want 9 and 10", a, b)
	}
	before := h.updates.current.version
	mark.Store(&chanceryv1.DocumentMark{Version: 11})
	h.PushCheckpoints(time.Now().Add(time.Minute))
	if got := recv(t, s).GetDocumentMark().GetVersion(); got != 11 || h.updates.current.version == before {
		t.Errorf("a new mark is not pushed: %d", got)
	}
	send(t, s, &chanceryv1.SyncRequest{DocumentMark: &chanceryv1.DocumentMark{
		Version: 12, Mac: make([]byte, syncwire.MaxMarkMAC+1),
	}})
	for {
		if _, err := s.Recv(); err != nil {
			if status.Code(err) != codes.InvalidArgument {
				t.Errorf("a mark that is too large: %v", err)
			}
			break
		}
	}
	if len(seen) > 0 {
		t.Error("a mark that is too large is passed on")
	}
}
