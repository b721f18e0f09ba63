package statusrecord

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// crowded returns a record with every field, every program and a full sample.
func crowded() Record {
	n := Record{Replica: "a", Seen: time.UnixMilli(1).UTC()}
	e := &n.Evidence
	for _, f := range e.textFields() {
		*f.value = strings.Repeat("x", MaxWhy)
	}
	for i := range MaxVerifiers {
		e.Verifiers = append(e.Verifiers, VerifierCount{fmt.Sprint("envoy/1.", i), 2, []string{"a", "b"}})
	}
	for i := range uint64(MaxSample) {
		e.Sample = append(e.Sample, Laggard{Consumer: i + 1, Name: "pod", Why: "lags", Reason: wait.NeedsAction})
	}
	return n
}

func TestNamedFieldsDisplaceNothing(t *testing.T) {
	s := newSealer(t)
	n := crowded()
	n.Evidence.unknown = []field{{"of a later release", "kept"}}
	if got := must(decode(must(n.encode(s, td)), s, td, "a")); !reflect.DeepEqual(got.Evidence, n.Evidence) {
		t.Errorf("%+v reads as %+v", n.Evidence, got.Evidence)
	}
	for _, room := range []int{12_000, 3_000} {
		e := n.Evidence.trim(room)
		if size := len(must(e.append(nil))); size > room || e.Failure == "" {
			t.Errorf("room for %d: %d bytes", room, size)
		}
	}
	n.Evidence.Failure += "x"
	if _, err := n.encode(s, td); err == nil {
		t.Error("a field that no reader accepts was written")
	}
}

func TestTheReasonOverrulesTheSentence(t *testing.T) {
	if quoting := (Laggard{Why: "rejected: " + NeedsAction, Reason: wait.Follows}); quoting.Cause() != wait.Follows {
		t.Error("a proxy's words decide the reason")
	}
}

func TestAReplicaRunsUntilItStopsOrFallsSilent(t *testing.T) {
	inYard(t, func(y *yard) {
		b := y.open("a")
		b.Own(func(*Record) {})
		stored := func() *Record { return must(decode(must(y.shop.StatusRecords(y.ctx))["a"], y.sealer, td, "a")) }
		must(0, b.Write(y.ctx))
		for age, want := range map[time.Duration]time.Duration{0: quiet, HeartbeatInterval: quiet - HeartbeatInterval, quiet: 0, -time.Hour: 0} {
			if n := stored(); n.RunsFor(n.Seen.Add(age)) != want {
				y.t.Errorf("at the age %v: %v, want %v", age, n.RunsFor(n.Seen.Add(age)), want)
			}
		}
		y.run(b)()
		if n := stored(); !n.Stopped() || n.RunsFor(n.Seen) != 0 {
			y.t.Errorf("after the stop: %+v", n)
		}
	})
}
