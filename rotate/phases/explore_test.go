package phases

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file explores all reachable states of a model, breadth first.

// key encodes the parts of a state that affect its future. Times are relative to now, and versions to the phase's, so
// that equivalent states have equal keys.
type key struct {
	b    []byte
	now  int16
	base uint64
}

func (k *key) byte(b ...byte) { k.b = append(k.b, b...) }

func (k *key) bool(all ...bool) {
	var b byte
	for i, x := range all {
		if x {
			b |= 1 << i
		}
	}
	k.b = append(k.b, b)
}

// minute encodes a time relative to now. Times more than back minutes ago are all equal.
func (k *key) minute(t, back int16) { k.b = append(k.b, byte(max(t-k.now, -back-1))) }

func (k *key) time(t time.Time, back int16) {
	if t.IsZero() {
		k.b = append(k.b, 127)
		return
	}
	k.minute(int16(t.Sub(epoch)/time.Minute), back)
}

func (k *key) goal(g document.Goal) {
	k.byte(byte(g.Generation), byte(len(g.Leave)))
	for _, id := range g.Leave {
		k.byte(id[1])
	}
}

func (w *model) key(s *state, buf []byte) []byte {
	k := key{b: buf[:0], now: s.now, base: version(s.doc)}
	k.document(s.doc, true, true)
	if overridden(s.dom()) {
		k.byte(1)
	}
	for i := range s.srv {
		v := &s.srv[i]
		k.bool(v.up, v.paused, v.doc == s.doc, s.published[i] == s.records[i], s.dead(i), v.doc.Version >= k.base, v.saved)
		k.bool(s.keys[i].replaced, s.keys[i].forgot, w.prompt && s.records[i].Acknowledged == v.doc.Version)
		k.minute(v.lost, 0)
		if s.dead(i) {
			k.time(*s.doc.Logs[i].DeclaredDead, 3)
		}
		if v.doc != s.doc {
			k.document(v.doc, false, i == 1 && w.mayBeDeclaredDead(s))
		}
		for x := range v.entries {
			for l := range v.entries[x] {
				e := &v.entries[x][l]
				if k.bool(e.known); !e.known {
					continue
				}
				k.bool(e.seen != 0 && e.seen == version(v.doc), e.confirmed != 0 && e.confirmed == version(v.doc), e.version >= k.base, w.rules.settles && e.confirmed != 0)
				k.byte(byte(e.gen), byte(e.lastGen), byte(len(e.program)))
				k.minute(e.held[0], 0)
				k.minute(e.held[1], 0)
				k.minute(e.until, 0)
			}
		}
		ahead := (i == 1 && w.mayBeDeclaredDead(s)) || w.sharesKey()
		k.record(s.records[i], ahead)
		if s.published[i] != s.records[i] {
			k.record(s.published[i], ahead)
		}
	}
	for x := range s.con {
		if c := &s.con[x]; w.consumer[x] {
			k.bool(c.unfit, c.deleted, c.terminated)
			k.byte(c.trust, byte(c.gen), byte(c.leaf), byte(c.key), c.incarnation, byte(c.known))
			k.minute(c.until, 0)
			k.minute(c.unknown, 0)
			k.minute(c.loaded[0]-1, 0)
			k.minute(c.loaded[1]-1, 0)
		}
	}
	k.byte(s.reads, byte(s.age), byte(s.faults), byte(s.commandsLeft), byte(s.outage))
	k.bool(s.unlucky, s.issuerStolen, s.rootStolen)
	from := s.dom().Succession().Predecessor()
	to := s.dom().Succession().Successor()
	if w.source == "files" && from != nil && !from.HasKey() &&
		!s.dom().Rotation.HasSigned() {
		k.time(to.Created, int16(lostKeyWait/time.Minute)-1)
	}
	return k.b
}

func (k *key) document(d *document.Document, stored, times bool) {
	s := domain(d)
	k.byte(byte(s.Generation), byte(len(s.Past)), accepts(d), byte(len(s.Domain)))
	for i := range s.Authorities {
		a := &s.Authorities[i]
		k.byte(a.ID[0], a.ID[1], a.State[0])
		k.bool(a.Tainted != nil, a.HasKey(), a.Chain != "")
	}
	r := s.Rotation
	if k.bool(s.Undo != nil); r == nil {
		return
	}
	k.byte(r.Phase[0], r.Phase[2], byte(r.Generation))
	if m, has := r.Portion(); has {
		k.byte(byte(m.Share))
		for _, ns := range m.Namespaces {
			k.byte(ns[0])
		}
	}
	k.bool(r.Version >= k.base, r.Back, r.Held)
	if times {
		k.time(r.NotBefore, 0)
	}
	if stored {
		k.time(r.Spread, floor)
		k.bool(r.Paused != nil, r.Spread.IsZero(), r.PausedFor() != "")
		for _, o := range r.Overrides {
			if o.Phase == r.Phase && !o.Time.Before(r.Since) {
				k.byte(o.Gate[0], o.Gate[2])
			}
		}
	}
}

func (k *key) record(n *statusrecord.Record, ahead bool) {
	if n == nil {
		k.byte(255)
		return
	}
	k.bool(n.Acknowledged >= k.base)
	k.goal(n.Evidence.Goal)
	k.byte(byte(len(n.Evidence.Verifiers)), byte(len(n.Evidence.Files)))
	k.bool(at(k.now).Sub(n.Seen) <= maxCensusAge)
	if ahead {
		k.time(n.Evidence.MaxNotAfter, 1)
	}
	if k.bool(n.Evidence.Lost.IsZero()); !n.Evidence.Lost.IsZero() {
		k.time(n.Evidence.Lost, 0)
	}
	for _, b := range n.Evidence.Behind {
		k.byte(byte(b.Consumer))
		k.time(b.Until, 0)
	}
	k.byte(0)
	for _, c := range n.Evidence.Settled {
		k.byte(byte(c))
	}
	k.byte(0)
}

// outcome is the result of an exploration.
type outcome struct {
	states     int
	exhaustive bool   // every reachable state was visited
	violation  string // the violation with the shortest history, if any
	path       string // that history
}

type node struct {
	parent int32
	label  string
	state  *state // nil once expanded
	ended  bool
}

// explore visits states until none is left, one violates an invariant, or limit is reached. With progress, it also
// checks that the rotation can finish from each state once faults stop.
func (w *model) explore(limit int, progress bool) outcome {
	first := w.first()
	nodes := []node{{parent: -1, state: &first}}
	seen := map[string]int32{string(w.key(&first, nil)): 0}
	finishing := map[string]bool{}
	var faultFree []edge
	var buf []byte
	for i := 0; i < len(nodes); i++ {
		from := nodes[i].state
		nodes[i].state = nil
		for _, st := range w.steps(from, "") {
			to := st.to
			if to.violation != "" {
				nodes = append(nodes, node{int32(i), st.label, nil, false})
				return outcome{len(seen), false, to.violation, w.history(nodes, len(nodes)-1)}
			}
			buf = w.key(&to, buf)
			is, known := seen[string(buf)]
			if !known {
				is = int32(len(nodes))
			}
			if progress && !w.fault(st.label) {
				faultFree = append(faultFree, edge{int32(i), is})
			}
			if known {
				continue
			}
			if len(seen) >= limit {
				return outcome{len(seen), false, "", ""}
			}
			seen[string(buf)] = is
			nodes = append(nodes, node{int32(i), st.label, &to, to.ended()})
			if progress && is%64 == 0 {
				if why := w.checkProgress(to, finishing); why != "" {
					return outcome{len(seen), false, why, w.history(nodes, len(nodes)-1)}
				}
			}
		}
	}
	if at := stuck(nodes, faultFree); progress && at >= 0 {
		return outcome{len(seen), true, "no progress: it never ends", w.history(nodes, at)}
	}
	return outcome{len(seen), true, "", ""}
}

type edge struct{ from, to int32 }

// fault reports whether a step is a fault or an optional admin command. A rotation must be able to finish without
// those; it may need only "resume" and "issue 100".
func (w *model) fault(label string) bool {
	for _, f := range []string{"dies", "sleeps", "loses its table", "stops", "is deleted", "terminates", "loses the key"} {
		if strings.HasSuffix(label, f) {
			return true
		}
	}
	return label != "resume" && label != "issue 100" && slices.Contains(w.commands, label)
}

func (s *state) ended() bool { return s.dom().Rotation == nil && len(s.dom().Past) > 0 }

// stuck returns a state from which the rotation cannot finish without faults, or -1.
func stuck(nodes []node, edges []edge) int {
	into := make([][]int32, len(nodes))
	for _, e := range edges {
		into[e.to] = append(into[e.to], e.from)
	}
	reached := make([]bool, len(nodes))
	var todo []int32
	for i := range nodes {
		if nodes[i].ended {
			reached[i] = true
			todo = append(todo, int32(i))
		}
	}
	for len(todo) > 0 {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		for _, from := range into[at] {
			if !reached[from] {
				reached[from] = true
				todo = append(todo, from)
			}
		}
	}
	return slices.Index(reached, false)
}

// history returns the steps that lead to a state, in the notation of history_test.go.
func (w *model) history(nodes []node, at int) string {
	var labels []string
	for ; nodes[at].parent >= 0; at = int(nodes[at].parent) {
		labels = append([]string{nodes[at].label}, labels...)
	}
	return w.narrate(labels)
}

// narrate replays steps, and returns them annotated with each change of phase.
func (w *model) narrate(labels []string) string {
	s := w.first()
	var b strings.Builder
	last := ""
	for i, l := range labels {
		if i > 0 {
			b.WriteString("; ")
		}
		b.WriteString(l)
		next, err := w.play(s, l)
		if err != nil {
			return b.String() + ": " + err.Error()
		}
		s = next
		if p := s.phase(); p != last {
			b.WriteString(" -> " + p)
			last = p
		}
	}
	return b.String()
}

// play takes the step with the given label.
func (w *model) play(s state, label string) (state, error) {
	for _, st := range w.steps(&s, label) {
		return st.to, nil
	}
	var names []string
	for _, st := range w.steps(&s, "") {
		names = append(names, st.label)
	}
	return s, fmt.Errorf("%q cannot happen now; what can is %s", label, strings.Join(names, "; "))
}

// phase returns the rotation's phase, or its outcome.
func (s *state) phase() string {
	d := s.dom()
	switch {
	case d.Rotation != nil && d.Rotation.Paused != nil:
		return string(d.Rotation.Phase) + " (paused)"
	case d.Rotation != nil && d.Rotation.Back:
		return string(d.Rotation.Phase) + " (back)"
	case d.Rotation != nil:
		return string(d.Rotation.Phase)
	case len(d.Past) > 0:
		return d.Past[0].Outcome
	}
	return "none"
}

// maxMinutes is how soon a rotation must finish once faults stop.
const maxMinutes = 30

// checkProgress runs healthy minutes without overrides, and describes the problem if the rotation does not finish. good
// caches the states from which it is known to finish.
func (w *model) checkProgress(s state, good map[string]bool) string {
	s.faults = 0
	s.commandsLeft = 0
	var visited []string
	for range maxMinutes {
		if s.dom().Rotation == nil && (len(s.dom().Past) > 0 || len(w.start) == 0) {
			break
		}
		k := string(w.key(&s, nil))
		if good[k] {
			break
		}
		visited = append(visited, k)
		if s = w.healthyMinute(s); s.violation != "" {
			return s.violation + " (once faults stop)"
		}
	}
	if r := s.dom().Rotation; r != nil && len(visited) >= maxMinutes {
		var reasons []string
		for _, g := range Gates(s.doc, td, w.evidence(&s), at(s.now)) {
			if !g.Passed {
				reasons = append(reasons, g.Name+": "+strings.Join(g.Waiting, ", "))
			}
		}
		return fmt.Sprintf("no progress: after %d minutes without faults it is in phase %s, and waits: %s", maxMinutes, r.Phase, strings.Join(reasons, "; "))
	}
	for _, k := range visited {
		good[k] = true
	}
	return ""
}

// healthyMinute runs one minute without faults: paused servers wake, crashed ones are declared dead, and all servers
// and consumers catch up.
func (w *model) healthyMinute(s state) state {
	var bad string
	act := func(label string) {
		for _, st := range w.steps(&s, label) {
			if s = st.to; s.violation != "" && bad == "" {
				bad = s.violation
			}
		}
	}
	if s.dom().Rotation == nil && len(w.start) > 0 {
		act("start " + w.start[0])
	}
	if r := s.dom().Rotation; r != nil && r.Paused != nil {
		_ = w.runCommand(&s, "resume")
	}
	if r := s.dom().Rotation; r != nil && (r.Migration != nil || r.Partial != nil) {
		_ = w.runCommand(&s, "issue 100")
	}
	for _, n := range consumerNames {
		act(n + " is updated")
		act(n + " is upgraded")
	}
	for _, offer := range w.offers {
		act(offer + " arrives")
	}
	act("b wakes")
	act("b registers")
	act("b declared dead")
	for range 3 {
		for _, n := range serverNames {
			act(n + " gets new files")
			act(n + " reads")
			act(n + " keeps the key")
			act(n + " writes")
		}
		for x, n := range consumerNames {
			if w.consumer[x] {
				for _, at := range serverNames {
					act(n + " syncs " + at)
					act(n + " renews " + at)
					act(n + " reports " + at)
				}
			}
		}
		for _, n := range serverNames {
			act(n + " writes")
		}
		act("board")
		act("drive")
	}
	act("r reads a")
	act("minute")
	if bad != "" {
		s.violation = bad
	}
	return s
}
