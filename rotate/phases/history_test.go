package phases

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// A history is a list of steps separated by semicolons. A step may be followed by an expectation: "-> PHASE", then
// optionally "waits GATE, GATE" for the gates that have not passed, and "says TEXT" for text in one of them.
//
// The servers are a, which is never behind, and b. The agents e and f start at a and b; c is a client of b without an
// agent; r only reads roots.
//
//	b reads, b writes    b applies the newest document, or writes its status record; "b follows" does both
//	e syncs b            e gets the roots from b
//	e renews b           e gets a leaf from b
//	e reports b          e reports its state to b
//	b dies, b restarts, b sleeps, b wakes, b declared dead
//	b registers          b finds that it was declared dead, and registers again
//	drive                the leader takes a step, if there is one
//	minute, 2 minutes    time passes; leaves last two minutes
//	no STEP              the step must be impossible
//	refused CMD: TEXT    an admin command fails with TEXT
var histories = []struct{ name, text string }{
	{"a whole root rotation", `
		start root -> prepare waits successor says the new root has not been created yet;
		drive -> distribute waits replicas, consumers says replica b has document version 10;
		b follows -> distribute waits consumers;
		e syncs a; e reports a; f syncs b; f reports b; minute; c renews b; b writes -> distribute waits consumers says consumer 0000000000000005;
		minute; c renews b; e renews a; e reports a; f renews b; f reports b; b writes; drive -> activate waits replicas;
		b follows; drive -> reissue waits consumers, wait says replica b has not reported its consumers yet;
		e renews a; e reports a; f renews b; f reports b; b follows; minute; c renews b; b writes -> reissue waits consumers;
		minute; c renews b; b writes -> reissue; minute; drive -> retire waits replicas, consumers;
		b follows; e renews a; e reports a; f renews b; f reports b; c renews b; minute; c renews b; b writes; drive -> done`},
	{"a gate waits for a replica that is alive and silent (D4)", `
		start root; drive; 9 minutes; drive -> distribute waits replicas, consumers says replica b has document version 10`},
	{"silence is not an acknowledgment (D1)", `
		start root; drive; b reads; 9 minutes; drive -> distribute waits replicas, consumers says replica b has not reported its consumers yet`},
	{"an agent that is off counts until its leaf expires, connected or not (D1)", `
		start root; drive; b follows; minute; c renews b; f syncs a; f reports a; minute; b writes; c renews b; b writes;
		drive -> distribute waits consumers says consumer 0000000000000001 (waiting until 2026-12-01T00:02:00Z at the latest); minute; drive -> activate`},
	{"a consumer may acknowledge at another replica (D2)", `
		start root; drive; b follows; e syncs a; e reports a; minute; f renews b; b writes; 2 minutes; b writes;
		drive -> distribute waits consumers says consumer 0000000000000003; f renews a; f reports a; drive -> activate`},
	{"a dead replica blocks until its announced maximum NotAfter (D2)", `
		start root; drive; b dies; b declared dead -> distribute waits consumers, stragglers says certificates that only it tracked may be valid;
		3 minutes; drive -> distribute waits stragglers; minute; drive -> activate`},
	{"a dead replica's record that covers the phase is complete (D2)", `
		start root; drive; b follows; b dies; b declared dead -> distribute waits consumers; minute; drive -> distribute waits consumers;
		2 minutes; drive -> activate`},
	{"a replica that comes back must acknowledge, too (D4)", `
		start root; drive; b dies; b declared dead; 4 minutes; b restarts -> distribute waits replicas, consumers;
		drive -> distribute; b writes -> distribute waits consumers says has lost track of some consumers; 4 minutes; b writes; drive -> activate waits replicas`},
	{"certificates from before a crash block the gate (D2)", `
		start root; drive; b dies; b restarts; b writes -> distribute waits consumers says they count until 2026-12-01T00:03:00Z;
		4 minutes; b writes; drive -> activate`},
	{"a paused replica that wakes after retire signs nothing (D4)", `
		start root; drive; b follows; 3 minutes; b writes; b sleeps; b declared dead; drive -> activate; drive -> reissue waits stragglers, wait;
		2 minutes; drive -> reissue; 2 minutes; drive -> retire; b wakes; no c renews b; no f renews b`},
	{"an override of stragglers ends every wait for a dead replica", `
		start root; drive; b follows; 3 minutes; b writes; b sleeps; b declared dead; drive -> activate; drive -> reissue waits stragglers, wait;
		override stragglers; drive -> retire`},
	{"an override of stragglers ends no wait for a live replica", `
		start root; drive; b follows; 4 minutes; b writes; drive -> activate; b follows; drive -> reissue waits consumers, wait;
		override stragglers; override consumers; drive -> reissue waits wait`},
	{"resume continues where the pause stopped", `
		start root; pause -> prepare (paused); drive -> prepare (paused); refused pause: already paused by admin; resume -> prepare; refused resume: is not paused;
		drive -> distribute`},
	{"abort removes a successor that has not signed", `
		start root; drive; b follows; e syncs a; abort -> aborted; refused abort: no rotation is in progress; e syncs a; minute; e renews a`},
	{"abort is refused once the successor signs, and names rollback", `
		start root; drive; b follows; 4 minutes; b writes; drive -> activate; refused abort: chancery rotate rollback;
		rollback -> activate (back) waits replicas; b follows; drive -> reissue (back) waits consumers, wait; b follows -> reissue (back);
		3 minutes; drive -> retire (back); b follows; drive -> rolled back`},
	{"rollback replaces what the successor signed", `
		start root; drive; b follows; 4 minutes; b writes; drive -> activate; b follows; e renews a; rollback -> activate (back); b follows;
		drive -> reissue (back); b follows -> reissue (back) waits consumers says consumer 0000000000000001; refused abort: rollback;
		e renews a; e reports a -> reissue (back); 3 minutes; drive -> retire (back)`},
	{"a rollback can be rolled back, except from retire", `
		start root; drive; b follows; 4 minutes; b writes; drive; rollback -> activate (back); rollback -> activate waits replicas;
		b follows; drive -> reissue; b follows; 3 minutes; drive -> retire; refused rollback: start another rotation`},
	{"a compromise cannot be aborted or rolled back (D6)", `
		start root compromised -> prepare; refused abort: has been tainted; drive; refused rollback: has been tainted; b follows; 4 minutes; b writes; drive -> activate;
		refused rollback: must not sign again`},
	{"a compromised issuer also replaces its root (D6)", `
		start issuer compromised -> prepare waits successor says the new root; refused abort: issuer I1 has been tainted`},
	{"an issuer under the same root", `
		start issuer -> prepare waits successor says the new issuer; drive -> distribute waits replicas, consumers; b follows; 3 minutes; b writes; drive -> activate;
		b follows; drive -> reissue; b follows; drive -> done`},
	{"an override applies to one gate in one phase", `
		start root; drive; refused override wait: has no gate; refused override files: has no gate; override consumers -> distribute waits replicas;
		refused override consumers: already; override replicas; drive -> activate waits replicas; refused override consumers: has no gate;
		override replicas; rollback -> activate (back) waits replicas`},
	{"one at a time", `
		start root; refused start issuer: is in progress, in phase prepare; refused start migrate 0: rotation 1 of the root is in progress; refused issue 100: is not a migration`},
	{"a whole migration (D10)", `
		start migrate 0 -> prepare waits successor; refused start root: migration 1 from td to new is in progress, in phase prepare; refused start root: or use ${chancery trust migrate rollback;
		drive -> distribute waits replicas, consumers; b follows; e syncs a; e reports a; f syncs b; f reports b; minute; c renews b; b writes; minute; c renews b; e renews a; e reports a;
		f renews b; f reports b; b writes; drive -> issue waits share says run ${chancery trust migrate issue --share N;
		drive -> issue; refused override share: has no gate; issue e -> issue waits share says identities of the namespace e get new; refused issue e: already issues to identities of the namespace e;
		e renews a; e reports a; refused abort: ${chancery trust migrate rollback; b follows; issue 50 -> issue waits share says 50 % of all identities, and those of the namespace e get new;
		refused issue 49: cannot shrink; refused issue 101: a share of 101; refused issue a/b: the migration's namespace; issue 100 -> issue waits consumers; b follows; drive -> activate waits replicas;
		refused issue f: all identities already get certificates of new; b follows; drive -> reissue waits consumers, wait; f renews b; f reports b; b follows; minute; b writes; c renews b; minute; b writes; c renews b;
		b writes -> reissue; drive -> retire; refused rollback: start another`},
	{"a migration is aborted before the new domain is issued", `
		start migrate 100; drive; b follows; e syncs a; abort -> aborted; e syncs a; minute; e renews a`},
	{"the rollback of a partial migration cannot be reversed", `
		start migrate e; drive; b follows; 4 minutes; b writes; drive -> issue waits share; b follows; e renews a; e reports a; rollback -> activate (back) waits replicas;
		refused rollback: was rolled back while only some; refused issue 100: new is no longer issued; b follows; drive -> reissue (back);
		b follows -> reissue (back) waits consumers says consumer 0000000000000001; e renews a; e reports a; 3 minutes; drive -> retire (back); b follows; drive -> rolled back`},
	{"the rollback of a full migration can be reversed", `
		start migrate 100; drive; b follows; 4 minutes; b writes; drive -> issue waits consumers; b follows; drive -> activate; rollback -> activate (back); rollback -> activate`},
	{"a migration holds while it is paused", `
		start migrate 100; drive; b follows; 4 minutes; b writes; pause; drive -> distribute (paused); resume; drive -> issue`},
}

// readerHistories also have a reader of published roots.
var readerHistories = []struct{ name, text string }{
	{"the wait for readers starts when every replica has the roots (D3)", `
		start root; drive; 2 minutes; r reads b; minute; drive -> distribute waits replicas, consumers, readers says from when every replica has the roots;
		b follows; drive -> distribute waits readers says published roots have until; r reads b; 2 minutes; drive -> distribute waits readers; r reads b; minute; drive -> activate`},
}

func TestHistories(t *testing.T) {
	for _, h := range histories {
		t.Run(h.name, func(t *testing.T) { runHistory(t, h.text, false) })
	}
	for _, h := range readerHistories {
		t.Run(h.name, func(t *testing.T) { runHistory(t, h.text, true) })
	}
}

func runHistory(t *testing.T, text string, reader bool) {
	text = strings.ReplaceAll(text, "${", "`")
	w := &model{start: []string{"root", "issuer", "root compromised", "issuer compromised", "migrate 0", "migrate 100", "migrate e"}, consumer: [numConsumers]bool{true, true, true}, reader: reader,
		faults: 9, kinds: "die sleep", maxCommands: 9, commands: slices.Concat(adminCommands, overrides, []string{"issue e", "issue 50", "issue 100"}), life: 2}
	s := w.first()
	for _, part := range strings.Split(text, ";") {
		part = strings.Join(strings.Fields(part), " ")
		label, want, expects := strings.Cut(part, "-> ")
		var err error
		if s, err = w.runStep(s, strings.TrimSpace(label)); err != nil {
			t.Fatalf("%s: %v", part, err)
		}
		if s.violation != "" {
			t.Fatalf("%s: %s", part, s.violation)
		}
		if expects {
			if err := w.expect(&s, want); err != nil {
				t.Fatalf("%s: %v", part, err)
			}
			for _, g := range Gates(s.doc, td, w.evidence(&s), at(s.now)) {
				if !g.Passed {
					t.Logf("%s, minute %d: %s: %s", s.phase(), s.now, g.Name, strings.Join(g.Waiting, "; "))
				}
			}
		}
	}
}

// runStep runs one step of a history.
func (w *model) runStep(s state, label string) (state, error) {
	if order, why, is := strings.Cut(strings.TrimPrefix(label, "refused "), ": "); is && strings.HasPrefix(label, "refused ") {
		next := s
		err := error(nil)
		if kind, start := strings.CutPrefix(order, "start "); start {
			err = next.begin(kind)
		} else {
			err = w.runCommand(&next, order)
		}
		if err == nil || !strings.Contains(err.Error(), why) {
			return s, fmt.Errorf("the error is %v", err)
		}
		return s, nil
	}
	if not, is := strings.CutPrefix(label, "no "); is {
		if _, err := w.play(s, not); err == nil {
			return s, fmt.Errorf("it can happen")
		}
		return s, nil
	}
	if n, is := strings.CutSuffix(label, " minutes"); is {
		many, err := strconv.Atoi(n)
		for ; many > 0 && err == nil; many-- {
			s, err = w.play(s, "minute")
		}
		return s, err
	}
	if label == "" {
		return s, nil
	}
	if label == "drive" {
		if next, err := w.play(s, label); err == nil {
			return next, nil
		}
		return s, nil // there was nothing to do
	}
	if name, is := strings.CutSuffix(label, " follows"); is {
		next, err := w.play(s, name+" reads")
		if err != nil {
			return s, err
		}
		return w.play(next, name+" writes")
	}
	return w.play(s, label)
}

// expect checks "PHASE waits GATE, GATE says TEXT".
func (w *model) expect(s *state, want string) error {
	want, says, _ := strings.Cut(want, " says ")
	want, waits, hasGates := strings.Cut(want, " waits ")
	if got := s.phase(); got != want {
		return fmt.Errorf("the phase is %s", got)
	}
	var names, reasons []string
	for _, g := range Gates(s.doc, td, w.evidence(s), at(s.now)) {
		if !g.Passed {
			names = append(names, g.Name)
			reasons = append(reasons, g.Waiting...)
		}
	}
	if got := strings.Join(names, ", "); hasGates && got != waits {
		return fmt.Errorf("it waits for %s: %s", got, strings.Join(reasons, "; "))
	}
	if got := strings.Join(reasons, "; "); !strings.Contains(got, says) {
		return fmt.Errorf("it says %s", got)
	}
	return nil
}
