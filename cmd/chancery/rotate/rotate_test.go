package rotate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/forecast"
)

var now = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func at(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }

// waitingFor adds a wait to a gate, in both forms that a server sends.
func waitingFor(g *chanceryv1.Gate, why string) *chanceryv1.Gate {
	g.Waiting = append(g.Waiting, why)
	g.Waits = append(g.Waits, &chanceryv1.RotationWait{Gate: g.Name, Who: g.Name, Why: why, Until: g.Until})
	return g
}

// full returns a status with every field set, and with terminal escape sequences in its free text.
func full() *chanceryv1.RotationStatus {
	return &chanceryv1.RotationStatus{
		TrustDomain: "cluster.local", Version: 17, Time: timestamppb.New(now),
		Rotation: &chanceryv1.Rotation{
			Id: "1a2b3c4d5e6f7081", Kind: "root", Reason: "asked", Actor: "unix:alice", FromRoot: "aa01", FromIssuer: "aa02", ToRoot: "bb01", ToIssuer: "bb02",
			Started: at(-time.Minute), Phase: "distribute", Since: at(-12 * time.Second), PhaseEstimate: durationpb.New(time.Hour), Latest: at(2 * time.Hour),
			Gates: []*chanceryv1.Gate{
				{Name: "replicas", Passed: true, Have: 2, Want: 2},
				waitingFor(&chanceryv1.Gate{Name: "consumers", Have: 2, Want: 5, Until: at(50 * time.Minute)},
					"spiffe://cluster.local/ns/foo/sa/web: \x1b[2Jrejected it"),
				{Name: "readers", Until: at(25 * time.Minute)},
				{Name: "stragglers", Passed: true, Overridden: true},
			},
			Overrides: []*chanceryv1.RotationOverride{{Gate: "stragglers", Phase: "distribute", Because: "gone\x1b[1m", Actor: "unix:bob", Time: at(-time.Second)}},
			Trouble:   "the store\nis away",
		},
		Past: []*chanceryv1.Rotation{{Id: "0000000000000002", Kind: "issuer", Reason: "policy", Started: at(-2 * time.Hour), Ended: at(-time.Hour), Outcome: "done"}},
	}
}

// TestStatusPrintsEveryField also checks that escape sequences are neutralized.
func TestStatusPrintsEveryField(t *testing.T) {
	var out bytes.Buffer
	if err := printStatus(&out, "text", statusOf(full())); err != nil {
		t.Fatal(err)
	}
	want := `Rotation 1a2b3c4d5e6f7081 of the root, started by unix:alice, 1 min ago
from root aa01 and issuer aa02
to   root bb01 and issuer bb02
  done  prepare
  now   distribute, for 12 s
          consumers   [########------------] 2 of 5  waiting (counting agents and direct clients)
            - spiffe://cluster.local/ns/foo/sa/web: ` + "\uFFFD" + `[2Jrejected it
              ends in about 50 min at most
          readers                             waiting
          stragglers                          OVERRIDDEN
  later activate
  later reissue
  later retire
ERROR: the store; is away
overridden: gate stragglers of distribute, by unix:bob at 2026-11-30T11:59:59Z: gone` + "\uFFFD" + `[1m
elapsed 1 min; it finishes in 2 h at the latest, at 2026-11-30T14:00:00Z, unless it is paused
Rotation 0000000000000002 of the issuer, started by policy: done at 2026-11-30T11:00:00Z, after 1 h.
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	out.Reset()
	if err := printStatus(&out, "json", statusOf(full())); err != nil {
		t.Fatal(err)
	}
	var got statusJSON
	if err := json.Unmarshal(out.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	x := got.Rotation
	if got.Version != 17 || x.Latest.Sub(now) != 2*time.Hour || *x.PhaseEstimate != 3600 || x.Gates[1].Want != 5 || !x.Gates[3].Overridden || x.Overrides[0].Actor != "unix:bob" || x.Failure == "" ||
		got.Past[0].Outcome != "done" || x.ToIssuer != "bb02" || len(x.Gates[1].Waiting) != 1 || x.Gates[0].Waiting == nil {
		t.Errorf("%s", out.String())
	}
}

// TestStatusVariants covers a pause, a rollback, an unknown finish time, and no rotation.
func TestStatusVariants(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*chanceryv1.RotationStatus)
		want   []string
		not    string
	}{
		"paused": {func(r *chanceryv1.RotationStatus) {
			r.Rotation.Paused = at(-time.Hour)
			r.Rotation.PausedBy = "unix:eve\x1b"
		},
			[]string{"PAUSED by unix:eve\uFFFD, 1 h ago: no gate passes until `chancery rotate resume`", "it cannot finish while it is paused"}, "at the latest"},
		"rolled back": {func(r *chanceryv1.RotationStatus) {
			r.Rotation.Back = true
			r.Rotation.Phase = "reissue"
		},
			[]string{"ROLLED BACK", "  done  activate\n  now   reissue", "  later retire"}, "prepare"},
		"unknown end":      {func(r *chanceryv1.RotationStatus) { r.Rotation.Latest = nil }, []string{"the finish time is unknown"}, "at the latest"},
		"compromised":      {func(r *chanceryv1.RotationStatus) { r.Rotation.Reason = "compromised" }, []string{"of the root, COMPROMISED, started by unix:alice"}, "policy, 1"},
		"files":            {func(r *chanceryv1.RotationStatus) { r.Rotation.Reason = "files" }, []string{"started by a change of plugged-in files"}, "unix:alice"},
		"issuer":           {func(r *chanceryv1.RotationStatus) { r.Rotation.Kind = "issuer" }, []string{"  later reissue\n"}, "retire"},
		"none in progress": {func(r *chanceryv1.RotationStatus) { r.Rotation = nil }, []string{"No rotation is in progress.\nRotation 0000000000000002"}, "from root"},
		"never any": {func(r *chanceryv1.RotationStatus) {
			r.Rotation = nil
			r.Past = nil
		}, []string{"No rotation is in progress.\n"}, "Rotation"},
		"overrides": {func(r *chanceryv1.RotationStatus) {
			r.Past[0].Outcome = "rolled back"
			r.Past[0].Overrides = append(r.Rotation.Overrides, r.Rotation.Overrides...)
		}, []string{"rolled back at 2026-11-30T11:00:00Z, after 1 h. 2 gates were overridden."}, "policy: done"},
	} {
		r := full()
		c.change(r)
		var out bytes.Buffer
		if err := printStatus(&out, "text", statusOf(r)); err != nil {
			t.Fatal(err)
		}
		for _, want := range c.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s: it does not say %q:\n%s", name, want, out.String())
			}
		}
		if strings.Contains(out.String(), c.not) {
			t.Errorf("%s: it says %q:\n%s", name, c.not, out.String())
		}
	}
}

// migrating returns a migration in phase issue.
func migrating() *chanceryv1.RotationStatus {
	r := full()
	x := r.Rotation
	x.FromDomain = "old.example"
	x.ToDomain = "new.example"
	x.Share = 50
	x.Namespaces = []string{"web", "shop"}
	x.Phase = "issue"
	x.Gates = []*chanceryv1.Gate{waitingFor(&chanceryv1.Gate{Name: "share", Have: 50, Want: 100}, "50 of them")}
	x.Overrides = nil
	x.Trouble = ""
	x.Latest = nil
	x.PhaseEstimate = nil
	r.Former = []*chanceryv1.FormerUse{
		{Kind: "presents", Who: "web-1\x1b", Detail: "has a certificate of it", Count: 7}, {Kind: "presents", Who: "web-2", Detail: "likewise", Count: 7},
		{Kind: "allows", Who: "deny-billing", Detail: "old.example/billing"},
		{Kind: "federates", Who: "other.example", Detail: "tell them"},
	}
	return r
}

// TestMigrationStatus checks a migration's domains, phases, commands and remaining uses of the old domain.
func TestMigrationStatus(t *testing.T) {
	render := func(r *chanceryv1.RotationStatus) string {
		var out bytes.Buffer
		if err := printStatus(&out, "text", statusOf(r)); err != nil {
			t.Fatal(err)
		}
		text, _, _ := strings.Cut(out.String(), "Rotation 0000000000000002")
		return text
	}
	want := `Migration 1a2b3c4d5e6f7081 from old.example to new.example, started by unix:alice, 1 min ago
from root aa01 and issuer aa02
to   root bb01 and issuer bb02
new domain: issued to namespaces web, shop, and to 50 % of the other identities, from their next renewal
  done  prepare (accept both domains)
  done  distribute (accept both domains)
  now   issue, for 12 s
          share       [##########----------] 50 of 100  waiting
            - 50 of them
              its end cannot be predicted
  later activate (new.example only)
  later reissue (new.example only)
  later retire
still presents old.example (7 in total):
    - web-1` + "\uFFFD" + `: has a certificate of it
    - web-2: likewise
policies that still name old.example:
    - deny-billing: old.example/billing
still federates old.example:
    - other.example: tell them
elapsed 1 min; the finish time is unknown
`
	if got := render(migrating()); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	for want, change := range map[string]func(x *chanceryv1.Rotation){
		"issued to 50 % of all identities, from":            func(x *chanceryv1.Rotation) { x.Namespaces = nil },
		"issued to namespaces web, shop, from":              func(x *chanceryv1.Rotation) { x.Share = 0 },
		"issued to all identities\n":                        func(x *chanceryv1.Rotation) { x.Phase = "reissue" },
		"not issued until":                                  func(x *chanceryv1.Rotation) { x.Phase = "distribute" },
		"gate passes until `chancery trust migrate resume`": func(x *chanceryv1.Rotation) { x.Paused = at(0) },
		"from new.example to old.example, started by":       func(x *chanceryv1.Rotation) { x.Back = true },
		"ROLLED BACK: the new root is being removed\n": func(x *chanceryv1.Rotation) {
			x.Back = true
			x.Phase = "activate"
		},
	} {
		r := migrating()
		change(r.Rotation)
		if got := render(r); !strings.Contains(got, want) {
			t.Errorf("it does not say %q:\n%s", want, got)
		}
	}
	var out bytes.Buffer
	r := migrating()
	r.Past = []*chanceryv1.Rotation{r.Rotation}
	r.Rotation = nil
	r.Past[0].Outcome = "done"
	r.Past[0].Ended = at(0)
	w := watcher{name: "trust migrate", out: &out, id: r.Past[0].Id}
	if finished, err := w.show(statusOf(r)); !finished || err != nil || !strings.Contains(out.String(), "set trustDomain to new.example in each config that has") {
		t.Errorf("%t, %v: %s", finished, err, out.String())
	}
	q := &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: "new.example", Share: new(uint32(0)), Namespaces: []string{"a", "b"}}
	if got := startLine(q); got != "chancery trust migrate start --to new.example --share 0 --namespace a --namespace b" {
		t.Error(got)
	}
}

// Migration commands change only migrations, while rotation commands change both.
func TestCommandsForMigrations(t *testing.T) {
	for _, c := range []struct {
		name string
		of   *chanceryv1.RotationStatus
		want string
	}{
		{"rotate", full(), ""}, {"rotate", migrating(), ""}, {"trust migrate", migrating(), ""}, {"trust migrate", &chanceryv1.RotationStatus{}, ""},
		{"trust migrate", full(), "no migration is in progress, but rotation 1a2b3c4d5e6f7081 of the root is, in phase distribute; see `chancery rotate status`"},
	} {
		if err := NewCaller(c.name, "").checkKind(c.of.GetRotation()); (err == nil) != (c.want == "") || (err != nil && err.Error() != c.want) {
			t.Errorf("%s: %v; want %q", c.name, err, c.want)
		}
	}
}

func TestPlanOutput(t *testing.T) {
	q := &chanceryv1.StartRotationRequest{Kind: "root", Reason: "compromised"}
	r := &chanceryv1.PlanRotationResponse{
		FromRoot: "aa01", FromIssuer: "aa02", Notes: []string{"readers\x1b cannot acknowledge"},
		Phases: []*chanceryv1.PlannedPhase{
			{Phase: "prepare", Does: "makes a root"},
			{Phase: "distribute", Does: "hands it out", WaitsFor: []string{"replicas: all", "consumers: all"}, Least: durationpb.New(time.Second), Most: durationpb.New(time.Hour)},
			{Phase: "activate", Does: "signs with it", Most: durationpb.New(time.Minute)},
		},
	}
	var out bytes.Buffer
	plan := planOf(q, r, forecast.Consumers{})
	if err := planLines(q, &plan, nil, " -c server.yaml", true).print(&out); err != nil {
		t.Fatal(err)
	}
	want := `Verdict: it can start, but not every replica has reported all of its consumers.
Time:    unknown, because not every replica has said what it would wait for.
         That assumes that no consumer fails, goes offline or exits with its key.
At risk: unknown.
A rotation of the root would replace root aa01 and issuer aa02. Nothing has been changed.
1. prepare     makes a root
   takes:      a moment
2. distribute  hands it out
   takes:      at most 1 h
   waits for:  replicas: all
   waits for:  consumers: all
3. activate    signs with it
   takes:      at most 1 min
Note: readers` + "\uFFFD" + ` cannot acknowledge
Start it with ` + "`chancery rotate start --root --reason compromised -c server.yaml`" + `.
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
	out.Reset()
	if err := json.NewEncoder(&out).Encode(plan); err != nil {
		t.Fatal(err)
	}
	var p planJSON
	if err := json.Unmarshal(out.Bytes(), &p); err != nil || p.Most != 3660 || p.Least != 1 || len(p.Phases) != 3 || p.Phases[1].WaitsFor[1] != "consumers: all" || p.Notes[0] == "" {
		t.Errorf("%v: %s", err, out.String())
	}
}

// statuses returns successive responses: in progress, a gate's progress, a change of only the time, and the outcome.
func statuses(outcome string) []statusJSON {
	first := full()
	second := full()
	third := full()
	last := full()
	second.Rotation.Gates[1].Have = 3
	third.Rotation.Gates[1].Have = 3
	third.Time = at(time.Second)
	third.Rotation.Latest = at(3 * time.Hour)
	finished := last.Rotation
	finished.Ended = at(time.Minute)
	finished.Outcome = outcome
	finished.Gates = nil
	last.Rotation = nil
	last.Past = append([]*chanceryv1.Rotation{finished}, last.Past...)
	var all []statusJSON
	for _, r := range []*chanceryv1.RotationStatus{first, second, third, last} {
		all = append(all, statusOf(r))
	}
	return all
}

// TestWatchExitCode checks that a watch prints a line per change, and exits with 2 if the rotation was undone.
func TestWatchExitCode(t *testing.T) {
	for outcome, code := range map[string]int{"done": 0, "aborted": 2, "rolled back": 2} {
		for _, format := range []string{"text", "json"} {
			var out bytes.Buffer
			w := &watcher{format: format, out: &out}
			for i, s := range statuses(outcome) {
				finished, err := w.show(s)
				if finished != (i == 3) {
					t.Fatalf("status %d: finished %t, %v", i, finished, err)
				}
				e, failed := errors.AsType[*cli.ExitError](err)
				if failed != (finished && code != 0) || (failed && e.Code != code) || (!failed && err != nil) {
					t.Errorf("%s: %v", outcome, err)
				}
			}
			all := strings.Split(strings.TrimSpace(out.String()), "\n")
			if len(all) != 3 {
				t.Fatalf("%s: %d lines, want the first, the change and the end:\n%s", format, len(all), out.String())
			}
			for _, line := range all {
				if format == "json" && !json.Valid([]byte(line)) {
					t.Errorf("no object: %s", line)
				}
			}
			const line = "2026-11-30T12:00:00Z  rotation 1a2b3c4d5e6f7081 of the root, phase distribute: " +
				"stragglers OVERRIDDEN; " +
				"waiting for consumers (%d of 5), readers; ERROR: the store; is away"
			const once = "; longest wait: spiffe://cluster.local/ns/foo/sa/web: \uFFFD[2Jrejected it (ends in about 50 min at most)"
			if format == "text" && (all[0] != fmt.Sprintf(line, 2)+once || all[1] != fmt.Sprintf(line, 3) ||
				!strings.Contains(all[2], outcome+" at ")) {
				t.Errorf("%s", out.String())
			}
		}
	}
}

// Without a rotation in progress, a watch returns the last one's outcome. It never switches to the next rotation.
func TestWatchOfFinishedRotation(t *testing.T) {
	all := statuses("aborted")
	w := &watcher{format: "text", out: t.Output()}
	if finished, err := w.show(all[3]); !finished || err == nil || !strings.Contains(err.Error(), "rotation 1a2b3c4d5e6f7081 was aborted") {
		t.Errorf("%t, %v", finished, err)
	}
	migrated := all[3].Past[0]
	migrated.FromDomain = "old.example"
	migrated.ToDomain = "new.example"
	w = &watcher{format: "text", out: t.Output()}
	if finished, err := w.show(statusJSON{Past: []rotationJSON{migrated}}); !finished || err == nil || !strings.Contains(err.Error(), "migration 1a2b3c4d5e6f7081 was aborted") {
		t.Errorf("%t, %v", finished, err)
	}
	w = &watcher{format: "text", out: t.Output()}
	if finished, err := w.show(statusJSON{}); !finished || err != nil {
		t.Errorf("%t, %v", finished, err)
	}
	next := all[0]
	other := *next.Rotation
	other.ID = "ffffffffffffffff"
	next.Rotation = &other
	next.Past = all[3].Past
	w = &watcher{format: "text", out: t.Output(), id: "1a2b3c4d5e6f7081"}
	if finished, err := w.show(next); !finished || err == nil || !strings.Contains(err.Error(), "was aborted") {
		t.Errorf("the next one is in progress: %t, %v", finished, err)
	}
	next.Past = nil
	if finished, err := w.show(next); !finished || err == nil || !strings.Contains(err.Error(), "too long ago") {
		t.Errorf("forgotten: %t, %v", finished, err)
	}
}

// TestScreenRedrawsInPlace checks that each table replaces the previous one, whatever their lengths.
func TestScreenRedrawsInPlace(t *testing.T) {
	var out bytes.Buffer
	s := &screen{out: &out, size: func() (int, int) { return 20, 6 }}
	draw := func(l ...string) string {
		out.Reset()
		if err := s.draw(l); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	if got := draw("a", strings.Repeat("é", 21)); got != "\ra\x1b[K\n\r"+strings.Repeat("é", 20)+"\x1b[K\n\ré\x1b[K\n\x1b[J" {
		t.Errorf("%q", got)
	}
	if got := draw("b"); got != "\x1b[3A\rb\x1b[K\n\x1b[J" {
		t.Errorf("%q", got)
	}
	if got := draw("1", "2", "3", "4", "5", strings.Repeat("6", 21), "7"); !strings.HasPrefix(got, "\x1b[1A\r1\x1b[K\n") || !strings.Contains(got, "... and 3 more line…") || s.rows != 5 {
		t.Errorf("%q, %d rows", got, s.rows)
	}
	w := &watcher{format: "text", screen: s}
	s.drawn = lines{"table"}
	for range 3 {
		if err := w.showRetry(errors.New("gone")); err != nil || !slices.Equal(s.drawn, lines{"table"}) || s.rows != 3 {
			t.Errorf("%v: %q, %d rows", err, s.drawn, s.rows)
		}
	}
}
