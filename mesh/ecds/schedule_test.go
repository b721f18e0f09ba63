package ecds

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy/envoy"
)

// TestSchedules runs random interleavings of policy changes, ACKs, NACKs, resubscriptions, reconnects and pauses. It
// checks that a policy set is reported as applied only when every filter has it, and that the newest set is eventually
// applied and reported.
func TestSchedules(t *testing.T) {
	sets := [][]string{{"DENY a"}, {"ALLOW b"}, {"DENY c", "ALLOW b"}, {"DENY a", "ALLOW d"}, {}}
	taken := 0
	rejected := 0
	again := 0
	anew := 0
	for seed := range uint64(150) {
		synctest.Test(t, func(t *testing.T) {
			draw := rand.New(rand.NewPCG(seed, 2))
			m := newModel(t, draw, httpChain)
			type flight struct {
				r     *resource
				nonce string
			}
			flights := map[string][]flight{}
			held := map[string]string{} // version by filter
			m.delta = seed%2 == 0
			number := map[uint64]*policies{}
			change := func() {
				n, err := m.w.Enforce(setOf(1, sets[draw.IntN(len(sets))]...))
				must(t, err)
				m.w.mu.Lock()
				number[n] = m.w.policies
				m.w.mu.Unlock()
			}
			look := func(name string) {
				now, _ := m.w.current()
				d := m.server.compare(m.subs[name], now)
				if len(d.Changed) > 0 {
					flights[name] = append(flights[name], flight{d.Changed[0], m.send(m.subs[name], d)})
				}
			}
			answer := func(name string, reject bool) {
				if len(flights[name]) == 0 {
					return
				}
				f := flights[name][0]
				flights[name] = flights[name][1:]
				if reject {
					rejected++
					m.answer(name, f.nonce, status3("no"))
					return
				}
				held[name] = f.r.Version
				m.has[name] = unpackOne(t, f.r, name)
				m.answer(name, f.nonce, nil)
			}
			check := func(at string) {
				m.w.mu.Lock()
				defer m.w.mu.Unlock()
				least := ^uint64(0)
				for name, sub := range m.subs {
					if e := sub.Names[name]; e == nil {
						least = 0
					} else {
						least = min(least, e.taken)
					}
				}
				newest := m.w.policies
				if least != newest.number {
					return
				}
				if at != "the end" {
					taken++
				}
				for _, name := range httpChain {
					if r, _ := newest.get(name, scope{}); held[name] != r.Version {
						t.Fatalf("seed %d, %s: %d is said to be taken, and %s is another one", seed, at, least, name)
					}
				}
			}
			change()
			for i := range 150 {
				name := httpChain[draw.IntN(len(httpChain))]
				what := draw.IntN(40)
				switch {
				case what < 3:
					change()
				case what < 18:
					look(name)
				case what < 34:
					answer(name, false)
				case what == 34 && (name == envoy.HTTPDeny || name == envoy.HTTPAllow): // the final policy set replaces these filters
					answer(name, true)
				case what == 35 && m.delta:
					again++
					m.resubscribe(name)
				case what == 36:
					anew++
					m.w.leave(m.subs[name])
					m.open(name)
					flights[name] = nil
				case what == 37:
					time.Sleep(time.Duration(draw.IntN(1500)) * time.Millisecond)
					synctest.Wait()
				}
				check(fmt.Sprint("event ", i))
			}
			change()
			end, err := m.w.Enforce(setOf(1, "DENY e", "ALLOW f")) // no proxy has rejected this one
			must(t, err)
			for range 200 {
				for _, name := range httpChain {
					look(name)
					answer(name, false)
					check("the end")
				}
				time.Sleep(20 * time.Millisecond)
			}
			synctest.Wait()
			s, _ := m.w.State()
			eq(t, fmt.Sprintf("seed %d: taken in the end", seed), s.Taken, end)
			eq(t, "rejections in the end", len(s.Rejections), 0)
			eq(t, "denials", len(rulesOf(t, m.has[envoy.HTTPDeny])), 1)
			for _, sub := range m.subs {
				m.w.leave(sub)
			}
			eq(t, "processes", len(m.w.processes), 0)
			time.Sleep(time.Second)
		})
		if t.Failed() {
			return
		}
	}
	t.Logf("%d states were said to be taken, %d rejected, %d asked again, %d streams anew", taken, rejected, again, anew)
	if taken < 100 || rejected < 20 || again < 50 || anew < 100 {
		t.Errorf("too little was tried")
	}
}

func unpackOne(t *testing.T, r *resource, name string) *anypb.Any {
	t.Helper()
	return unpack(t, r.Packed)[name]
}
