package phases

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// This file models a parent CA and its downstream CAs around the production Next, Follow, ReportOf and ParentOf. The
// model in world_test.go checks the evidence within one CA, so here each CA has one replica and one agent, and its status
// record is always true. Any step may wait for any time, so a message that is lost or late needs no step of its own.
// One that is overtaken by a newer message does.
//
// The functions that carry reports and states mirror those in fleet, which imports this package.

const (
	maxCAs, maxRoots = 3, 4
	// Every timeout of a rotation is shorter than a minute, and leaves live for most of a day.
	fleetDay, fleetLeafTTL, fleetDeadline = 24 * time.Hour, 20 * time.Hour, 20 * time.Second
)

var caNames = [maxCAs]string{"parent", "east", "west"}

// fleet defines the CAs of a model and the events that may happen.
type fleet struct {
	name string
	// script lists the admin's commands and the faults, in their order. Each may happen at any time, or never.
	script    string
	west      bool   // there is a second downstream CA
	idle      string // names the CAs without an agent
	lag       bool   // east's replica applies its document late
	slow      bool   // a minute may pass at any time; otherwise time passes only while nothing else can happen
	overrides bool   // the admin may override the gate issuers while east is cut off
	joins     bool   // east starts without an issuer, and the parent does not know it
	rules     fleetRules

	certs   map[string]modelCert
	results map[call]any
}

// fleetRules inject a mutant's defect. The zero value is production behavior.
type fleetRules struct {
	parent, downstream rules // only input and output, which wrap Next
	state              func(p *document.Parent)
	report             func(r *document.Report, d *document.Document, e Evidence, now time.Time)
	follow             func(before, d *document.Document)
	acceptsOlder       bool
}

// agent is the one consumer of a CA.
type agent struct {
	roots        uint8 // bit set
	generation   uint64
	issuer, root string // of its leaf; empty if it has none
}

// member is one CA.
type member struct {
	doc, applied *document.Document // as stored, and as its replica uses it
	agent        agent
	issued       [maxRoots]uint8 // how many issuers it has had under each root
	confirmed    uint64          // the revision that its leader last reported
	// passed is set once the parent has gone on without this CA, and skipped once this CA has gone on without its agent.
	// The invariants for them apply again when the fleet has settled.
	passed, skipped bool
}

// message is a report with the issuers whose CRLs come with it.
type message struct {
	report document.Report
	crls   []document.IssuerCRL
}

// fleetState is one state of the model. It is copied by value, and what it points to is immutable.
type fleetState struct {
	cas        [maxCAs]member
	now        time.Time
	position   int                // in the script
	domains    [maxRoots]string   // of the roots that were created
	selected   uint8              // bit set of the roots that the parent has ever chosen for the agents' identity
	cutOff     bool               // east cannot reach the parent
	urgent     bool               // a deadline was set
	lateReport *message           // from east
	lateState  *document.Document // the parent's, on its way to east
	violation  string
}

func (s *fleetState) parent() *document.DomainState { return domain(s.cas[0].doc) }

func (s *fleetState) record(i int) *document.DownstreamServer {
	return s.parent().Downstream.Get(caNames[i], "")
}

func (s *fleetState) forgotten(i int) bool {
	x := s.record(i)
	return x != nil && !x.Forgotten.IsZero()
}

func (s *fleetState) connected(i int) bool { return !(i == 1 && s.cutOff) && !s.forgotten(i) }

func (f *fleet) size() int {
	if f.west {
		return 3
	}
	return 2
}

// call identifies a call of production code. States share most documents, so the same calls recur.
type call struct {
	name       string
	doc, other *document.Document
	message    *message
	agent      agent
	number     uint64
	now        time.Time
}

func once[T any](f *fleet, c call, compute func() T) T {
	if _, known := f.results[c]; !known {
		f.results[c] = compute()
	}
	return f.results[c].(T)
}

func rootID(n int) string { return fmt.Sprint("a", n+1) }

func rootBit(id string) uint8 { return 1 << keyIndex(id) }

func (f *fleet) certificate(id, root string) *document.Made {
	if f.certs[id].Certificate == nil {
		f.certs[id] = certify(id, root)
	}
	return &document.Made{Certificate: f.certs[id].Certificate, Key: document.Key{Ref: id}}
}

// newIssuer returns an issuer with a new key. Its ID has the numbers of its CA and its root, and a counter.
func (f *fleet) newIssuer(s *fleetState, i int, root string) *document.Made {
	n := &s.cas[i].issued[keyIndex(root)]
	*n++
	return f.certificate(fmt.Sprintf("%d%x", i+1, uint8(keyIndex(root))*4+(*n-1)%4), root)
}

// first returns the initial state, in which every CA signs under the first root.
func (f *fleet) first() fleetState {
	f.certs = map[string]modelCert{}
	f.results = map[call]any{}
	s := fleetState{now: epoch, selected: 1}
	root := f.certificate(rootID(0), rootID(0))
	s.domains[0] = td.String()
	for i := range f.size() {
		d := &document.Document{Format: document.NewestFormat, Version: 10, Logs: []document.LogState{{ID: 1, Replica: "a"}}}
		d.Domains = map[string]*document.DomainState{td.String(): {}}
		mustDo(d.Add(td, document.KindRoot, root.Key, nil, root.Certificate))
		root.Key = (document.Key{})
		if i != 1 || !f.joins {
			issuer := f.newIssuer(&s, i, rootID(0))
			mustDo(d.Add(td, document.KindIssuer, issuer.Key, nil, issuer.Certificate))
		}
		dateAdditions(d, epoch.Add(-fleetDay))
		s.cas[i].doc = d
		s.cas[i].applied = d
		s.cas[i].passed = i == 1 && f.joins
		f.renew(&s, i)
	}
	healthy := *f
	healthy.rules = fleetRules{}
	healthy.lag = false
	healthy.results = map[call]any{}
	for range 3 {
		for i := 1; i < f.size(); i++ {
			if !s.cas[i].passed {
				healthy.hear(&s, i, s.cas[0].doc)
				healthy.store(&s, i, healthy.report(&s, i))
			}
		}
	}
	return s
}

func mustDo(err error) { must(0, err) }

// edited returns the next version of a document, or nil if the change is refused.
func edited(d *document.Document, now time.Time, change func(*document.Document) error) *document.Document {
	next := d.Clone()
	next.Version++
	if change(next) != nil {
		return nil
	}
	dateAdditions(next, now)
	return next
}

// write stores a CA's next document, unless that is nil.
func (f *fleet) write(s *fleetState, i int, next *document.Document) bool {
	if next == nil {
		return false
	}
	m := &s.cas[i]
	before := domain(m.doc)
	m.doc = next
	if i != 1 || !f.lag {
		m.applied = next
	}
	for _, o := range newOverrides(before, domain(next)) {
		m.skipped = m.skipped || o.Gate != GateIssuers
		for j := 1; j < f.size() && i == 0; j++ {
			named := o.Gate == GateIssuers && strings.Contains(o.Because, "cluster "+caNames[j])
			s.cas[j].passed = s.cas[j].passed || named || o.Gate == document.OverrideAll
		}
	}
	if issuer := signerOf(next); i == 0 {
		s.selected |= rootBit(issuer.Root)
	}
	return true
}

func newOverrides(before, after *document.DomainState) (all []document.Override) {
	for _, r := range rotations(after) {
		had := 0
		for _, old := range rotations(before) {
			if old.ID == r.ID {
				had = len(old.Overrides)
			}
		}
		all = append(all, r.Overrides[min(had, len(r.Overrides)):]...)
	}
	return all
}

// signerOf returns the issuer that a document selects for the agents' identity, or nil.
func signerOf(d *document.Document) *document.Authority {
	s := domain(d)
	if second := s.Succession().Second(); second != nil && s.Rotation.Gives(identities[0]) {
		return second
	}
	return activeAuthority(s, document.KindIssuer)
}

// rootsOf returns the bit set of the roots that a document has, each in the trust domain for which it was created.
func (s *fleetState) rootsOf(d *document.Document) (bits uint8) {
	for _, a := range domain(d).Authorities {
		if a.Kind == document.KindRoot && a.DomainOf(d.CurrentDomain(td)).String() == s.domains[keyIndex(a.ID)] {
			bits |= rootBit(a.ID)
		}
	}
	return bits
}

// sync gives an agent its replica's roots, unless they reject its leaf (invariant 7).
func (f *fleet) sync(s *fleetState, i int) bool {
	m := &s.cas[i]
	roots := s.rootsOf(m.applied)
	if m.agent.issuer == "" || m.agent.generation == domain(m.applied).Generation || roots&rootBit(m.agent.root) == 0 {
		return false
	}
	m.agent.roots = roots
	m.agent.generation = domain(m.applied).Generation
	return true
}

// renew gives an agent a leaf of another issuer, with the roots.
func (f *fleet) renew(s *fleetState, i int) bool {
	m := &s.cas[i]
	issuer := signerOf(m.applied)
	if strings.Contains(f.idle, caNames[i]) || issuer == nil || issuer.ID == m.agent.issuer {
		return false
	}
	if r := domain(m.applied).Rotation; r != nil && r.Held && m.agent.issuer == r.FromIssuer {
		return false
	}
	m.agent = agent{s.rootsOf(m.applied), domain(m.applied).Generation, issuer.ID, issuer.Root}
	return true
}

func (m *member) evidence(now time.Time) Evidence {
	goal := domain(m.applied).Succession().Goal()
	a := m.agent
	n := statusrecord.Record{Replica: "a", Acknowledged: m.applied.Version, Seen: now, Evidence: statusrecord.Evidence{Goal: goal}}
	if a.issuer != "" && !goal.PinnedOnly && (a.generation < goal.Generation || slices.Contains(goal.Leave, a.issuer)) {
		n.Evidence.Behind = []statusrecord.Behind{{Consumer: 1, Until: now.Add(fleetLeafTTL), Here: true}}
	}
	return Evidence{StatusRecords: []statusrecord.Record{n}, LeafTTL: fleetLeafTTL}
}

// lead makes one step of a CA's rotation.
func (f *fleet) lead(s *fleetState, i int) bool {
	m := &s.cas[i]
	defect := f.rules.downstream
	if i == 0 {
		defect = f.rules.parent
	}
	r := domain(m.doc).Rotation
	if r == nil {
		return false
	} else if i == 0 && r.ToIssuer == "" {
		return f.generate(s, r)
	}
	c := call{name: "drive", doc: m.doc, other: m.applied, agent: m.agent, now: s.now}
	return f.write(s, i, once(f, c, func() *document.Document {
		return edited(m.doc, s.now, func(d *document.Document) error {
			e := m.evidence(s.now)
			if strings.Contains(f.script, "undo") {
				e.UndoFor = modelUndoFor
			}
			if defect.input != nil {
				defect.input(d, &e, s.now)
			}
			next, actions := Next(d, td, e, s.now)
			if *d = *next; defect.output != nil {
				defect.output(m.doc, d, s.now)
			}
			if len(actions) == 0 && version(d) == version(m.doc) {
				return errNothing
			}
			return nil
		})
	}))
}

// generate adds the successor of the parent's rotation.
func (f *fleet) generate(s *fleetState, r *document.Rotation) bool {
	var root *document.Made
	under := signerOf(s.cas[0].doc).Root
	if r.Kind == document.KindRoot {
		n := slices.Index(s.domains[:], "")
		under = rootID(n)
		s.domains[n] = s.cas[0].doc.CurrentDomain(td).String()
		if root = f.certificate(under, under); r.Migration != nil {
			s.domains[n] = r.Migration.To
		}
	}
	return f.write(s, 0, edited(s.cas[0].doc, s.now, func(d *document.Document) error {
		return d.AddSuccessors(td, nil, root, f.newIssuer(s, 0, under))
	}))
}

// getIssuer lets the parent sign a downstream CA's first issuer, or the one that its rotation waits for.
func (f *fleet) getIssuer(s *fleetState, i int) bool {
	own := domain(s.cas[i].doc)
	root := ""
	isFirst := activeAuthority(own, document.KindIssuer) == nil
	if r := own.Rotation; isFirst {
		root = activeAuthority(own, document.KindRoot).ID
	} else if r != nil && r.ToIssuer == "" {
		root = r.ToRoot
	}
	a := s.parent().Authorities.Get(document.KindRoot, root)
	r := s.parent().Rotation
	if a == nil || a.Tainted != nil || (a.State != document.StateActive && (r == nil || r.ToRoot != root)) {
		return false
	}
	if s.record(i) == nil {
		f.write(s, 0, edited(s.cas[0].doc, s.now, func(d *document.Document) error { addRecord(d, i); return nil }))
	}
	issuer := f.newIssuer(s, i, root)
	c := call{name: issuer.Key.Ref, doc: s.cas[i].doc, now: s.now}
	return f.write(s, i, once(f, c, func() *document.Document {
		return edited(c.doc, s.now, func(d *document.Document) error {
			if isFirst {
				return d.Add(td, document.KindIssuer, issuer.Key, nil, issuer.Certificate)
			}
			return supply(d, issuer)
		})
	}))
}

func addRecord(d *document.Document, i int) *document.DownstreamServer {
	s := domain(d)
	if s.Downstream.Get(caNames[i], "") == nil {
		s.Downstream = append(s.Downstream, document.DownstreamServer{Cluster: caNames[i], Until: epoch.AddDate(5, 0, 0)})
	}
	return s.Downstream.Get(caNames[i], "")
}

// ownCRLs stands for the CRL of each of a CA's issuers.
func ownCRLs(d *document.Document) (all []document.IssuerCRL) {
	for _, a := range domain(d).Authorities {
		if a.Kind == document.KindIssuer {
			all = append(all, document.IssuerCRL{Issuer: a.ID, Root: a.Root, Chain: [][]byte{nil}})
		}
	}
	return all
}

func hasCRL(all []document.IssuerCRL, issuer string) bool {
	return slices.ContainsFunc(all, func(c document.IssuerCRL) bool { return c.Issuer == issuer })
}

// mergeCRLs keeps the first CRL of each issuer under the roots.
func mergeCRLs(roots uint8, lists ...[]document.IssuerCRL) (all []document.IssuerCRL) {
	for _, c := range slices.Concat(lists...) {
		if roots&rootBit(c.Root) != 0 && !hasCRL(all, c.Issuer) {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b document.IssuerCRL) int { return strings.Compare(a.Issuer, b.Issuer) })
	return all
}

// report makes a downstream CA's report. While its replica lags, its leader repeats the last revision.
func (f *fleet) report(s *fleetState, i int) *message {
	m := &s.cas[i]
	c := call{name: "report", doc: m.doc, other: m.applied, agent: m.agent, number: m.confirmed, now: s.now}
	out := once(f, c, func() *message {
		r := ReportOf(m.doc, td, m.evidence(s.now), s.now)
		if r.Applied == 0 {
			r.Applied = m.confirmed
		}
		if f.rules.report != nil {
			f.rules.report(&r, m.doc, m.evidence(s.now), s.now)
		}
		return &message{r.Bounded(), ownCRLs(m.doc)}
	})
	if i == 1 && f.lag {
		m.confirmed = out.report.Applied
	}
	return out
}

// store puts a report into the parent's document, even if that has a newer one.
func (f *fleet) store(s *fleetState, i int, m *message) bool {
	c := call{name: caNames[i], doc: s.cas[0].doc, message: m, now: s.now}
	return f.write(s, 0, once(f, c, func() *document.Document {
		return edited(c.doc, s.now, func(d *document.Document) error {
			x := addRecord(d, i)
			more := slices.Clone(m.crls)
			for n := range more {
				more[n].Added = d.Version
			}
			x.Contact = s.now
			x.Report = &m.report
			x.CRLs = mergeCRLs(s.rootsOf(d), x.CRLs, more)
			if slices.ContainsFunc(x.CRLs, func(c document.IssuerCRL) bool { return c.Added == d.Version }) {
				x.Changed = d.Version
			}
			return nil
		})
	}))
}

// stateOf returns what the parent sends. Something is revoked, so that every CRL is needed.
func (f *fleet) stateOf(s *fleetState, d *document.Document) *document.Parent {
	return once(f, call{name: "state", doc: d}, func() *document.Parent {
		p := must(ParentOf(d, td))
		everywhere := uint64(math.MaxUint64)
		p.CRLs = mergeCRLs(s.rootsOf(d), ownCRLs(d), domain(d).Hierarchy().CRLs())
		for _, x := range domain(d).Downstream {
			if x.NeedsCRLs(true, epoch) {
				everywhere = min(everywhere, x.Applied())
			}
		}
		for _, c := range p.CRLs {
			if c.Added > everywhere {
				p.Pending = append(p.Pending, c.Issuer)
			}
		}
		if f.rules.state != nil {
			f.rules.state(p)
		}
		return p
	})
}

// hear gives a downstream CA the state of one of the parent's documents. With nil, it compares its stored one again.
func (f *fleet) hear(s *fleetState, i int, from *document.Document) bool {
	before := s.cas[i].doc
	have := domain(before).Parent
	if (from == nil && have == nil) ||
		(from != nil && have != nil && from.Version < have.Version && !f.rules.acceptsOlder) {
		return false
	}
	return f.write(s, i, once(f, call{name: "follow", doc: before, other: from, now: s.now}, func() *document.Document {
		return edited(before, s.now, func(d *document.Document) error {
			p := have
			if from != nil {
				p = new(*f.stateOf(s, from))
				p.Stored = d.Version
				if have != nil {
					p.CRLs = mergeCRLs(s.rootsOf(from), have.CRLs, p.CRLs)
					if p.Revision <= have.Revision {
						p.Revision = have.Revision
						p.Stored = have.Stored
					}
				}
			}
			events, err := Follow(d, td, p, fleetLeafTTL, s.now)
			if err != nil {
				s.violation = fmt.Sprintf("%s cannot follow: %v", caNames[i], err)
			}
			if f.rules.follow != nil {
				f.rules.follow(before, d)
			}
			if len(events) == 0 && have != nil && sameState(have, p) {
				return errNothing
			}
			return nil
		})
	})) || s.violation != ""
}

// play takes a step of the script.
func (f *fleet) play(s *fleetState, what string) bool {
	switch what {
	case "east is cut off":
		s.cutOff = true
	case "a report is held up":
		s.lateReport = f.report(s, 1)
	case "a state is held up":
		s.lateState = s.cas[0].doc
	case "east changes its leader": // the report of the earlier one may still arrive
		s.lateReport = f.report(s, 1)
		s.cas[1].confirmed = 0
	case "pause east":
		return f.command(s, 1, "pause")
	case "programs fail in east":
		m := &s.cas[1]
		return f.write(s, 1, edited(m.doc, s.now, func(d *document.Document) error {
			return pauseForFailure(d, m.evidence(s.now), s.now)
		}))
	default:
		s.urgent = s.urgent || strings.HasSuffix(what, "deadline")
		s.cas[1].passed = s.cas[1].passed || what == "forget east"
		return f.command(s, 0, what)
	}
	return true
}

// command runs an admin's command at a CA.
func (f *fleet) command(s *fleetState, i int, what string) bool {
	c := call{name: what, doc: s.cas[i].doc, number: uint64(s.position), now: s.now}
	return f.write(s, i, once(f, c, func() *document.Document {
		return edited(c.doc, s.now, func(d *document.Document) error { return runAt(d, what, s.position, s.now) })
	}))
}

func runAt(d *document.Document, what string, position int, now time.Time) error {
	s := domain(d)
	q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "admin", ID: fmt.Sprint(position)}
	switch what {
	case "rollback":
		return Rollback(d, td, "admin", now)
	case "undo":
		return undo(d, now)
	case "retire":
		return Retire(d, td, "admin", "told", now)
	case "pause":
		return Pause(d, td, "admin", now)
	case "resume":
		return Resume(d, td, "admin", now)
	case "issue e":
		return Issue(d, td, "admin", nil, []string{"e"}, now)
	case "issue 100":
		return Issue(d, td, "admin", new(All), nil, now)
	case "override":
		return Override(d, td, document.Override{Gate: GateIssuers, Because: "cluster east, cluster west", Actor: "admin"}, now)
	case "forget east":
		addRecord(d, 1).Forgotten = now
		return nil
	case "allow east":
		s.Downstream = slices.DeleteFunc(s.Downstream, func(x document.DownstreamServer) bool { return x.Cluster == "east" })
		return nil
	case "rotate":
	case "rotate the issuer":
		q.Kind = document.KindIssuer
	case "rotate by share":
		q.Partial = &document.Portion{Namespaces: []string{"e"}}
	case "migrate":
		q.Migrate = &Target{Domain: must(trust.ParseDomain(fmt.Sprint("new", position))), Share: All}
	case "migrate by share":
		q.Migrate = &Target{Domain: newTD}
	case "a stolen issuer":
		q.Kind = document.KindIssuer
		q.Reason = document.ReasonCompromised
	case "a stolen root":
		q.Reason = document.ReasonCompromised
	case "a stolen root with a deadline":
		q.Reason = document.ReasonCompromised
		q.Deadline = fleetDeadline
	default:
		panic("unknown command " + what)
	}
	return Start(d, td, q, now)
}

// cause says who or what takes a step.
type cause uint8

const (
	byParent cause = 1 << iota
	byParentAgent
	byDownstream
	byDownstreamAgent
	byMinute
	byDay
	byRemedy // an admin's action or a network recovery that unblocks the others
	byChance // the script, a late message or an override: nothing may depend on these
)

// steps calls do for every transition, apart from the passing of time. A step returns whether it is possible.
func (f *fleet) steps(s *fleetState, do func(cause, string, func(*fleetState) bool)) {
	for i := range f.size() {
		name := caNames[i]
		server := byDownstream
		consumer := byDownstreamAgent
		if i == 0 {
			server = byParent
			consumer = byParentAgent
		}
		do(server, name+" drives", func(n *fleetState) bool { return f.lead(n, i) })
		do(consumer, name+"'s agent syncs", func(n *fleetState) bool { return f.sync(n, i) })
		do(consumer, name+"'s agent renews", func(n *fleetState) bool { return f.renew(n, i) })
		if m := &s.cas[i]; m.applied != m.doc {
			do(server, name+" applies", func(n *fleetState) bool { n.cas[i].applied = m.doc; return true })
		}
		if i == 0 {
			continue
		}
		do(server, name+" compares", func(n *fleetState) bool { return f.hear(n, i, nil) })
		if s.connected(i) {
			do(server, name+" hears", func(n *fleetState) bool { return f.hear(n, i, n.cas[0].doc) })
			do(server, name+" reports", func(n *fleetState) bool { return f.store(n, i, f.report(n, i)) })
			do(server, name+" gets an issuer", func(n *fleetState) bool { return f.getIssuer(n, i) })
		}
	}
	f.adminSteps(s, do)
	if script := strings.Split(f.script, "; "); s.position < len(script) {
		do(byChance, script[s.position], func(n *fleetState) bool { n.position++; return f.play(n, script[s.position]) })
	}
	if s.lateReport != nil && !s.forgotten(1) {
		do(byChance, "the report arrives", func(n *fleetState) bool { n.lateReport = nil; return f.store(n, 1, s.lateReport) })
	}
	if s.lateState != nil {
		do(byChance, "the state arrives", func(n *fleetState) bool { n.lateState = nil; f.hear(n, 1, s.lateState); return true })
	}
}

func (f *fleet) adminSteps(s *fleetState, do func(cause, string, func(*fleetState) bool)) {
	command := func(c cause, i int, what string) {
		do(c, what, func(n *fleetState) bool { return f.command(n, i, what) })
	}
	if r := s.parent().Rotation; r != nil {
		if p, has := r.Portion(); has && p.Share < All {
			command(byRemedy, 0, "issue 100")
		}
		if f.overrides && s.cutOff {
			command(byChance, 0, "override")
		}
	}
	if r := domain(s.cas[1].doc).Rotation; r != nil && r.Paused != nil {
		command(byRemedy, 1, "resume")
	}
	if s.forgotten(1) {
		command(byRemedy, 0, "allow east")
	}
	if s.cutOff {
		do(byRemedy, "east is back", func(n *fleetState) bool { n.cutOff = false; return true })
	}
}
