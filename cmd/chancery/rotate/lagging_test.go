package rotate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/rotate/forecast"
)

// listed returns a status whose "consumers" gate waits for sample, combined with the replicas' lists of lagging
// consumers.
func listed(sample []*chanceryv1.RotationWait, answers []*adminv1.ListLaggingResponse, behind uint64) statusJSON {
	r := full()
	for _, w := range sample {
		w.Gate = "consumers"
	}
	r.Rotation.Gates[1].Waits = sample
	s := statusWith(r, listing{Consumers: forecast.Join(answers)})
	s.Lagging = s.listed.json(behind)
	return s
}

// lagging is a status whose gate counts three agents. Two replicas list two of them.
func lagging() *statusJSON {
	const node, machine = "agent of node east/n2 at 192.0.2.2:1", "machine vm1 (spiffe://a/web) at 192.0.2.3:1"
	pod := func(name, why string) *adminv1.Laggard {
		return &adminv1.Laggard{
			Consumer: 1, Name: node, Node: "east/n2", Pod: name, Process: "pod " + name + ", pid 7", Why: why,
			Connected: true,
		}
	}
	s := listed([]*chanceryv1.RotationWait{
		{Why: "replica c has not reported its consumers yet"}, {Consumer: 1, Who: node, Why: "summary"},
		{Consumer: 3, Who: "client 3", Why: "silent"},
	}, []*adminv1.ListLaggingResponse{
		{Laggards: []*adminv1.Laggard{
			{Consumer: 1, Name: node, Why: "moved to another replica", Until: at(time.Hour)},
			{Consumer: 2, Name: machine, Machine: "vm1", Why: "disconnected"},
		}},
		nil, // did not answer
		{Laggards: []*adminv1.Laggard{pod("demo/web", "rejected \x1b[2J"), pod("demo/dead", "not connected")}},
	}, 3)
	s.Lagging.Errors = []string{"c: timeout"}
	return &s
}

func TestOverrideDryRunNamesWhoBreaks(t *testing.T) {
	got, err := overrideImpact(lagging(), "", "consumers")
	want := `If gate "consumers" of phase distribute is overridden, lagging consumers reject certificates of the new root or issuer. It waits for:
  - replica c has not reported its consumers yet
  - client 3: silent
  - node east/n2, pod demo/dead, pid 7: not connected
  - node east/n2, pod demo/web, pid 7: rejected ` + "\uFFFD" + `[2J
  - machine vm1 (spiffe://a/web) at 192.0.2.3:1: disconnected
  - INCOMPLETE: 1 of these may be known only from a replica's last report: c: timeout
Nothing has been changed.`
	if err != nil || strings.Join(got, "\n") != want {
		t.Errorf("got %v\n%s", err, strings.Join(got, "\n"))
	}
	if all, _ := overrideImpact(lagging(), "", ""); !strings.Contains(strings.Join(all, "\n"), `If gate "readers"`) {
		t.Errorf("without a gate: %q", all)
	}
	for _, c := range [][3]string{{"", "typo", "it has replicas, consumers"}, {"ff", "consumers", "is not in progress"}} {
		if _, err := overrideImpact(lagging(), c[0], c[1]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}

// TestStaleReplicaDoesNotHideTheReason checks that the gate's reason for waiting is still shown when the only replica
// that answered has no report from the agent.
func TestStaleReplicaDoesNotHideTheReason(t *testing.T) {
	sample := []*chanceryv1.RotationWait{{Consumer: 1, Who: "agent a at 192.0.2.1:1", Why: "rejected ROOTCA"}}
	s := listed(sample, []*adminv1.ListLaggingResponse{{
		Replica: "a", LiveReplicas: []string{"a", "b"},
		Laggards: []*adminv1.Laggard{{Consumer: 1, Name: "agent a", Why: "has not reported to this server"}},
	}}, 1)
	got := strings.Join(waitsFor(&s, &s.Rotation.Gates[1]), "\n")
	if !strings.Contains(got, "rejected ROOTCA") || !strings.Contains(got, "INCOMPLETE") {
		t.Error(got)
	}
}

func TestStatusSaysHowLongAStolenRootIsTrusted(t *testing.T) {
	for want, change := range map[string]func(*rotationJSON){
		"for up to 59 min more":          func(x *rotationJSON) { x.TrustedUntil = new(now.Add(59 * time.Minute)) },
		"`chancery rotate deadline 1m`":  func(*rotationJSON) {},
		"cuts off federated peers":       func(*rotationJSON) {},
		"lagging consumers in 2 min":     func(x *rotationJSON) { x.Deadline = new(now.Add(2 * time.Minute)) },
		"The deadline passed":            func(x *rotationJSON) { x.Deadline = &now },
		"as long as the rotation is pau": func(x *rotationJSON) { x.Paused = &now },
		"has left the bundle":            func(x *rotationJSON) { x.Phase = "retire" },
		"No deadline skips the wait": func(x *rotationJSON) {
			x.ToRoot = "new"
			x.ToIssuer = ""
		},
	} {
		s := statusOf(full())
		s.Rotation.Reason = "compromised"
		change(s.Rotation)
		if got := strings.Join(table(&s), "\n"); !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, got)
		}
	}
}

func TestProgressKeepsThePhasesOnASmallTerminal(t *testing.T) {
	r := full()
	for i := range 20 {
		waitingFor(r.Rotation.Gates[1], fmt.Sprint(strings.Repeat("long name ", 12), i))
	}
	s := statusOf(r)
	got := progress(&s, &screen{size: func() (int, int) { return 80, 24 }}).wrap(80)
	if text := strings.Join(got, "\n"); len(got) >= 24 || !strings.Contains(text, "later retire") ||
		!strings.Contains(text, "- long name") ||
		!strings.Contains(text, "[########------------]") ||
		!strings.Contains(text, " more; `-o json` lists all") {
		t.Errorf("%d rows:\n%s", len(got), text)
	}
	if n := len(s.Rotation.Gates[1].Waiting); n != 21 {
		t.Errorf("the status now has %d lines", n)
	}
}

func TestStatusNamesSomeLaggingConsumersAndCountsTheRest(t *testing.T) {
	var all []*adminv1.Laggard
	for i := range 1000 {
		all = append(all, &adminv1.Laggard{
			Consumer: uint64(i + 1), Name: fmt.Sprintf("vm%03d", i), Why: "is off", Ends: wait.ByExpiry, Until: at(time.Hour),
		})
	}
	all[999].Ends = ""
	all[999].Why = "needs action"
	s := listed(nil, []*adminv1.ListLaggingResponse{{Laggards: all}}, 1000)
	got := strings.Join(table(&s), "\n")
	if strings.Count(got, "- vm") != maxWaits || !strings.Contains(got, "vm999: needs action") ||
		!strings.Contains(got, "... and 980 more; `-o json` lists all") {
		t.Error(got)
	}
	if len(s.Lagging.Consumers) != 1000 || len(s.Rotation.waitsIn("distribute", "consumers")) != 1000 {
		t.Error("the JSON does not list all")
	}
}

func TestAWatchInAFileDescribesEachLongestWaitOnce(t *testing.T) {
	var out strings.Builder
	w := &watcher{format: "text", out: &out}
	for i, who := range []string{"vm1", "vm1", "vm1", "vm2", "vm2"} {
		s := listed(nil, []*adminv1.ListLaggingResponse{{Laggards: []*adminv1.Laggard{
			{Consumer: 1, Name: who, Why: "is off", Ends: wait.ByExpiry, Until: at(time.Hour)},
		}}}, 1)
		s.Time = s.Time.Add(time.Duration(i) * time.Minute)
		if _, err := w.show(s); err != nil {
			t.Fatal(err)
		}
	}
	if got := out.String(); strings.Count(got, "vm1: is off") != 1 || strings.Count(got, "vm2: is off") != 1 {
		t.Error(got)
	}
}
