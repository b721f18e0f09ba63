package hub

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// reissueFleet is a hub whose agents have the first update.
type reissueFleet struct {
	*Hub
	t       *testing.T
	streams []*stream
}

func newReissueFleet(t *testing.T, agents, svids int, rate float64) *reissueFleet {
	f := &reissueFleet{Hub: New(Config{}), t: t}
	f.Reissuer.SetRate(rate)
	publish(t, f.Hub, crl("1"))
	for range agents {
		f.next(f.connect(svids, "old", svids > 1), time.Now())
	}
	t.Cleanup(func() { publish(t, f.Hub, crl("over")) })
	return f
}

func (f *reissueFleet) connect(svids int, issuer string, node bool) *stream {
	s := &stream{id: "a", quotaKey: fmt.Sprint("a ", len(f.streams)), timer: time.NewTimer(time.Hour)}
	s.origin.NodeAgent = node
	report := new(chanceryv1.SyncRequest)
	for range svids {
		report.Served = append(report.Served, &chanceryv1.ServedSvid{Issuer: []byte(issuer)})
	}
	if err := f.join(s); err != nil {
		f.t.Fatal(err)
	}
	if err := f.take(s, report); err != nil {
		f.t.Fatal(err)
	}
	f.streams = append(f.streams, s)
	return s
}

func (f *reissueFleet) request(text string, within time.Duration) {
	u := crl(text)
	u.Reissue = &chanceryv1.Reissue{Issuers: [][]byte{[]byte("old")}, Within: durationpb.New(within)}
	publish(f.t, f.Hub, u)
}

// told returns the streams that are now sent the request.
func (f *reissueFleet) told() (all []*stream) {
	synctest.Wait()
	for _, s := range f.streams {
		if n, _, _ := f.next(s, time.Now()); n.reissue != nil {
			all = append(all, s)
		}
	}
	return all
}

func (f *reissueFleet) call(s *stream) *ReissueCall { return f.Reissuer.Begin("a", s.quotaKey[2:]) }

// serve answers the agents one after the other, at a capacity in SVIDs per second. It returns how long that takes, and
// the longest backlog in SVIDs.
func (f *reissueFleet) serve(svids int, capacity time.Duration) (took time.Duration, backlog int) {
	start := time.Now()
	var calls []*ReissueCall
	for left := len(f.streams); left > 0; {
		for _, s := range f.told() {
			calls = append(calls, f.call(s))
		}
		if backlog = max(backlog, len(calls)*svids); len(calls) == 0 {
			time.Sleep(time.Millisecond)
			continue
		}
		time.Sleep(time.Duration(svids) * time.Second / capacity)
		calls[0].Done(svids, false)
		calls = calls[1:]
		left--
	}
	return time.Since(start), backlog
}

func TestD19ReissueFollowsTheLowerOfCapacityAndRate(t *testing.T) {
	for _, tc := range []struct {
		agents, svids  int
		rate, admitted float64
		capacity       time.Duration
		want           time.Duration
	}{
		{100, 30, math.Inf(1), 0, 3000, time.Second},
		{100, 30, 1e9, 0, 3000, time.Second},
		{100, 30, 1e9, 0, 30, 100 * time.Second},
		{100, 30, 1500, 0, 3000, 2 * time.Second},
		{100, 30, 1e9, 1500, 3000, 2 * time.Second},
		{100, 30, 0, 0, 3000, 3 * time.Second}, // the request's window
		{200, 1, 1e9, 0, 2000, 100 * time.Millisecond},
		{200, 1, 100, 0, 2000, 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newReissueFleet(t, tc.agents, tc.svids, tc.rate)
			f.Reissuer.SetAdmissionRate(tc.admitted)
			f.request("1", 3*time.Second)
			took, backlog := f.serve(tc.svids, tc.capacity)
			if took < tc.want*95/100 || took > tc.want*105/100 || backlog > reissueWindow {
				t.Errorf("%+v: took %s, with a backlog of %d SVIDs", tc, took, backlog)
			}
		})
	}
}

func TestAgentsThatNeverCallDoNotStallReissue(t *testing.T) {
	for _, svids := range []int{1, 30, 110} {
		synctest.Test(t, func(t *testing.T) {
			f := newReissueFleet(t, 1200/svids, svids, math.Inf(1))
			f.request("1", 0)
			time.Sleep(1200 * time.Second / leastReissueRate)
			if told := f.told(); len(told) != len(f.streams) {
				t.Errorf("%d of %d agents with %d SVIDs were told", len(told), len(f.streams), svids)
			}
		})
	}
}

func TestABusyServerGrantsNoMoreUntilAgentsHaveRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReissueFleet(t, 20, 30, math.Inf(1))
		f.request("1", 0)
		first := f.told()
		for range 10 {
			for _, s := range first {
				f.call(s).Done(1, true)
			}
			time.Sleep(2 * time.Second)
		}
		if more := f.told(); len(more) > 0 {
			t.Fatalf("%d more agents were told", len(more))
		}
		f.call(first[0]).Done(20, false)
		f.leave(first[1])
		if more := f.told(); len(more) != 2 {
			t.Errorf("%d agents were told after one finished and one left", len(more))
		}
	})
}

func TestReissueIsWeighedByWhatAnAgentMayServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReissueFleet(t, 0, 0, 10)
		f.request("1", 0)
		done := f.connect(50, "new", true)
		liar := f.connect(1000, "old", false)
		node := f.connect(50, "", true)
		time.Sleep(100 * time.Millisecond)
		if told := f.told(); len(told) != 3 {
			t.Fatalf("%d of 3 agents were told in the time for one SVID", len(told))
		}
		for s, want := range map[*stream]time.Duration{done: 0, liar: 0, node: 5 * time.Second} {
			if got := s.schedule.reissue.GetWithin().AsDuration(); got != want {
				t.Errorf("agent %q has %s, want %s", s.quotaKey, got, want)
			}
		}
	})
}

// A request has nothing to acknowledge. Agents keep their turns across updates, and all hear at once that it is over.
func TestD19AgentsAreToldToReissueOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newReissueFleet(t, 100, 1, 0)
		before := f.updates.current.version
		f.request("1", 20*time.Second)
		if f.updates.current.version != before {
			t.Error("there is something to acknowledge")
		}
		want := func(what string, n int) {
			t.Helper()
			if told := f.told(); len(told) != n {
				t.Errorf("%s: %d were told, want %d", what, len(told), n)
			}
		}
		want("at once", 1)
		time.Sleep(10 * time.Second)
		want("after half of the time", 50)
		f.request("2", 30*time.Second)
		want("again, with a new CRL", 51)
		want("the moment after", 0)
		late := f.connect(1, "old", false)
		if n, _, _ := f.next(late, time.Now()); n.update == nil || n.reissue != nil || f.call(late) != nil {
			t.Errorf("a new agent gets %+v before its turn", n)
		}
		time.Sleep(10 * time.Second)
		want("after all of the time", 50)

		publish(t, f.Hub, crl("2"))
		for _, s := range f.streams {
			if n, _, _ := f.next(s, time.Now()); n.update == nil || n.reissue != nil || f.call(s) != nil {
				t.Fatalf("when it is over, an agent gets %+v", n)
			}
		}
	})
}
