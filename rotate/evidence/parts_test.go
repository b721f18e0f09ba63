package evidence

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func TestATerminationReleasesAllButAgentsWithAHostPath(t *testing.T) {
	const plainPod, hostPathPod, runningPod = 1, 2, 3
	var all terminations
	all.add(plainPod, false)
	all.add(hostPathPod, true)
	if all.add(0, false) || all.add(severalPods, false) {
		t.Error("an unknown pod has terminated")
	}
	for name, c := range map[string]struct {
		consumer entry
		released bool
	}{
		"an agent":                {entry{isAgent: true, pod: plainPod}, true},
		"an agent with hostPath":  {entry{isAgent: true, pod: hostPathPod}, false},
		"a client with hostPath":  {entry{pod: hostPathPod}, true},
		"a client in another pod": {entry{pod: runningPod}, false},
	} {
		if got := all.releases(&c.consumer); got != c.released {
			t.Errorf("%s is released: %t", name, got)
		}
	}
	all.expire(time.Now().Add(terminationMemory + time.Second))
	if all.releases(&entry{pod: plainPod}) {
		t.Error("a termination is never forgotten")
	}
}

func TestTheAnnouncementMovesInStepsUnlessACertificateWaits(t *testing.T) {
	config := &Config{Lifetime: time.Hour, MaxLifetime: 24 * time.Hour}
	a := announcement{config: config, lastExpiry: new(atomic.Int64), previous: new(previousProcess), longest: time.Hour}
	first := a.next(noon)
	if !first.After(noon.Add(time.Hour)) || !a.next(noon.Add(time.Second)).Equal(first) {
		t.Errorf("it announced %v, and then %v", first, a.maxNotAfter)
	}
	long := noon.Add(10 * time.Hour)
	if !a.request(long, noon) || a.nextFor(long, noon).Before(long) {
		t.Errorf("for a certificate until %v, it announced %v", long, a.maxNotAfter)
	}
	a.failed = noon
	if a.request(long, noon.Add(time.Second)) || !a.request(long, noon.Add(announceBackoff)) {
		t.Error("the backoff after a failure has the wrong length")
	}
	if got := a.final(noon); !got.Equal(noon) {
		t.Errorf("without certificates, the final announcement is %v", got)
	}
}

func TestWhenAScanIsDue(t *testing.T) {
	gated := document.Goal{Generation: 2}
	shown := document.Goal{Generation: 2, Shown: true}
	for name, c := range map[string]struct {
		goal                document.Goal
		age                 time.Duration
		dirty, failing, due bool
	}{
		"nothing has changed":      {goal: gated, age: time.Second},
		"a change":                 {goal: gated, age: time.Second, dirty: true, due: true},
		"a change without a goal":  {age: time.Second, dirty: true},
		"the interval has passed":  {age: scanInterval, due: true},
		"a change without a gate":  {goal: shown, age: scanInterval, dirty: true},
		"a failure without a gate": {goal: shown, failing: true, due: true},
	} {
		p := pacer{changes: new(changeFlags), consumers: new(atomic.Int64)}
		p.beginScan(noon)
		p.changes.dirty.Store(c.dirty)
		p.changes.failing.Store(c.failing)
		if got := p.takeDue(c.goal, noon.Add(c.age)); got != c.due {
			t.Errorf("%s: a scan is due: %t", name, got)
		}
	}
}

func TestThePreviousProcessCountsUnlessItsConsumersWereRestored(t *testing.T) {
	record := &statusrecord.Record{Instance: 7, Seen: noon}
	record.Evidence.MaxNotAfter = noon.Add(time.Hour)
	for name, c := range map[string]struct {
		restored coverage
		unlisted time.Time
	}{
		"nothing was restored":         {unlisted: record.Evidence.MaxNotAfter},
		"another process was restored": {coverage{Instances: []uint64{6}}, record.Evidence.MaxNotAfter},
		"that process was restored":    {restored: coverage{Instances: []uint64{7}}},
	} {
		p := previousProcess{config: &Config{MaxLifetime: time.Hour}, start: noon, restored: c.restored}
		p.inherit(record)
		if got := p.lastUnlisted(time.Time{}); !got.Equal(c.unlisted) {
			t.Errorf("%s: unknown consumers count until %v", name, got)
		}
	}
}

func TestOnlyALateCallOrTheLastCertificateConfirmsAResponse(t *testing.T) {
	var c clientState
	c.responded(Leaf{Serial: "0a", NotAfter: noon.Add(time.Hour)}, noon.UnixMilli())
	soon := noon.Add(time.Minute).UnixMilli()
	if c.isConfirmedBy("", soon) || c.isConfirmedBy("0b", soon) {
		t.Error("a retry confirms the response")
	}
	if !c.isConfirmedBy("0a", soon) || !c.isConfirmedBy("", noon.Add(30*time.Minute).UnixMilli()) {
		t.Error("a renewal does not confirm the response")
	}
}

func TestASkipChangesOnlyACopyOfTheEntry(t *testing.T) {
	const skipped, other = 1, 2
	skips := skipList{wait.Consumer(skipped)}
	e := new(entry)
	if !skips.apply(skipped, e, 0).skipped || skips.apply(other, e, 0).skipped || e.skipped {
		t.Error("the skip applies to the wrong entry")
	}
}
