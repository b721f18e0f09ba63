package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/process"
)

// server serves a hub on loopback; callers name themselves in the metadata.
type server struct {
	chanceryv1.UnimplementedIssuanceServer
	hub *Hub
}

func (s server) Sync(g grpc.BidiStreamingServer[chanceryv1.SyncRequest, chanceryv1.SyncUpdate]) error {
	md, _ := metadata.FromIncomingContext(g.Context())
	return s.hub.Serve(&Caller{ID: strings.Join(md.Get("id"), ""), Remote: "192.0.2.1:1", Location: "node"}, g)
}

var checkpoint atomic.Pointer[string] // of the log; nil for none

// history is a History with that checkpoint.
type history struct {
	mark func() *chanceryv1.DocumentMark // may be nil
	seen chan<- uint64
}

func (h history) HighWaterMark() *chanceryv1.DocumentMark {
	if h.mark == nil {
		return nil
	}
	return h.mark()
}

func (h history) CheckHighWaterMark(_ context.Context, m *chanceryv1.DocumentMark) {
	if h.seen != nil {
		h.seen <- m.GetVersion()
	}
}

func (history) Checkpoints() []string {
	if c := checkpoint.Load(); c != nil {
		return []string{*c}
	}
	return nil
}

func setCheckpoint(t *testing.T, s string) {
	t.Cleanup(func() { checkpoint.Store(nil) })
	checkpoint.Store(&s)
}

// start returns a hub and a function that connects an agent to it.
func start(t *testing.T) (*Hub, func(id string) chanceryv1.Issuance_SyncClient) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, l)
}

// startOn is start with a listener, and the options that agents need to reach it.
func startOn(t *testing.T, l net.Listener, via ...grpc.DialOption) (*Hub, func(string) chanceryv1.Issuance_SyncClient) {
	h := New(Config{Metrics: prometheus.NewRegistry(), History: history{}})
	via = append(via, grpc.WithTransportCredentials(insecure.NewCredentials()))
	g := grpc.NewServer(grpc.ForceServerCodecV2(NewCodec()))
	chanceryv1.RegisterIssuanceServer(g, server{hub: h})
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := g.Serve(l); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { g.Stop(); wg.Wait() })
	return h, func(id string) chanceryv1.Issuance_SyncClient {
		t.Helper()
		conn, err := grpc.NewClient("passthrough:///"+l.Addr().String(), via...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "id", id), 10*time.Minute)
		t.Cleanup(cancel)
		s, err := chanceryv1.NewIssuanceClient(conn).Sync(ctx)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

func recv(t *testing.T, s chanceryv1.Issuance_SyncClient) *chanceryv1.SyncUpdate {
	t.Helper()
	u, err := s.Recv()
	if err != nil {
		t.Fatal(err)
	}
	return u
}

// send sends a request, as a development build unless it has a release.
func send(t *testing.T, s chanceryv1.Issuance_SyncClient, m *chanceryv1.SyncRequest) {
	t.Helper()
	m = proto.CloneOf(m)
	m.Release = cmp.Or(m.Release, process.DevelRelease)
	if err := s.Send(m); err != nil {
		t.Fatal(err)
	}
}

func publish(t *testing.T, h *Hub, m *chanceryv1.SyncUpdate) {
	t.Helper()
	if err := h.Publish(m); err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition.
func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 20 s: %s", what)
		}
	}
}

func crl(s string) *chanceryv1.SyncUpdate { return &chanceryv1.SyncUpdate{Crls: [][]byte{[]byte(s)}} }

// TestASlowAgentHoldsUpNobody checks that a slow agent blocks no others. Each agent gets the newest update and may skip
// intermediate ones.
func TestASlowAgentHoldsUpNobody(t *testing.T) {
	h, dial := start(t)
	slow := dial("slow")
	fast := dial("fast")
	until(t, "both are there", func() bool { n, _ := h.Counts(); return n == 2 })
	const rounds = 50
	large := strings.Repeat("x", 1<<20) // a few of these fill the connection's buffers
	for i := range rounds {
		publish(t, h, crl(fmt.Sprint(large, i)))
		for { // may skip, but never the newest
			if got := recv(t, fast).GetCrls()[0]; string(got) == fmt.Sprint(large, i) {
				break
			}
		}
	}
	var versions []uint64
	for {
		u := recv(t, slow)
		versions = append(versions, u.GetVersion())
		if string(u.GetCrls()[0]) == fmt.Sprint(large, rounds-1) {
			break
		}
	}
	if len(versions) > rounds/2 {
		t.Errorf("the slow one got %d of %d updates", len(versions), rounds)
	}
	for i := range versions[1:] {
		if versions[i+1] <= versions[i] {
			t.Errorf("versions %v do not grow", versions)
		}
	}
	publish(t, h, crl("a new one is there at once"))
	if u := recv(t, dial("new")); string(u.GetCrls()[0]) != "a new one is there at once" {
		t.Errorf("a new agent got %s", u.GetCrls())
	}
}

// TestSlowAgentsShareWhatTheyAreSent checks that a hundred agents that do not read share one copy of their update.
func TestSlowAgentsShareWhatTheyAreSent(t *testing.T) {
	synctest.Test(t, testSlowAgentsShareWhatTheyAreSent)
}

func testSlowAgentsShareWhatTheyAreSent(t *testing.T) {
	l := bufconn.Listen(64 << 10)
	h, dial := startOn(t, l, grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return l.DialContext(ctx)
	}))
	const agents, size = 100, 3 << 20
	var all []chanceryv1.Issuance_SyncClient
	for i := range agents {
		all = append(all, dial(fmt.Sprint(i)))
	}
	until(t, "all are there", func() bool { n, _ := h.Counts(); return n == agents })
	inUse := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := inUse()
	publish(t, h, crl(strings.Repeat("x", size)))
	until(t, "all are being sent it", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		for s := range h.streams {
			if s.sent != h.updates.current.version {
				return false
			}
		}
		return true
	})
	synctest.Wait() // until gRPC's buffers are full
	if held := inUse() - before; held > agents*size/2 {
		t.Errorf("%d agents hold %d MB", agents, held>>20)
	}
	if u := recv(t, all[0]); len(u.GetCrls()) != 1 || len(u.GetCrls()[0]) != size || u.GetVersion() != h.updates.current.version {
		t.Errorf("version %d with %d CRLs", u.GetVersion(), len(u.GetCrls()))
	}
}

// TestAcknowledgements checks that only versions sent on the stream can be acknowledged, and that checkpoint updates do
// not make an agent count as lagging.
func TestAcknowledgements(t *testing.T) {
	h, dial := start(t)
	publish(t, h, crl("1"))
	a := dial("a")
	b := dial("b")
	u := recv(t, a)
	recv(t, b)
	send(t, a, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion() + 1}) // never sent
	send(t, b, &chanceryv1.SyncRequest{Acknowledged: 7})                  // a version from another server process
	send(t, a, &chanceryv1.SyncRequest{NotEnforcing: []string{"ALL has 2 users"}})
	until(t, "it is taken", func() bool {
		return strings.Contains(strings.Join(h.NotEnforcing(time.Now()), "\n"), "ALL has 2 users")
	})
	if n, have := h.Counts(); n != 2 || have != 0 {
		t.Errorf("%d of %d have acknowledged what they were not sent", have, n)
	}
	send(t, a, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion()})
	send(t, b, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion()})
	if n, have := h.Wait(t.Context()); n != 2 || have != 2 {
		t.Errorf("%d of %d", have, n)
	}
	setCheckpoint(t, "c")
	h.PushCheckpoints(time.Now())
	setCheckpoint(t, "d")
	if u := recv(t, a); len(u.GetCheckpoints()) != 1 || string(u.GetCrls()[0]) != "1" {
		t.Errorf("got %v", u)
	}
	if n, have := h.Counts(); n != 2 || have != 2 {
		t.Errorf("a checkpoint put %d of %d behind", n-have, n)
	}
	publish(t, h, crl("2"))
	if u := recv(t, a); len(u.GetCheckpoints()) != 1 {
		t.Error("the next update has no checkpoint")
	} else {
		send(t, a, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion()})
	}
	for {
		if u := recv(t, b); string(u.GetCrls()[0]) == "2" {
			break
		}
	}
	send(t, b, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion(), Refused: "crls[0]: no"})
	if n, have := h.Wait(t.Context()); n != 2 || have != 1 { // Wait does not block on a rejected update
		t.Errorf("%d of %d", have, n)
	}
	if got := strings.Join(h.NotEnforcing(time.Now()), "\n"); !strings.Contains(got, "agent b at 192.0.2.1:1 refused the last update: crls[0]: no") {
		t.Errorf("got %q", got)
	}
	if err := b.CloseSend(); err != nil {
		t.Fatal(err)
	}
	until(t, "b is gone", func() bool { n, _ := h.Counts(); return n == 1 })
}

// TestD21CheckpointsAreCoalescedAndNeverOld checks that a changing high-water mark triggers at most one update every
// 10 s, fewer if updates are large, and that every update carries the current checkpoints.
func TestD21CheckpointsAreCoalescedAndNeverOld(t *testing.T) {
	h, dial := start(t)
	var mark atomic.Uint64
	h.config.History = history{mark: func() *chanceryv1.DocumentMark { return &chanceryv1.DocumentMark{Version: mark.Add(1)} }}
	version := func() uint64 { return h.updates.current.version }
	now := time.Now()
	setCheckpoint(t, "0")
	h.PushCheckpoints(now)
	if h.updates.current != nil {
		t.Fatal("checkpoints alone were sent before there was anything else")
	}
	publish(t, h, crl("1"))
	first := version()
	for i := range 100 { // a second each
		setCheckpoint(t, fmt.Sprint("a", i))
		h.PushCheckpoints(now.Add(time.Duration(i) * time.Second))
	}
	if n := version() - first; n != 10 {
		t.Errorf("%d updates in 100 s, want 10", n)
	}
	setCheckpoint(t, "newest")
	if got := recv(t, dial("new")).GetCheckpoints(); len(got) != 1 || got[0] != "newest" {
		t.Errorf("a new agent got %v", got)
	}
	publish(t, h, crl(strings.Repeat("x", 20*pushBytes)))
	first = version()
	for i := range 1000 {
		setCheckpoint(t, fmt.Sprint("b", i))
		h.PushCheckpoints(now.Add(time.Duration(1000+i) * time.Second))
	}
	if n := version() - first; n < 3 || n > 6 {
		t.Errorf("%d large updates in 1000 s", n)
	}
}

// An agent answers only a new version, so one that is sent checkpoints alone stays silent.
func TestCheckpointsAloneArriveEveryFiveMinutesUnderTheSameVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{History: history{}})
		c := &crowd{Hub: h, t: t}
		publish(t, h, crl("1"))
		s := c.come()
		first, _, _ := h.next(s, time.Now())
		var sent []int // seconds
		for second := range 30 * 60 {
			if second < 7*60 {
				setCheckpoint(t, fmt.Sprint(second))
			}
			h.PushCheckpoints(time.Now())
			n, _, again := h.next(s, time.Now())
			if !again.IsZero() { // the stream's random delay
				n, _, _ = h.next(s, again)
			}
			if n.update != nil {
				sent = append(sent, second)
				if n.update.version != first.update.version {
					t.Errorf("after %d s, version %d follows %d", second, n.update.version, first.update.version)
				}
			}
			time.Sleep(time.Second)
		}
		if fmt.Sprint(sent) != "[0 300 600]" {
			t.Errorf("updates were sent after %v s", sent)
		}
	})
}

func TestBounds(t *testing.T) {
	h, dial := start(t)
	publish(t, h, crl("1"))
	code := func(s chanceryv1.Issuance_SyncClient) codes.Code {
		for {
			if _, err := s.Recv(); err != nil {
				return status.Code(err)
			}
		}
	}
	many := dial("many")
	send(t, many, &chanceryv1.SyncRequest{Served: make([]*chanceryv1.ServedSvid, syncwire.MaxServed+1)})
	if c := code(many); c != codes.InvalidArgument {
		t.Errorf("too many SVIDs: %v", c)
	}
	long := dial("long")
	send(t, long, &chanceryv1.SyncRequest{Served: []*chanceryv1.ServedSvid{{Serial: make([]byte, 21)}}})
	if c := code(long); c != codes.InvalidArgument {
		t.Errorf("a serial that is none: %v", c)
	}
	wordy := dial("wordy")
	words := make([]string, 2*maxNotEnforcing)
	for i := range words {
		words[i] = strings.Repeat("w", 10*maxText)
	}
	send(t, wordy, &chanceryv1.SyncRequest{NotEnforcing: words, Served: []*chanceryv1.ServedSvid{{SpiffeId: "x"}}})
	until(t, "the report is there", func() bool { all, _ := h.Served(); return len(all) == 1 && len(all[0].GetServed()) == 1 })
	n := 0
	for _, s := range h.NotEnforcing(time.Now()) {
		if strings.Contains(s, "www") {
			n++
		}
		if len(s) > maxText+100 {
			t.Errorf("a line of %d bytes", len(s))
		}
	}
	if n != maxNotEnforcing {
		t.Errorf("%d lines were kept", n)
	}

	// The accounting stays correct as streams open and close.
	var streams []*stream
	for i := range maxKeyAgents {
		s := &stream{id: fmt.Sprint(i), quotaKey: "one"}
		if err := h.join(s); err != nil {
			t.Fatal(i, err)
		}
		streams = append(streams, s)
	}
	if err := h.join(&stream{quotaKey: "one"}); !errors.Is(err, ErrBusy) {
		t.Errorf("one too many: %v", err)
	}
	if err := h.join(&stream{quotaKey: "two"}); err != nil {
		t.Errorf("elsewhere: %v", err)
	}
	report := func(s *stream, idBytes int) {
		m := &chanceryv1.SyncRequest{}
		for range syncwire.MaxServed {
			m.Served = append(m.Served, &chanceryv1.ServedSvid{SpiffeId: strings.Repeat("x", idBytes)})
		}
		if err := h.take(s, m); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range streams {
		report(s, 2048)
	}
	if _, omitted := h.Served(); omitted == 0 || h.reports.bytes.Used > maxKeyReportBytes+200 || h.reports.bytes.Used < maxKeyReportBytes-5000 || h.reports.bytes.ByKey["one"] > maxKeyReportBytes {
		t.Errorf("long names of one place: %d bytes kept, %d omitted", h.reports.bytes.Used, omitted)
	}
	for _, s := range streams {
		h.leave(s)
	}
	streams = streams[:0]
	for i := range 300 {
		s := &stream{id: fmt.Sprint(i), quotaKey: fmt.Sprint(i)}
		if err := h.join(s); err != nil {
			t.Fatal(i, err)
		}
		streams = append(streams, s)
		report(s, 50)
	}
	if _, omitted := h.Served(); omitted != 300*syncwire.MaxServed+1-maxReported || h.reports.svids != maxReported {
		t.Errorf("%d kept, %d omitted", h.reports.svids, omitted)
	}
	for _, s := range streams {
		report(s, 2048)
	}
	if _, omitted := h.Served(); omitted == 0 || h.reports.bytes.Used > maxReportBytes || h.reports.bytes.Used < maxReportBytes-5000 {
		t.Errorf("long names everywhere: %d bytes kept, %d omitted", h.reports.bytes.Used, omitted)
	}
	for _, s := range streams {
		h.leave(s)
	}
	if _, omitted := h.Served(); omitted != 0 || h.reports.svids != 1 || h.slots.ByKey["one"] != 0 || len(h.reports.bytes.ByKey) != 1 {
		t.Errorf("after all left: %d kept, %d omitted, places %v, bytes %v", h.reports.svids, omitted, h.slots.ByKey, h.reports.bytes.ByKey)
	}
}

// TestAgain checks that requestReports resends the same update to make agents report again, without counting them as
// lagging. The update is large, so that two requests become one.
func TestAgain(t *testing.T) {
	h, dial := start(t)
	large := strings.Repeat("1", pushBytes)
	publish(t, h, crl(large))
	s := dial("a")
	u := recv(t, s)
	send(t, s, &chanceryv1.SyncRequest{Acknowledged: u.GetVersion()})
	if n, have := h.Wait(t.Context()); n != 1 || have != 1 {
		t.Errorf("%d of %d", have, n)
	}
	h.requestReports()
	h.requestReports()
	now := time.Now()
	for i := range 3 {
		h.PushCheckpoints(now.Add(time.Duration(i) * time.Minute))
	}
	if again := recv(t, s); again.GetVersion() != u.GetVersion()+1 || string(again.GetCrls()[0]) != large {
		t.Errorf("got %v", again)
	}
	if n, have := h.Counts(); n != 1 || have != 1 || h.updates.current.version != u.GetVersion()+1 {
		t.Errorf("%d of %d have the content, and the version is %d", have, n, h.updates.current.version)
	}
}

func eq[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
