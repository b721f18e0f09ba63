package phases

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file is a small model around the production state machine: two servers, agents, a client without an agent, a
// reader of roots, an admin, and a clock that moves in minutes. It tracks their true state separately from what the
// status records say.

var td, newTD = must(trust.ParseDomain("td")), must(trust.ParseDomain("new"))

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

const (
	floor        = 2 // minutes
	servers      = 2
	numConsumers = 3 // consumers: e and f are agents, c is a client without one
)

var (
	epoch         = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)
	serverNames   = [servers]string{"a", "b"}
	consumerNames = [numConsumers]string{"e", "f", "c"}
	issuerIDs     = [2]string{"I1", "I2"}
)

func at(minute int16) time.Time { return epoch.Add(time.Duration(minute) * time.Minute) }

// rules inject a mutant's defect. The zero value is production behavior.
type rules struct {
	input  func(d *document.Document, e *Evidence, now time.Time) // changes the input of Next
	output func(before, d *document.Document, now time.Time)      // changes its output
	abort  func(d *document.Document, now time.Time) error
	back   func(d *document.Document, now time.Time) error
	resume func(d *document.Document, now time.Time) error
	undo   func(d *document.Document, now time.Time) error
	start  func(d *document.Document, td trust.Domain, q Request, now time.Time) error
	supply func(d *document.Document, issuer *document.Made) error
	cross  func(s *document.DomainState, issuer *document.Authority, now time.Time) []*x509.Certificate
	// neverKeeps leaves the key of replaced files in memory; acknowledgesFirst reports a document before keeping it.
	neverKeeps, acknowledgesFirst bool
	// settles makes servers settle a consumer by a call from any phase. This defect is in the servers' evidence.
	settles bool
	// trustsDeletion releases a consumer whose pod was only deleted; emptySnapshot restarts cleanly without the entries.
	trustsDeletion, emptySnapshot bool
}

// model defines the actors of a model and the events that may happen.
type model struct {
	name         string
	start        []string // the rotations that an admin may start; see begin
	consumer     [numConsumers]bool
	home         [numConsumers]uint8 // bit set of the servers that each consumer uses; 0 for both
	reader       bool
	polls        bool // the program of agent e reads its files only within the floor; see model_polling_test.go
	faults       int8 // maximum number of faults, of the listed kinds
	kinds        string
	commands     []string
	maxCommands  int8
	staleRecords bool               // the leader may see stale status records
	lag          bool               // server a may lag too; otherwise it reads and writes immediately
	life         int16              // leaf lifetime in minutes; 0 means 1
	unfit        [numConsumers]bool // agents whose proxies cannot verify the new root until they are upgraded
	rules        rules

	// source is "parent" or "files" if the old root is external. See model_sources_test.go and model_files_test.go.
	source         string
	offers         []string // the issuers that may arrive under an external root
	replaces       bool     // one of them may replace another
	certifiedByNew bool     // the old issuer's chain has a cross-certificate from the new root
	prompt         bool     // no time passes while a server has something to do; for models without crashes
}

// entry is what a server knows of a consumer.
type entry struct {
	known        bool
	gen, lastGen int16    // the acknowledged generation, and that of the last response
	held         [2]int16 // by issuer's key, until when it may hold a leaf
	until        int16
	version      uint64 // the server's document version at the last contact
	seen         uint64 // phase of the last response, if another server had listed it in that phase; else 0
	confirmed    uint64 // the value of seen for the last response that a call confirmed
	program      string // as it last reported; empty before its first report
}

type server struct {
	up, paused bool
	saved      bool // it stopped cleanly, and its entries are in a snapshot
	doc        *document.Document
	entries    [numConsumers][2]entry // by incarnation
	lost       int16                  // last expiry of a previous process's certificates
}

type consumer struct {
	trust               uint8    // bit set of the issuers that its roots and CRLs accept
	gen                 int16    // generation of those roots
	leaf                int8     // side of the chain that came with its leaf
	key                 int8     // index of the key that signed its leaf, which is all that it reports
	until               int16    // expiry of the leaf
	loaded              [2]int16 // by side, until when its program may present a leaf that has been replaced
	incarnation         uint8    // of the agent's table
	unknown             int16    // after losing its table, until when its earlier consumers are unknown
	known               int16    // the generation that its agent remembers, or 0
	unfit               bool     // see model
	deleted, terminated bool     // of its pod; a pod that is only deleted keeps using its leaf
}

// state is one state of the model. It is copied by value, and what it points to is immutable.
type state struct {
	doc          *document.Document
	now          int16
	srv          [servers]server
	con          [numConsumers]consumer
	records      [servers]*statusrecord.Record
	published    [servers]*statusrecord.Record
	reads        uint8 // bit set of the issuers that the reader accepts
	age          int8  // minutes since the reader last read
	faults       int8
	commandsLeft int8
	keys         [servers]keyring
	unlucky      bool // a server lost a plugged-in key before it could keep it
	outage       int8 // minutes in which no server could sign
	issuerStolen bool
	rootStolen   bool
	violation    string // the invariant that the last step violated, if any
}

// step is a transition. Its label is in the notation of history_test.go.
type step struct {
	label string
	to    state
}

func (w *model) leafLifetime() int16 { return max(w.life, 1) }

func authority(kind document.AuthorityKind, id, root string, as document.AuthorityState) document.Authority {
	return document.Authority{ID: id, Kind: kind, Root: root, State: as, KeyRef: td.String() + ":" + id}
}

// certified returns the trust domain that an authority really signs for, independently of the document's Domain fields.
func certified(a *document.Authority) string {
	switch a.RootID() {
	case oldRoot, newRoot:
		return td.String()
	case targetRoot:
		return newTD.String()
	}
	domain, _, _ := strings.Cut(a.KeyRef, ":")
	return domain
}

// identities holds each consumer's SPIFFE ID. The namespace is the consumer's name.
var identities = [numConsumers]trust.ID{must(trust.WorkloadID(td, "e", "x")), must(trust.WorkloadID(td, "f", "x")), must(trust.WorkloadID(td, "c", "x"))}

// first returns the initial state, in which every consumer holds a leaf of I1.
func (w *model) first() state {
	leafLife := w.leafLifetime()
	doc := &document.Document{Format: document.NewestFormat, Version: 10, Domains: map[string]*document.DomainState{td.String(): {
		Generation: 1, Authorities: []document.Authority{authority(document.KindRoot, "R1", "", document.StateActive), authority(document.KindIssuer, "I1", "R1", document.StateActive)},
	}}}
	for i, n := range serverNames {
		doc.Logs = append(doc.Logs, document.LogState{ID: uint32(i + 1), Replica: n})
	}
	w.adopt(doc)
	s := state{doc: doc, faults: w.faults, commandsLeft: w.maxCommands, reads: 1}
	for i := range s.srv {
		s.srv[i].up = true
		s.srv[i].doc = doc
	}
	for x := range s.con {
		if !w.consumer[x] {
			continue
		}
		s.con[x] = consumer{trust: 1, gen: 1, leaf: 0, until: leafLife, known: 1}
		e := &s.srv[w.servedBy(x)].entries[x][0]
		*e = entry{known: true, gen: 1, lastGen: 1, until: leafLife, version: 10}
		e.held[0] = leafLife
		s.con[x].unfit = w.unfit[x]
		e.program = w.programOf(&s, x)
	}
	for i := range s.srv {
		w.writeRecord(&s, i)
	}
	s.published = s.records
	return s
}

// servedBy returns a consumer's initial server: a for e and b for the others, unless home says otherwise.
func (w *model) servedBy(x int) int {
	if w.home[x] != 0 {
		return int(w.home[x] >> 1)
	}
	return min(x, 1)
}

func (s *state) dom() *document.DomainState { return s.doc.Domains[td.String()] }

func domain(d *document.Document) *document.DomainState { return d.Domains[td.String()] }

// accepts returns the bit set of the issuers that a document's roots and CRLs accept.
func accepts(d *document.Document) (bits uint8) {
	for i := range issuerIDs {
		s := domain(d)
		if a := onSide(s, document.KindIssuer, int8(i)); a != nil {
			if r := s.Authorities.Get(document.KindRoot, a.Root); r != nil && r.DomainOf(s.CurrentDomain(td)).String() == certified(a) {
				// A root is valid only for its own domain.
				bits |= 1 << i
			}
		}
	}
	return bits
}

// published returns the issuers that a reader of a document's roots accepts. It needs no CRL, so an external root is
// enough.
func published(d *document.Document) uint8 {
	if domain(d).Authorities.Get(document.KindRoot, newRoot) != nil {
		return accepts(d) | 2
	}
	return accepts(d)
}

// signing returns the issuer that a document selects for a consumer, or nil.
func signing(d *document.Document, x int) *document.Authority {
	if second := domain(d).Succession().Second(); second != nil && domain(d).Rotation.Gives(identities[x]) {
		return second
	}
	for i := range int8(len(issuerIDs)) {
		if a := onSide(domain(d), document.KindIssuer, i); a != nil && a.State == document.StateActive {
			return a
		}
	}
	return nil
}

// signer returns the side of the issuer that signs a consumer's next leaf, or -1.
func (s *state) signer(d *document.Document, x int) int8 {
	if a := s.signing(d, x); a != nil {
		return side(a)
	}
	return -1
}

func (s *state) live(x int) bool { return s.con[x].until > s.now }

func (s *state) dead(i int) bool { return s.doc.Logs[i].DeclaredDead != nil }

// writeRecord writes a server's status record. Its maximum NotAfter is one minute beyond a new leaf's expiry.
func (w *model) writeRecord(s *state, i int) {
	v := &s.srv[i]
	goal := domain(v.doc).Succession().Goal()
	n := &statusrecord.Record{Replica: serverNames[i], Acknowledged: v.doc.Version}
	n.Evidence = statusrecord.Evidence{Goal: goal, MaxNotAfter: at(s.now + w.leafLifetime() + 1)}
	other := s.records[1-i]
	for x := range v.entries {
		for life := range v.entries[x] {
			e := &v.entries[x][life]
			until := e.behind(goal)
			fresh := e.confirmed != 0 && (e.confirmed == version(v.doc) || w.rules.settles)
			// An agent's generation never goes back. Its report of leaves counts only once the old issuer has stopped
			// signing.
			if x < 2 {
				fresh = goal.Generation != 0 || (domain(v.doc).Rotation != nil && e.version >= domain(v.doc).Rotation.Version)
			}
			id := hash(x, life)
			switch {
			case !e.known:
			case until >= s.now:
				n.Evidence.Total++
				n.Evidence.Behind = append(n.Evidence.Behind, statusrecord.Behind{Consumer: id, Until: at(until)})
			case fresh && other != nil && slices.ContainsFunc(other.Evidence.Behind, func(b statusrecord.Behind) bool { return b.Consumer == id }):
				n.Evidence.Settled = append(n.Evidence.Settled, id)
			}
		}
	}
	w.countPrograms(s, i, n)
	w.countFiles(s, i, n)
	if v.lost > 0 && v.lost >= s.now && !goal.IsZero() {
		n.Evidence.Lost = at(v.lost)
	}
	s.records[i] = n
}

func hash(x, life int) uint64 { return uint64(2*x + life + 1) }

// behind returns until when a consumer lags behind a goal, or -1 if it has reached it.
func (e *entry) behind(g document.Goal) int16 {
	if g.PinnedOnly { // no consumer of the model asks by name
		return -1
	}
	if g.Generation != 0 && uint64(e.gen) < g.Generation {
		return e.until
	}
	until := int16(-1)
	for _, id := range g.Leave {
		if i := keyIndex(id); e.held[i] > 0 {
			until = max(until, e.held[i])
		}
	}
	return until
}

// receiveLeaf delivers server i's response to consumer x: a leaf with the given expiry, and the server's roots.
func (s *state) receiveLeaf(x, i int, until int16) bool {
	v := &s.srv[i]
	c := &s.con[x]
	by := s.signer(v.doc, x)
	gen := int16(domain(v.doc).Generation)
	if by < 0 || !s.has(i, s.signing(v.doc, x)) {
		return false
	}
	key := keyIndex(s.signing(v.doc, x).ID)
	e := &v.entries[x][c.incarnation]
	if x == 2 { // without an agent, the call confirms the previous response, and the roots are always replaced
		if e.known {
			e.gen = e.lastGen
			e.confirmed = e.seen
			e.held = [2]int16{}
			e.held[c.key] = c.until
		}
		other := s.records[1-i]
		e.seen = 0
		if other != nil && other.Acknowledged >= version(v.doc) && other.Evidence.Goal.Equal(domain(v.doc).Succession().Goal()) &&
			slices.ContainsFunc(other.Evidence.Behind, func(b statusrecord.Behind) bool { return b.Consumer == hash(x, 0) }) {
			e.seen = version(v.doc)
		}
		e.lastGen = gen
		c.trust = accepts(v.doc)
		c.gen = gen
	} else if gen > c.known {
		c.trust = accepts(v.doc)
		c.gen = gen
		c.known = gen
	}
	if c.trust&(1<<by) == 0 {
		return false // invariant 7: it would not verify
	}
	e.known = true
	e.held[key] = max(e.held[key], until)
	e.until = max(e.until, until)
	e.version = v.doc.Version
	c.leaf = by
	c.key = key
	c.until = until
	return true
}

// version returns the document version that began the current phase, or 0.
func version(d *document.Document) uint64 {
	if r := domain(d).Rotation; r != nil {
		return r.Version
	}
	return 0
}

// signs returns the expiry of a leaf that a server would sign now, or 0 if it does not sign. A server that was declared
// dead without knowing it is limited by its announced maximum, or by the rotation's NotBefore (decision D4).
func (w *model) signs(s *state, i int) int16 {
	v := &s.srv[i]
	if !v.up || v.paused || s.records[i] == nil {
		return 0
	}
	full := s.now + w.leafLifetime()
	announced := int16(s.records[i].Evidence.MaxNotAfter.Sub(epoch) / time.Minute)
	if !s.dead(i) {
		if announced < full && i == 1 && w.mayBeDeclaredDead(s) {
			return 0 // it must announce a later maximum first
		}
		return full
	}
	until := min(full, announced)
	if r := domain(v.doc).Rotation; r != nil && !r.NotBefore.IsZero() && (r.Phase == document.PhasePrepare || r.Phase == document.PhaseDistribute || r.Phase == document.PhaseIssue || r.Held) {
		until = max(until, min(full, int16(r.NotBefore.Sub(epoch)/time.Minute)))
	}
	if until <= s.now {
		return 0
	}
	return until
}

// change stores a change of the document.
func (s *state) change(f func(d *document.Document) error) error {
	next := s.doc.Clone()
	next.Version++
	if err := f(next); err != nil {
		return err
	}
	dateAdditions(next, at(s.now))
	before := s.doc
	s.doc = next
	for i := range domain(next).Authorities {
		a := &domain(next).Authorities[i]
		if old := domain(before).Authorities.Get(a.Kind, a.ID); a.Tainted != nil && a.State == document.StateActive && (old == nil || old.State != document.StateActive) {
			s.violation = fmt.Sprintf("D6: tainted %s %s became active", a.Kind, a.ID)
		}
	}
	return nil
}

func (w *model) evidence(s *state) Evidence {
	e := Evidence{LeafTTL: time.Duration(w.leafLifetime()) * time.Minute}
	if w.reader || w.polls {
		e.Floor = floor * time.Minute
	}
	if slices.Contains(w.commands, "undo") {
		e.UndoFor = modelUndoFor
	}
	for i, n := range s.published {
		if n := n; n != nil && s.doc.Logs[i].Replica == n.Replica {
			e.StatusRecords = append(e.StatusRecords, *n)
		}
	}
	w.fileEvidence(s, &e)
	return e
}

var errNothing = fmt.Errorf("nothing to do")

// leaderStep makes at most one write. A leader's crash is modeled by not taking the step.
func (w *model) leaderStep(s *state) error {
	return s.change(func(d *document.Document) error {
		e := w.evidence(s)
		now := at(s.now)
		given := d
		if w.rules.input != nil {
			given = d.Clone()
			w.rules.input(given, &e, now)
		}
		next, actions := Next(given, td, e, now)
		for _, a := range actions {
			if a.Make != nil {
				next = next.Clone()
				w.generate(next, *a.Make)
				next, _ = Next(next, td, e, now)
			}
		}
		if w.rules.output != nil {
			next = next.Clone()
			w.rules.output(d, next, now)
		}
		if next == given || (w.rules.output != nil && same(next, d)) {
			return errNothing
		}
		*d = *next
		return nil
	})
}

// same reports whether two documents have the same rotation state.
func same(a, b *document.Document) bool {
	x := domain(a)
	y := domain(b)
	if x.Generation != y.Generation || (x.Rotation == nil) != (y.Rotation == nil) || len(x.Authorities) != len(y.Authorities) {
		return false
	}
	if x.Rotation == nil {
		return true
	}
	p := *x.Rotation
	q := *y.Rotation
	same := len(p.Overrides) == len(q.Overrides) && (p.Paused == nil) == (q.Paused == nil)
	p.Overrides = nil
	q.Overrides = nil
	p.Paused = nil
	q.Paused = nil
	return same && fmt.Sprint(p) == fmt.Sprint(q)
}

// addSuccessor adds the requested successor to the document, as the leader does.
func addSuccessor(d *document.Document, m Make) {
	s := domain(d)
	s.Generation++
	under := m.Under
	enter := func(a document.Authority) {
		if m := s.Rotation.Migration; m != nil {
			a.Domain = m.To
			a.KeyRef = m.To + ":" + a.ID
		}
		s.Authorities = append(s.Authorities, a)
	}
	if m.Root {
		enter(authority(document.KindRoot, "R2", "", document.StatePrepared))
		s.Rotation.ToRoot = "R2"
		under = "R2"
	}
	enter(authority(document.KindIssuer, "I2", under, document.StatePrepared))
	s.Rotation.ToIssuer = "I2"
}

// steps returns all possible transitions, or only the one with the given label.
func (w *model) steps(s *state, only string) []step {
	var all []step
	do := func(label string, f func(n *state) bool) {
		if only != "" && label != only {
			return
		}
		n := *s
		n.violation = ""
		if f(&n) {
			if w.syncServerA(s, &n); n.violation == "" && w.source != "" && n.doc != s.doc {
				n.violation = w.checkChange(s, &n)
			}
			w.check(&n)
			all = append(all, step{label, n})
		}
	}
	r := s.dom().Rotation
	if r == nil && len(s.dom().Past) == 0 {
		for _, kind := range w.start {
			do("start "+kind, func(n *state) bool { return w.begin(n, kind) == nil })
		}
		return all // anything that can happen earlier can also happen before the leader's first step
	}
	if r == nil && w.faults == 0 && !w.mayUndo(s) {
		return all // it has finished, and no server can return late
	}
	if r != nil {
		do("drive", func(n *state) bool { return w.leaderStep(n) == nil })
	}
	if w.staleRecords {
		do("board", func(n *state) bool { n.published = n.records; return s.published != s.records })
	}
	for i := range s.srv {
		w.serverSteps(s, i, do)
		w.fileSteps(s, i, do)
	}
	w.offerSteps(s, do)
	for x := range s.con {
		if w.consumer[x] {
			w.consumerSteps(s, x, do)
		}
	}
	for _, c := range w.commands {
		if free := c == "resume" || c == "issue 100"; (r != nil || c == "undo") && (s.commandsLeft > 0 || free) {
			do(c, func(n *state) bool {
				if !free {
					n.commandsLeft--
				}
				return w.runCommand(n, c) == nil
			})
		}
	}
	do("minute", func(n *state) bool { return w.minute(n) })
	return all
}

// syncServerA makes a apply each new document and write its record immediately, which reduces the number of states.
// Only b lags.
func (w *model) syncServerA(before, n *state) {
	v := &n.srv[0]
	if w.lag || (v.doc == n.doc && v.entries == before.srv[0].entries && n.records[1] == before.records[1] && n.now == before.now) {
		return
	}
	v.doc = n.doc
	record := n.records[0]
	if w.writeRecord(n, 0); record != nil && equalRecords(record, n.records[0]) {
		n.records[0] = record
	}
	w.publishRecords(n)
}

// mayBeDeclaredDead reports whether b is or can still be declared dead. Only then do its announced times matter.
func (w *model) mayBeDeclaredDead(s *state) bool {
	b := &s.srv[1]
	return (s.faults > 0 && (strings.Contains(w.kinds, "die") || strings.Contains(w.kinds, "sleep") || strings.Contains(w.kinds, "stop"))) || !b.up || b.paused || s.dead(1)
}

func (s *state) begin(what string) error { return new(model).begin(s, what) }

// begin starts a rotation: "root" or "issuer", optionally followed by "compromised", or "migrate" with a share or a
// namespace. A last word "external" names the new root.
func (w *model) begin(s *state, what string) error {
	if where, is := strings.CutPrefix(what, "files at "); is {
		return w.startFromFiles(s, where)
	}
	q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "admin", ID: "1"}
	what, external := strings.CutSuffix(what, " external")
	if external {
		q.Root = modelRoots[newRoot].Certificate
	}
	if who, is := strings.CutPrefix(what, "migrate "); is {
		q.Migrate = &Target{Domain: newTD}
		if share, err := strconv.Atoi(who); err == nil {
			q.Migrate.Share = share
		} else {
			q.Migrate.Namespaces = []string{who}
		}
		if external {
			q.Root = modelRoots[targetRoot].Certificate
		}
		return w.startRotation(s, q)
	}
	if who, is := strings.CutPrefix(what, "root from "); is {
		q.Partial = &document.Portion{Namespaces: []string{who}}
		what = "root"
	}
	kind, compromised := strings.CutSuffix(what, " compromised")
	if compromised {
		q.Reason = document.ReasonCompromised
	}
	q.Kind = document.AuthorityKind(kind)
	return w.startRotation(s, q)
}

func (w *model) minute(n *state) bool {
	if w.prompt && w.busy(n) {
		return false
	}
	w.countOutage(n)
	n.now++
	if w.reader {
		n.age++
		if n.age > floor {
			return false // the reader always reads within the floor
		}
	}
	for x := range n.con { // after its certificate has expired, a consumer is a newcomer, which no gate can foresee
		n.con[x].unfit = n.con[x].unfit && n.con[x].until >= n.now
	}
	for i := range n.srv {
		for x := range n.srv[i].entries {
			for l := range n.srv[i].entries[x] {
				if e := &n.srv[i].entries[x][l]; e.until < n.now {
					*e = entry{}
				}
			}
		}
	}
	if w.prompt { // b's heartbeat
		w.writeRecord(n, 1)
		w.publishRecords(n)
	}
	return true
}

// runCommand applies an admin command.
func (w *model) runCommand(s *state, c string) error {
	if what, is := strings.CutPrefix(c, "start "); is {
		if r := s.dom().Rotation; r.ToRoot != newRoot {
			return fmt.Errorf("the model has no third root") // TestCompromisePreemptsAnything has one
		}
		return w.begin(s, what)
	}
	now := at(s.now)
	return s.change(func(d *document.Document) error {
		gate, override := strings.CutPrefix(c, "override ")
		who, issue := strings.CutPrefix(c, "issue ")
		switch {
		case issue:
			if share, err := strconv.Atoi(who); err == nil {
				return Issue(d, td, "admin", &share, nil, now)
			}
			return Issue(d, td, "admin", nil, []string{who}, now)
		case override:
			return Override(d, td, document.Override{Gate: gate, Because: "told", Actor: "admin"}, now)
		case c == "pause":
			return Pause(d, td, "admin", now)
		case c == programsFail:
			return pauseForFailure(d, w.evidence(s), now)
		case c == "undo" && w.rules.undo != nil:
			return w.rules.undo(d, now)
		case c == "undo":
			return undo(d, now)
		case c == "resume" && w.rules.resume != nil:
			return w.rules.resume(d, now)
		case c == "resume":
			return Resume(d, td, "admin", now)
		case c == "abort" && w.rules.abort != nil:
			return w.rules.abort(d, now)
		case c == "abort":
			return Abort(d, td, "admin", now)
		case c == "rollback" && w.rules.back != nil:
			return w.rules.back(d, now)
		case c == "rollback":
			return Rollback(d, td, "admin", now)
		}
		return fmt.Errorf("command %q", c)
	})
}

func (w *model) can(s *state, fault string) bool {
	return s.faults > 0 && strings.Contains(w.kinds, fault)
}

// serverSteps adds a server's transitions. Only b has faults: the servers are symmetric apart from their consumers.
func (w *model) serverSteps(s *state, i int, do func(string, func(*state) bool)) {
	v := &s.srv[i]
	name := serverNames[i]
	runs := v.up && !v.paused
	switch {
	case runs && s.dead(i): // it learns that it was declared dead
		do(name+" registers", func(n *state) bool { return n.register(i) })
	case runs:
		if i != 0 || w.lag {
			if v.doc != s.doc {
				do(name+" reads", func(n *state) bool { n.srv[i].doc = n.doc; return true })
			}
			do(name+" writes", func(n *state) bool {
				if w.mustKeep(s, i) && !w.rules.acknowledgesFirst {
					return false
				}
				w.writeRecord(n, i)
				w.publishRecords(n)
				return !equalRecords(s.records[i], n.records[i])
			})
		}
		if w.reader {
			do("r reads "+name, func(n *state) bool {
				n.reads = published(v.doc)
				n.age = 0
				return n.reads != s.reads || s.age != 0
			})
		}
	}
	if i == 0 {
		return
	}
	if runs && !s.dead(i) && w.can(s, "die") {
		do(name+" dies", func(n *state) bool {
			n.faults--
			n.srv[i] = server{doc: v.doc}
			return true
		})
	}
	if runs && !s.dead(i) && w.can(s, "sleep") {
		do(name+" sleeps", func(n *state) bool { n.faults--; n.srv[i].paused = true; return true })
	}
	if runs && !s.dead(i) && w.can(s, "stop") {
		do(name+" stops", func(n *state) bool {
			n.faults--
			w.writeRecord(n, i)
			w.publishRecords(n)
			n.srv[i].up = false
			n.srv[i].saved = true
			if w.rules.emptySnapshot {
				clear(n.srv[i].entries[:])
			}
			return true
		})
	}
	if v.paused {
		do(name+" wakes", func(n *state) bool { n.srv[i].paused = false; return true })
	}
	if !v.up {
		do(name+" restarts", func(n *state) bool { return w.restart(n, i) })
	}
	if !runs && !s.dead(i) {
		do(name+" declared dead", func(n *state) bool { return n.forget(i) })
	}
}

// publishRecords shows the leader the newest status records, unless the model lets it see stale ones.
func (w *model) publishRecords(s *state) {
	if !w.staleRecords {
		s.published = s.records
	}
}

func equalRecords(a, b *statusrecord.Record) bool {
	return a != nil && a.Acknowledged == b.Acknowledged && a.Evidence.Goal.Equal(b.Evidence.Goal) && a.Evidence.MaxNotAfter.Equal(b.Evidence.MaxNotAfter) && a.Evidence.Lost.Equal(b.Evidence.Lost) &&
		slices.Equal(a.Evidence.Behind, b.Evidence.Behind) && slices.Equal(a.Evidence.Settled, b.Evidence.Settled) &&
		a.Evidence.SameVerifiers(&b.Evidence) && a.Evidence.Files == b.Evidence.Files && a.Seen.Equal(b.Seen)
}

func (s *state) forget(i int) bool {
	return s.change(func(d *document.Document) error { _, err := d.Forget(serverNames[i], at(s.now)); return err }) == nil
}

// register revives a running server that was declared dead.
func (s *state) register(i int) bool {
	err := s.change(func(d *document.Document) error { d.Logs[i].DeclaredDead = nil; return nil })
	s.srv[i].doc = s.doc
	return err == nil
}

// restart starts a new process, which knows its snapshot, or else only the maximum NotAfter in its last record.
func (w *model) restart(s *state, i int) bool {
	before := s.srv[i]
	s.srv[i] = server{up: true, doc: s.doc}
	if before.saved {
		s.srv[i].entries = before.entries
		s.srv[i].lost = before.lost
	} else if n := s.records[i]; n != nil {
		s.srv[i].lost = int16(n.Evidence.MaxNotAfter.Sub(epoch) / time.Minute)
		// As in evidence.Ledger: after a stale record, the process may have signed until now.
		if s.srv[i].lost < s.now+w.leafLifetime() {
			s.srv[i].lost = s.now + w.leafLifetime() + 1
		}
	}
	if s.dead(i) {
		return s.register(i)
	}
	return true
}

func (w *model) consumerSteps(s *state, x int, do func(string, func(*state) bool)) {
	name := consumerNames[x]
	if w.podSteps(s, x, do); s.con[x].deleted {
		return
	}
	for i := range s.srv {
		v := &s.srv[i]
		if w.home[x] != 0 && w.home[x]&(1<<i) == 0 {
			continue
		}
		if c := &s.con[x]; c.until-s.now <= (w.leafLifetime()+1)/2 || c.leaf != s.signer(v.doc, x) {
			// An earlier call from a client would be a retry after a lost response.
			if until := w.signs(s, i); until > c.until || (until > 0 && x != 2 && c.leaf != s.signer(v.doc, x)) {
				do(name+" renews "+serverNames[i], func(n *state) bool {
					w.keepLoaded(n, x)
					return n.receiveLeaf(x, i, until)
				})
			}
		}
		if x == 2 || !v.up || v.paused || s.dead(i) {
			continue
		}
		if gen := int16(domain(v.doc).Generation); gen > s.con[x].known {
			do(name+" syncs "+serverNames[i], func(n *state) bool {
				c := &n.con[x]
				next := accepts(v.doc)
				if n.live(x) && next&(1<<c.leaf) == 0 {
					return false // invariant 7
				}
				c.trust = next
				c.gen = gen
				c.known = gen
				return true
			})
		}
		do(name+" reports "+serverNames[i], func(n *state) bool { return n.report(x, i, w.programOf(n, x)) })
	}
	if s.con[x].unfit {
		do(name+" is upgraded", func(n *state) bool { n.con[x].unfit = false; return true })
	}
	if x < 2 && s.con[x].incarnation == 0 && w.can(s, "forget") {
		do(name+" loses its table", func(n *state) bool {
			n.faults--
			c := &n.con[x]
			c.incarnation = 1
			c.known = 0
			c.unknown = c.until
			return true
		})
	}
}

// podSteps delete a consumer's pod, terminate it, and let each server see that.
func (w *model) podSteps(s *state, x int, do func(string, func(*state) bool)) {
	name := consumerNames[x]
	c := &s.con[x]
	if !c.deleted && w.can(s, "delete") {
		do(name+" is deleted", func(n *state) bool { n.faults--; n.con[x].deleted = true; return true })
	}
	if c.deleted && !c.terminated {
		do(name+" terminates", func(n *state) bool {
			n.con[x].terminated = true
			n.con[x].until = 0
			return true
		})
	}
	for i := range s.srv {
		if v := &s.srv[i]; v.up && v.entries[x][c.incarnation].known &&
			(c.terminated || (c.deleted && w.rules.trustsDeletion)) {
			do(serverNames[i]+" releases "+name, func(n *state) bool { n.srv[i].entries[x] = [2]entry{}; return true })
		}
	}
}

// report delivers an agent's state to a server, and returns whether that changed anything.
func (s *state) report(x, i int, program string) bool {
	c := &s.con[x]
	before := s.srv[i].entries[x][s.con[x].incarnation]
	e := &s.srv[i].entries[x][c.incarnation]
	if !s.live(x) {
		return false
	}
	*e = entry{known: true, gen: c.known, until: c.until, version: s.srv[i].doc.Version, program: program}
	if c.unknown >= s.now {
		e.gen = 0
	}
	e.held[c.key] = c.until
	return *e != before
}

// check sets s.violation if an invariant is violated. After an override, peers may reject leaves.
func (w *model) check(s *state) {
	if s.violation != "" {
		return
	}
	d := s.dom()
	active := map[document.AuthorityKind]*document.Authority{}
	for i := range d.Authorities {
		if a := &d.Authorities[i]; a.State == document.StateActive {
			if active[a.Kind] != nil {
				s.violation = "two active authorities"
			}
			active[a.Kind] = a
		}
	}
	if r, i := active[document.KindRoot], active[document.KindIssuer]; r == nil || i == nil || i.Root != r.ID {
		s.violation = "no active issuer under an active root"
		return
	}
	s.violation = wrongDomain(d, active[document.KindIssuer])
	if s.violation != "" {
		return
	}
	if d.Rotation == nil && (active[document.KindRoot].Tainted != nil || active[document.KindIssuer].Tainted != nil) {
		s.violation = "D6: a tainted authority signs, and nothing is in progress against it"
	}
	if s.violation == "" {
		s.violation = w.checkKeys(s)
	}
	if overridden(d) {
		return
	}
	s.violation = cmp.Or(s.violation, s.checkLoaded())
	for x := range s.con {
		if !s.live(x) {
			continue
		}
		if accepts(s.doc)&(1<<s.con[x].leaf) == 0 {
			s.violation = w.rejection(s, x, "who has the newest roots")
		}
		for y := range s.con {
			if s.live(y) && (s.con[y].trust&(1<<s.con[x].leaf) == 0 || (s.con[y].unfit && s.con[x].leaf == 1)) {
				s.violation = w.rejection(s, x, consumerNames[y])
			}
		}
		if w.reader && s.reads&(1<<s.con[x].leaf) == 0 {
			s.violation = w.rejection(s, x, "the reader")
		}
	}
}

// wrongDomain describes a violation of a migration's rules: the CA takes the new name exactly when the old root is
// removed, and all identities move only when an admin says so.
func wrongDomain(d *document.DomainState, signs *document.Authority) string {
	r := d.Rotation
	if r != nil && r.Partial != nil && !r.Back && signs.ID == r.ToIssuer && r.Partial.Share < All &&
		r.Reason != document.ReasonCompromised {
		return "everybody gets certificates under the new root, and no admin said so"
	}
	if r != nil && r.Migration != nil && !r.Back && signs.ID == r.ToIssuer && r.Migration.Share < All {
		return "everybody gets certificates of the new domain, and no admin said so"
	}
	first := onSide(d, document.KindRoot, 0)
	switch present := d.CurrentDomain(td).String(); {
	case first != nil && present != td.String():
		return fmt.Sprintf("the CA is called %s, and its old root is still there", present)
	case first == nil && present != certified(onSide(d, document.KindRoot, 1)):
		return fmt.Sprintf("the CA is called %s, and its old root is gone", present)
	}
	return ""
}

func (w *model) rejection(s *state, x int, who string) string {
	leaf := issuerIDs[s.con[x].leaf]
	inv := "invariant 4"
	if onSide(s.dom(), document.KindIssuer, s.con[x].leaf) == nil {
		inv = "invariant 5"
	}
	return fmt.Sprintf("%s: %s presents a leaf of %s, and %s does not accept it", inv, consumerNames[x], leaf, who)
}

func overridden(d *document.DomainState) bool {
	return (d.Rotation != nil && len(d.Rotation.Overrides) > 0) || (len(d.Past) > 0 && len(d.Past[0].Overrides) > 0)
}
