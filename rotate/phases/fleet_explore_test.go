package phases

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file has the properties of a fleet, and explores all its reachable states.

// check returns the invariant that a step has violated, if any.
func (f *fleet) check(before, s *fleetState) string {
	for i := range f.size() {
		x := &s.cas[i]
		if why := s.checkSigner(before, i); why != "" {
			return caNames[i] + why
		}
		for j := range f.size() {
			y := &s.cas[j]
			if x.agent.issuer == "" || x.skipped || y.skipped || (i != j && (x.passed || y.passed)) {
				continue
			}
			lacks := ""
			root := rootBit(x.agent.root)
			switch {
			case y.agent.issuer != "" && y.agent.roots&root == 0:
				lacks = "'s agent lacks that root"
			case s.rootsOf(y.doc)&s.rootsOf(y.applied)&root == 0:
				lacks = " lacks that root"
			case i != j && !hasCRL(domain(y.applied).Hierarchy().CRLs(), x.agent.issuer):
				lacks = " lacks the issuer's CRL"
			default:
				continue
			}
			invariant := 5 // the leaf was accepted before this step
			if x.agent.issuer != before.cas[i].agent.issuer {
				invariant = 4
			}
			return fmt.Sprintf("invariant %d: %s's agent presents a leaf under root %s, and %s%s", invariant, caNames[i],
				x.agent.root, caNames[j], lacks)
		}
	}
	return ""
}

// checkSigner describes what is wrong with the issuer that a CA's document selects.
func (s *fleetState) checkSigner(before *fleetState, i int) string {
	m := &s.cas[i]
	d := domain(m.doc)
	was := signerOf(before.cas[i].doc)
	is := signerOf(m.doc)
	switch {
	case m.doc == before.cas[i].doc || (is == nil && was == nil):
		return ""
	case is == nil || s.rootsOf(m.doc)&rootBit(is.Root) == 0:
		return " has no issuer under one of its roots"
	case is.Tainted != nil && d.Rotation == nil && d.Parent != nil && !slices.Contains(d.Parent.Tainted, d.Parent.Active):
		return " signs with a tainted issuer, and nothing is in progress against it (D6)"
	case !m.passed && s.selected&rootBit(is.Root) == 0:
		return fmt.Sprintf(" signs under root %s for an identity that the parent has not moved", is.Root)
	}
	if p := d.Parent; p != nil && p.Version >= s.cas[0].doc.Version {
		for _, a := range d.Authorities {
			if a.Tainted == nil && s.parent().Taints().Ever()[string(document.KindRoot)+a.RootID()] != nil {
				return fmt.Sprintf(" has the parent's newest state, and has not tainted %s %s (D6)", a.Kind, a.ID)
			}
		}
	}
	return ""
}

// settled reports whether nothing is in progress, and every CA and agent has exactly the parent's roots and names.
func (f *fleet) settled(s *fleetState) bool {
	parent := s.cas[0].doc
	root := signerOf(parent).Root
	for i := range f.size() {
		m := &s.cas[i]
		d := domain(m.doc)
		issuer := signerOf(m.doc)
		if d.Rotation != nil || m.applied != m.doc || issuer == nil || issuer.Root != root || issuer.Tainted != nil ||
			s.rootsOf(m.doc) != rootBit(root) || m.doc.CurrentDomain(td) != parent.CurrentDomain(td) ||
			slices.ContainsFunc(d.Authorities, func(a document.Authority) bool { return a.RootID() != root }) ||
			slices.ContainsFunc(s.parent().Former, func(name string) bool { return !slices.Contains(d.Former, name) }) ||
			(m.agent.issuer != "" && (m.agent.issuer != issuer.ID || m.agent.generation != d.Generation)) {
			return false
		}
		if x := s.record(i); i > 0 && (x == nil || !s.connected(i) || x.Applied() < s.parent().Revision() ||
			!hasCRL(x.CRLs, issuer.ID) || x.Report.Progress != nil || x.Report.Signing != root) {
			return false
		}
	}
	return true
}

// goal is a condition that some kinds of steps alone must be able to reach from every state.
type goal struct {
	otherwise string
	by        cause
	reached   func(f *fleet, s *fleetState) bool
}

var goals = []goal{
	{"the CAs never settle on the parent's roots", ^byChance, (*fleet).settled},
	{"the parent waits for a cluster that is forgotten, or past the deadline", byParent | byParentAgent | byMinute,
		func(f *fleet, s *fleetState) bool {
			r := s.parent().Rotation
			return r == nil || (r.Deadline.IsZero() && (f.west || !s.forgotten(1) || r.Migration != nil || r.Partial != nil))
		}},
	{"a connected cluster keeps a stolen root past the deadline, until its agent acts", byParent | byDownstream | byMinute,
		func(f *fleet, s *fleetState) bool {
			for i := 0; i < f.size() && s.urgent; i++ {
				for _, a := range domain(s.cas[i].doc).Authorities {
					if s.connected(i) && a.Kind == document.KindRoot && s.parent().Taints().Ever()[string(a.Kind)+a.ID] != nil {
						return false
					}
				}
			}
			return true
		}},
}

// fleetKey encodes the parts of a state that affect its future. The parent's versions are replaced by their ranks.
type fleetKey struct {
	key
	time     time.Time
	urgent   bool
	versions []uint64
}

func (k *fleetKey) text(all ...string) {
	for _, s := range all {
		k.b = append(append(k.b, s...), 0)
	}
	k.byte(1)
}

func (k *fleetKey) version(all ...uint64) { k.versions = append(k.versions, all...) }

func (k *fleetKey) authorities(d *document.Document) {
	s := domain(d)
	k.byte(byte(s.Generation))
	k.text(s.Domain)
	k.text(s.Former...)
	for i := range s.Authorities {
		a := &s.Authorities[i]
		k.text(a.ID, string(a.State[:1]), a.Domain)
		k.bool(a.Tainted != nil, a.Retired != nil && k.time.Sub(*a.Retired) > fleetLeafTTL,
			!a.HasKey() || (a.State == document.StatePrepared && s.Parent != nil && a.Created.Equal(k.time)))
	}
	if r := s.Rotation; r != nil {
		portion, has := r.Portion()
		k.text(string(r.Phase), string(r.Reason), r.FromRoot, r.ToRoot, r.ToIssuer)
		k.byte(byte(r.Generation), byte(portion.Share), byte(len(portion.Namespaces)))
		k.bool(r.Held, r.PausedFor() != "")
		k.bool(has, r.Back, r.Paused != nil, r.Deadline.IsZero(), r.Deadline.After(k.time),
			!r.Deadline.IsZero() && k.time.Sub(r.Since) < time.Second, isOverridden(r, GateIssuers),
			slices.ContainsFunc(r.Overrides, func(o document.Override) bool { return o.Gate == document.OverrideAll }))
	}
	if s.Undo != nil {
		k.text(s.Undo.Root, s.Undo.Issuer)
	}
	if len(s.Past) > 0 {
		k.text(slices.Sorted(maps.Keys(s.Taints().Ever()))...)
	}
	k.byte(2)
}

func (k *fleetKey) state(p *document.Parent) {
	if k.bool(p == nil); p == nil {
		return
	}
	k.version(p.Revision)
	for _, root := range p.Roots {
		k.text(root.ID)
	}
	k.text(p.Active)
	k.text(p.Tainted...)
	k.text(p.Former...)
	k.text(p.Pending...)
	for _, c := range p.CRLs {
		k.text(c.Issuer)
	}
	if r := p.Rotation; r != nil {
		k.text(r.FromRoot, r.ToRoot, string(r.Reason))
		k.bool(r.Phase == document.PhaseIssue, r.Forced, r.Deadline.IsZero(), r.Deadline.After(k.time))
		if r.Portion != nil {
			k.byte(byte(r.Portion.Share), byte(len(r.Portion.Namespaces)))
		}
	}
	k.byte(2)
}

func sameState(a, b *document.Parent) bool {
	var x, y fleetKey
	x.state(a)
	y.state(b)
	return slices.Equal(x.b, y.b) && a.Revision == b.Revision &&
		(a.Rotation == nil || a.Rotation.Phase == b.Rotation.Phase)
}

func (k *fleetKey) report(r *document.Report) {
	if k.bool(r == nil); r == nil {
		return
	}
	k.version(r.Applied)
	k.text(r.Signing)
	k.text(r.Roots...)
	if p := r.Progress; p != nil {
		k.text(p.ToRoot, string(p.Phase))
		k.bool(len(p.Waiting) > 0, k.urgent && p.Responding)
	}
	k.byte(2)
}

func (f *fleet) key(s *fleetState, k *fleetKey) []byte {
	k.b = k.b[:0]
	k.versions = append(k.versions[:0], 0, version(s.cas[0].doc))
	k.time = s.now
	k.urgent = strings.Contains(f.script, "deadline")
	k.byte(byte(s.position), s.selected)
	k.text(s.domains[:]...)
	k.bool(s.cutOff, s.urgent, s.lateReport != nil, s.lateState != nil)
	for i := range f.size() {
		m := &s.cas[i]
		k.authorities(m.doc)
		k.state(domain(m.doc).Parent)
		k.byte(m.agent.roots, byte(m.agent.generation))
		k.byte(m.issued[:]...)
		k.text(m.agent.issuer)
		k.version(m.confirmed)
		if k.bool(m.passed, m.skipped, m.applied != m.doc); m.applied != m.doc {
			k.authorities(m.applied)
			k.state(domain(m.applied).Parent)
			k.bool(m.applied.Version >= version(m.doc), m.applied.Version >= domain(m.doc).Parent.Stored)
		}
	}
	for _, x := range s.parent().Downstream {
		k.text(x.Cluster)
		k.bool(x.Forgotten.IsZero()) // its last contact only chooses between two waits of less than a minute
		k.report(x.Report)
		k.version(x.Changed)
		for _, c := range x.CRLs {
			k.text(c.Issuer)
			k.version(c.Added)
		}
	}
	if m := s.lateReport; m != nil {
		k.report(&m.report)
		for _, c := range m.crls {
			k.text(c.Issuer)
		}
	}
	if d := s.lateState; d != nil {
		k.state(f.stateOf(s, d))
		k.bool(d.Version < domain(s.cas[1].doc).Parent.Version)
	}
	ranks := slices.Compact(slices.Sorted(slices.Values(k.versions)))
	for _, v := range k.versions {
		k.byte(byte(slices.Index(ranks, v)))
	}
	return k.b
}

// fleetNode is a state that was reached, with the last step of the shortest history.
type fleetNode struct {
	from    int32
	label   string
	state   *fleetState // nil once expanded
	reached uint8       // bit set of the goals
}

type fleetEdge struct {
	edge
	by cause
}

// explore visits states until none is left, one violates an invariant, or limit is reached. It then checks the goals.
// Bundle generations are part of a state, so CAs that never stop changing their roots exceed the limit.
func (f *fleet) explore(limit int) outcome {
	var nodes []fleetNode
	var edges []fleetEdge
	var k fleetKey
	seen := map[string]int32{}
	add := func(from int32, label string, s fleetState) int32 {
		for i := range f.size() {
			if (s.cas[i].passed || s.cas[i].skipped) && f.settled(&s) {
				s.cas[i].passed = false
				s.cas[i].skipped = false
			}
		}
		key := f.key(&s, &k)
		if at, known := seen[string(key)]; known && s.violation == "" {
			return at
		}
		n := fleetNode{from: from, label: label, state: new(s)}
		for i, g := range goals {
			if g.reached(f, &s) {
				n.reached |= 1 << i
			}
		}
		seen[string(key)] = int32(len(nodes))
		nodes = append(nodes, n)
		return int32(len(nodes) - 1)
	}
	add(-1, "", f.first())
	for i := int32(0); int(i) < len(nodes); i++ {
		from := nodes[i].state
		busy := false
		nodes[i].state = nil
		if from.violation != "" {
			return outcome{len(nodes), false, from.violation, fleetHistory(nodes, int(i))}
		} else if len(nodes) > limit {
			return outcome{states: len(nodes)}
		}
		if len(f.results) > 20_000 { // the states that share documents are close to each other in the queue
			clear(f.results)
		}
		next := new(fleetState)
		do := func(by cause, label string, step func(*fleetState) bool) {
			if *next = *from; !step(next) {
				return
			}
			if next.violation == "" {
				next.violation = f.check(from, next)
			}
			if to := add(i, label+f.phases(from, next), *next); to != i {
				edges = append(edges, fleetEdge{edge{i, to}, by})
				busy = busy || by < byMinute
			}
		}
		f.steps(from, do)
		if idle := !busy; idle || f.slow {
			do(byMinute, "a minute passes", func(n *fleetState) bool { n.now = n.now.Add(time.Minute); return true })
			do(byDay, "a day passes", func(n *fleetState) bool { n.now = n.now.Add(fleetDay); return idle })
		}
	}
	return checkGoals(nodes, edges)
}

func checkGoals(nodes []fleetNode, edges []fleetEdge) outcome {
	for i, g := range goals {
		marked := make([]node, len(nodes))
		for at := range nodes {
			marked[at].ended = nodes[at].reached&(1<<i) != 0
		}
		var allowed []edge
		for _, e := range edges {
			if e.by&g.by != 0 {
				allowed = append(allowed, e.edge)
			}
		}
		if at := stuck(marked, allowed); at >= 0 {
			return outcome{len(nodes), true, "no progress: " + g.otherwise, fleetHistory(nodes, at)}
		}
	}
	return outcome{states: len(nodes), exhaustive: true}
}

// phases annotates a step that changes the phase of a CA.
func (f *fleet) phases(before, s *fleetState) string {
	for i := range f.size() {
		was := before.cas[i].doc
		is := s.cas[i].doc
		if was != is {
			if phase := (&state{doc: is}).phase(); phase != (&state{doc: was}).phase() {
				return " -> " + phase
			}
		}
	}
	return ""
}

func fleetHistory(nodes []fleetNode, at int) string {
	var labels []string
	for ; nodes[at].from >= 0; at = int(nodes[at].from) {
		labels = append(labels, nodes[at].label)
	}
	slices.Reverse(labels)
	return strings.Join(labels, "; ")
}
