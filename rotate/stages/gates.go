package stages

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Names of gates. Those that Risk knows can be overridden.
const (
	GateSuccessor  = "successor"  // there are keys and certificates to go on with
	GateReplicas   = "replicas"   // each replica works by the document in which the phase began
	GateConsumers  = "consumers"  // everybody who was handed a certificate has what the phase asks for, or holds no valid one any more
	GateReaders    = "readers"    // those who only read roots have had the time for it
	GateStragglers = "stragglers" // certificates have ended that replicas may have signed which nobody can ask any more
	GateWait       = "wait"       // certificates have ended that servers which were cut off may have signed
	GateFiles      = "files"      // plugged-in files have left the predecessor out
	GateShare      = "share"      // an admin has let all identities have certificates of the new domain
	GateIssuers    = "issuers"    // issuers have ended that servers below have under the old root
	GateRestarts   = "restarts"   // pods with Linkerd proxies have restarted with the roots of the phase
)

// maxWaiting bounds the words of a gate.
const maxWaiting = 20

// Gate is what a phase waits for. Have and Want are for people; a set that is empty passes a gate, never a sum.
type Gate struct {
	Name       string
	Passed     bool
	Overridden bool
	Have, Want uint64
	Waiting    []string  // who or what is missing, and why; some of them
	Until      time.Time // when it passes at the latest by itself, if nothing changes; zero: not known
	omitted       int       // that Waiting would have
}

// Gates returns the gates of the phase that the rotation of a trust domain is in; none without one.
func Gates(d *document.Document, td trust.Domain, e Evidence, now time.Time) []Gate {
	v := newView(d, td, e, now)
	if v == nil {
		return nil
	}
	return v.gates()
}

// gates returns all that must have passed before the next phase.
func (v *view) gates() []Gate {
	var all []Gate
	switch v.r.Phase {
	case document.PhasePrepare:
		all = []Gate{v.successor()}
	case document.PhaseDistribute:
		all = []Gate{v.successor(), v.replicas(), v.restarts(), v.consumers(), v.readers(), v.stragglers(), v.issuers(),
			v.spireHasRoot()}
	case document.PhaseIssue:
		all = []Gate{v.successor(), v.share()}
		if v.goal.PinnedOnly {
			all = append(all, v.restarts(), v.consumers())
		}
	case document.PhaseActivate:
		all = []Gate{v.successor(), v.replicas()}
	case document.PhaseReissue:
		all = []Gate{v.successor(), v.restarts(), v.consumers(), v.stragglers(), v.wait(), v.files(), v.issuers(),
			v.spireLeftRoot()}
	case document.PhaseRetire:
		all = []Gate{v.replicas(), v.restarts(), v.consumers(), v.stragglers()}
	default: // of a version to come
		all = []Gate{{Name: GateSuccessor, Waiting: []string{fmt.Sprintf("phase %.40q is unknown to this version",
			v.r.Phase)}}}
	}
	all = slices.DeleteFunc(all, func(g Gate) bool { return g.Name == "" })
	for i := range all {
		g := &all[i]
		if !g.Passed && v.overridden(g.Name) {
			g.Passed, g.Overridden = true, true
		}
		v.limitByDeadline(g)
		if keep := min(len(g.Waiting), maxWaiting); len(g.Waiting)-keep+g.omitted > 0 {
			g.Waiting, g.omitted = append(g.Waiting[:keep:keep], fmt.Sprintf("and %d more", len(g.Waiting)-keep+g.omitted)), 0
		}
	}
	return all
}

// overridden reports whether somebody's word stands for a gate. It stands for one phase, and not for the same one after a rollback or a
// restore.
func (v *view) overridden(gate string) bool {
	return slices.ContainsFunc(v.r.Overrides, func(o document.Override) bool {
		return o.Gate == gate && o.Phase == v.r.Phase && !o.Time.Before(v.r.Since) && Risk(o.Phase, gate) != ""
	})
}

// lacksSuccessor reports whether something must be made, or come, before the successor can be distributed.
func (v *view) lacksSuccessor() bool {
	root := v.r.Kind == document.KindRoot && v.s.Get(document.KindRoot, v.r.ToRoot) == nil
	return root || v.r.Reason != document.ReasonFiles && v.s.Get(document.KindIssuer, v.r.ToIssuer) == nil
}

// successor is a gate only while something is amiss: what is to follow must be there, untainted, and from the phase activate on in use.
func (v *view) successor() Gate {
	g := Gate{Name: GateSuccessor}
	root, issuer := v.s.Get(document.KindRoot, v.r.ToRoot), v.s.Get(document.KindIssuer, v.r.ToIssuer)
	files := v.r.Reason == document.ReasonFiles
	active := v.r.Phase == document.PhaseActivate || v.r.Phase == document.PhaseReissue
	switch {
	case v.r.Kind != document.KindRoot && v.r.Kind != document.KindIssuer:
		g.Waiting = []string{fmt.Sprintf("rotation kind %.40q is unknown to this version", v.r.Kind)}
	case v.r.Kind == document.KindRoot && root == nil:
		g.Waiting = []string{"the new root has not been created yet" + v.leaderLag()}
	case issuer == nil && files && v.r.Phase == document.PhaseDistribute:
		g.Waiting = []string{"once all consumers trust the new root, replace the certificate and key in the plugged-in files with " +
			"an issuer under it"}
	case issuer == nil && !(files && v.r.Phase == document.PhasePrepare):
		g.Waiting = []string{"the new issuer has not been created yet" + v.leaderLag()}
	case issuer != nil && v.r.Kind == document.KindRoot && issuer.RootID() != root.ID:
		g.Waiting = []string{fmt.Sprintf("issuer %s is not under root %s", issuer.ID, root.ID)}
	case root != nil && root.Tainted != nil || issuer != nil && issuer.Tainted != nil:
		g.Waiting = []string{"the successor is tainted"}
	case active && (issuer.State != document.StateActive || root != nil && root.State != document.StateActive):
		g.Waiting = []string{fmt.Sprintf("issuer %s is not active", issuer.ID)}
	default:
		return Gate{}
	}
	return g
}

// behindDriver says in words if the replica that takes the steps does not go by this document, as one that is down or too old to read it.
func (v *view) leaderLag() string {
	if v.d.Driver == nil {
		return ""
	}
	name := v.d.Driver.Replica
	switch n := v.record(name); {
	case n == nil:
		return fmt.Sprintf(": the leader, replica %s, has not reported its status", name)
	case n.Acknowledged < v.r.Version:
		return fmt.Sprintf(": the leader, replica %s, has document version %d; the phase began with %d",
			name, n.Acknowledged, v.r.Version)
	}
	return ""
}

// note returns the note of a replica; nil if there is none.
func (v *view) record(replica string) *board.Note {
	for i := range v.e.Notes {
		if v.e.Notes[i].Replica == replica {
			return &v.e.Notes[i]
		}
	}
	return nil
}

// replicas waits until each that lives works by the document in which the phase began (decision D4).
func (v *view) replicas() Gate {
	g := Gate{Name: GateReplicas}
	for _, l := range v.d.Live() {
		g.Want++
		if n := v.record(l.Replica); n == nil {
			g.Waiting = append(g.Waiting, fmt.Sprintf("replica %s has not reported its status yet", l.Replica))
		} else if n.Acknowledged < v.r.Version {
			g.Waiting = append(g.Waiting, fmt.Sprintf("replica %s has document version %d; the phase began with %d",
				l.Replica, n.Acknowledged, v.r.Version))
		} else {
			g.Have++
		}
	}
	g.Passed = g.Want > 0 && g.Have == g.Want // a document without replicas is none that anybody works by
	return g
}

// vouches reports whether a note's sets are about what this phase asks for. What was learnt before its version was taken over is in
// them, and whoever was served later got what that version has.
func (v *view) coversPhase(n *board.Note) bool {
	return n != nil && n.Acknowledged >= v.r.Version && n.Evidence.Goal.Equal(v.goal)
}

// consumers waits until nobody is behind by any note that vouches, and each live replica has one. Notes of the dead count as well: what
// they say stays true. A consumer counts until the last certificate ends that it may hold (decisions D1, D2).
func (v *view) consumers() Gate {
	g := Gate{Name: GateConsumers}
	silent := false
	for _, l := range v.d.Live() {
		if n := v.record(l.Replica); !v.coversPhase(n) {
			silent = true
			g.Waiting = append(g.Waiting, fmt.Sprintf("replica %s has not reported its consumers yet", l.Replica))
		} else {
			g.Want += n.Evidence.Total
		}
	}
	behind := v.lagging()
	for _, b := range behind {
		if g.Until = later(g.Until, b.Until.Add(clockSkew)); silent {
			g.Until = time.Time{}
		}
	}
	n := uint64(len(behind))
	g.Want = max(g.Want, n)
	g.Have = g.Want - n
	lines := v.describeLagging(behind)
	g.Waiting, g.omitted = append(g.Waiting, lines...), len(behind)-len(lines)
	if slices.ContainsFunc(lines, needsAction) {
		g.Until = time.Time{}
	}
	g.Passed = !silent && n == 0 && len(v.d.Live()) > 0
	for _, n := range v.phaseRecords() { // those whom nobody can name count as well (decision D2)
		if until := n.Evidence.Lost.Add(clockSkew); !n.Evidence.Lost.IsZero() && v.now.Before(until) {
			g.Passed = false
			g.Waiting = append(g.Waiting, fmt.Sprintf(
				"replica %s has lost track of some consumers, after a restart or because there are too many; they "+
					"count until %s", n.Replica, stamp(n.Evidence.Lost)))
			if !silent && !slices.ContainsFunc(lines, needsAction) {
				g.Until = later(g.Until, until)
			}
		}
	}
	return g
}

// behind merges the sets of the notes that vouch, sorted by consumer. Another replica cannot settle a consumer that is
// connected to a live replica and reports itself as behind, because that report is newer.
func (v *view) lagging() []board.Behind {
	var all []board.Behind
	settled := map[uint64]bool{}
	for _, n := range v.phaseRecords() {
		live, set := v.isLive(n.Replica), make([]board.Behind, 0, len(n.Evidence.Behind))
		for _, b := range n.Evidence.Behind {
			if b.Here = b.Here && live; v.now.Before(b.Until.Add(clockSkew)) {
				set = append(set, b)
			}
		}
		all = union(all, set)
		for _, c := range n.Evidence.Settled {
			settled[c] = true
		}
	}
	return slices.DeleteFunc(all, func(b board.Behind) bool { return !b.Here && settled[b.Consumer] })
}

// union merges two sets that are sorted by consumer. One that is in both counts until the later time.
func union(a, b []board.Behind) []board.Behind {
	if len(a) == 0 {
		return b
	}
	out := make([]board.Behind, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		switch x, y := a[0], b[0]; {
		case x.Consumer < y.Consumer:
			out, a = append(out, x), a[1:]
		case x.Consumer > y.Consumer:
			out, b = append(out, y), b[1:]
		default:
			x.Until, x.Here = later(x.Until, y.Until), x.Here || y.Here
			out, a, b = append(out, x), a[1:], b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// reportsTo reports whether a note lists a consumer as behind by the consumer's own report.
func selfReported(n *board.Note, consumer uint64) bool {
	i, found := slices.BinarySearchFunc(n.Evidence.Behind, consumer,
		func(b board.Behind, c uint64) int { return cmp.Compare(b.Consumer, c) })
	return found && n.Evidence.Behind[i].Here
}

func (v *view) isLive(replica string) bool {
	return slices.ContainsFunc(v.d.Live(), func(l document.LogState) bool { return l.Replica == replica })
}

// voices returns the notes that vouch, of replicas that are listed.
func (v *view) phaseRecords() []*board.Note {
	var all []*board.Note
	names := map[string]bool{}
	for _, l := range v.d.Logs {
		if n := v.record(l.Replica); !names[l.Replica] && v.coversPhase(n) {
			all = append(all, n)
		}
		names[l.Replica] = true
	}
	return all
}

// words describes at most maxWaiting of the consumers that are behind, those with a reason first.
func (v *view) describeLagging(behind []board.Behind) []string {
	why, records := map[uint64]string{}, v.phaseRecords()
	for _, n := range records {
		for _, l := range n.Evidence.Sample {
			// The consumer's own report overrides what another replica infers.
			if selfReported(n, l.Consumer) ||
				!slices.ContainsFunc(records, func(o *board.Note) bool { return selfReported(o, l.Consumer) }) {
				why[l.Consumer] = fmt.Sprintf("%s: %s", l.Name, l.Why)
			}
		}
	}
	order := func(a, b board.Behind) int {
		return cmp.Or(cmp.Compare(displayRank(why[a.Consumer]), displayRank(why[b.Consumer])), a.Until.Compare(b.Until), cmp.Compare(a.Consumer, b.Consumer))
	}
	var first []board.Behind // in order
	for _, b := range behind {
		if len(first) == maxWaiting && order(b, first[maxWaiting-1]) > 0 {
			continue
		}
		i, _ := slices.BinarySearchFunc(first, b, order)
		first = slices.Insert(first[:min(len(first), maxWaiting-1)], min(i, maxWaiting-1), b)
	}
	var out []string
	for _, b := range first {
		name := why[b.Consumer]
		if name == "" {
			name = fmt.Sprintf("consumer %016x", b.Consumer)
		}
		if !needsAction(name) {
			name = fmt.Sprintf("%s (counts until %s)", name, stamp(b.Until))
		}
		out = append(out, name)
	}
	return out
}

func needsAction(reason string) bool { return strings.Contains(reason, ": "+board.NeedsAction) }

// rank orders consumers for display: those that need action, then those with a reason, then the rest.
func displayRank(reason string) int {
	switch {
	case needsAction(reason):
		return 0
	case reason != "":
		return 1
	}
	return 2
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// readers waits for those who read roots and cannot say so, from when the last replica had the new ones to give (decision D3).
func (v *view) readers() Gate {
	if v.e.Floor <= 0 {
		return Gate{}
	}
	g := Gate{Name: GateReaders}
	if v.r.Spread.IsZero() {
		g.Waiting = append(slices.Clone(v.e.Unpublished), fmt.Sprintf(
			"readers of published roots need %s from when every replica has the roots and they are published",
			v.e.Floor))
		return g
	}
	g.Until = v.r.Spread.Add(v.e.Floor + clockSkew)
	if g.Passed = !v.now.Before(g.Until); !g.Passed {
		g.Waiting = []string{"readers of published roots have until " + stamp(g.Until)}
	}
	return g
}

// stragglers waits for what dead replicas may have signed for consumers whom nobody else knows (decision D2). One whose note
// vouches has said all: whom it served later was given what the phase asks for.
func (v *view) stragglers() Gate {
	g := Gate{Name: GateStragglers, Passed: true}
	names := map[string]bool{}
	for _, l := range v.d.Live() {
		names[l.Replica] = true
	}
	for i := range v.d.Logs {
		l := &v.d.Logs[i]
		if l.DeclaredDead == nil {
			continue
		}
		until, why := v.stragglersUntil(l, names[l.Replica])
		if !v.now.Before(until) {
			continue
		}
		g.Passed, g.Until = false, later(g.Until, until)
		g.Waiting = append(g.Waiting, fmt.Sprintf("replica %s was declared dead; %s until %s", l.Replica, why, stamp(until)))
	}
	if g.Passed {
		return Gate{}
	}
	return g
}

// straggles returns until when certificates may be valid that a dead replica signed. A paused one may wake, and sign by the document
// that it knew: no longer than that document's earliest end of the old root, which was a window ahead at most (decision D4).
func (v *view) stragglersUntil(dead *document.LogState, replaced bool) (until time.Time, why string) {
	n, at := v.record(dead.Replica), dead.DeclaredDead.Add(deadGrace)
	resumed := at.Add(max(signingWindow(v.e.LeafTTL), v.announcedLifetime(n)) + clockSkew)
	switch {
	case replaced: // the note is that of a live replica of its name, which has taken over what its own said
		return resumed, "if it is still running, its certificates may be valid"
	case v.coversPhase(n):
		return time.Time{}, ""
	case n == nil && v.e.LeafTTL <= 0:
		return at.Add(ca.LeafTTLLimit + clockSkew), "it left no status record, and its certificates may be valid"
	case n == nil:
		return later(at.Add(v.e.LeafTTL+clockSkew), resumed), "it left no status record, and its certificates may be valid"
	}
	return later(n.Evidence.Stragglers(v.goal).Add(clockSkew), resumed), "certificates that only it tracked may be valid"
}

// span is how far ahead a replica announced what it signed, as it wrote its note: one that is cut off from the store goes on to sign
// certificates of that life until it ends, beyond what lies in the store.
func (v *view) announcedLifetime(n *board.Note) time.Duration {
	if n == nil || n.Seen.IsZero() || n.Evidence.Ahead.IsZero() {
		return 0
	}
	limit := v.e.LeafTTL
	if limit <= 0 {
		limit = ca.LeafTTLLimit
	}
	return min(n.Evidence.Ahead.Sub(n.Seen), limit)
}

// wait keeps the root until nothing is valid that a server may have signed under it which the store did not confirm (decision D4).
func (v *view) wait() Gate {
	if v.r.Kind != document.KindRoot {
		return Gate{}
	}
	if !v.mayBeCutOff() {
		return Gate{Name: GateWait, Passed: true}
	}
	g := Gate{Name: GateWait, Until: v.r.NotBefore.Add(clockSkew)}
	if g.Passed = !v.now.Before(g.Until); !g.Passed {
		g.Waiting = []string{"a server that was cut off may have signed under the old root until " + stamp(g.Until)}
		if v.now.Sub(v.r.Since) < deadGrace && v.stragglers().Name == "" { // healthy replicas report within seconds
			g.Until, g.Waiting = time.Time{}, []string{"not every server has reported yet"}
		}
	}
	return g
}

// mayBeCutOff reports whether some replica may have signed certificates that no note lists. A replica that vouches for
// this phase has stopped signing under the old root and has listed every holder.
func (v *view) mayBeCutOff() bool {
	silent := func(l document.LogState) bool { return !v.coversPhase(v.record(l.Replica)) }
	return slices.ContainsFunc(v.d.Live(), silent) || v.stragglers().Name != ""
}

// files waits for the last step of a change of plugged-in files (decision D7).
func (v *view) files() Gate {
	if v.r.Reason != document.ReasonFiles {
		return Gate{}
	}
	g := Gate{Name: GateFiles, Passed: !slices.Contains(v.e.Files, v.r.FromRoot)}
	if !g.Passed {
		g.Waiting = []string{"remove the old root from the plugged-in files: root " + v.r.FromRoot}
	}
	return g
}

// issuers waits for servers below. What they sign is worth nothing once the root above them has left; and what they serve knows their
// roots alone, which are pinned there, so that it refuses what the successor signs. Neither is heard of here.
func (v *view) issuers() Gate {
	g := Gate{Name: GateIssuers}
	for _, root := range v.s.LeavingRoots() {
		for _, x := range document.DownstreamUnder(v.s.Below, root, v.now.Add(-clockSkew)) {
			g.Until = later(g.Until, x.Until.Add(clockSkew))
			g.Waiting = append(g.Waiting, fmt.Sprintf(
				"downstream server %s has an issuer under root %s, which it pins, until %s", x.To, x.Root, stamp(x.Until)))
		}
	}
	if len(g.Waiting) == 0 {
		return Gate{}
	}
	return g
}

// Risk says what an admin risks who overrides a gate in a phase; empty where that cannot be.
func Risk(p document.Phase, gate string) string {
	retire := "some consumers keep trusting the old root; clients that cannot renew stay locked out, and are no " +
		"longer reported"
	restart := "Linkerd proxies without the new root cannot renew, and reject peers under it"
	return map[document.Phase]map[string]string{
		document.PhaseDistribute: {
			GateReplicas: "lagging servers distribute bundles without the new root, and their consumers reject the new " +
				"certificates",
			GateConsumers:  "lagging consumers reject certificates of the new root or issuer",
			GateReaders:    "lagging readers reject certificates under the new root",
			GateStragglers: "consumers known only to a dead server may reject certificates of the new root or issuer",
			GateIssuers:    "workloads of downstream servers reject certificates under the new root until they trust it",
			GateSPIRE:      "SPIRE's workloads reject certificates under the new root",
			GateRestarts:   restart,
		},
		document.PhaseIssue: {
			GateConsumers: "clients that ask for the old trust domain by name, such as ztunnel, cannot renew and lose all traffic",
			GateRestarts:  restart,
		},
		document.PhaseActivate: {GateReplicas: "lagging servers keep signing with the old issuer; those certificates are rejected once it is retired"},
		document.PhaseReissue: {
			GateConsumers:  "lagging consumers present certificates that all peers reject",
			GateStragglers: "consumers known only to a dead server may present certificates that all peers reject",
			GateIssuers:    "all peers reject the certificates of downstream servers until those have a new issuer",
			GateSPIRE:      "peers reject the certificates that SPIRE signs under the old root",
			GateRestarts:   restart,
		},
		document.PhaseRetire: {
			GateReplicas: retire, GateConsumers: retire, GateStragglers: retire,
			GateRestarts: "Linkerd proxies keep trusting the old root until their pods restart",
		},
	}[p][gate]
}

// active returns the active authority of a kind; nil if there is none.
func (v *view) active(kind document.AuthorityKind) *document.Authority {
	for i := range v.s.Authorities {
		if a := &v.s.Authorities[i]; a.Kind == kind && a.State == document.StateActive {
			return a
		}
	}
	return nil
}
