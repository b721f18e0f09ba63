package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file lists the gates of each phase, and has those that concern the replicas and the successor. The other gates
// have their own files.

// Gate names. The package comment explains what each protects, and Risk which can be overridden.
const (
	GateSuccessor  = "successor"  // the successor exists, is untainted, and is active from activate on
	GateReplicas   = "replicas"   // every live replica has applied the document that began the phase
	GateConsumers  = "consumers"  // every consumer has reached the phase's goal, or its certificates have expired
	GateReaders    = "readers"    // readers that cannot acknowledge roots have had time to fetch them, or a new SVID
	GateStragglers = "stragglers" // certificates from dead replicas have expired
	GateWait       = "wait"       // certificates from replicas that were cut off from the store have expired
	GateFiles      = "files"      // the old root has been removed from the plugged-in files
	GateShare      = "share"      // an admin has moved all identities to the new trust domain
	GateIssuers    = "issuers"    // downstream servers have completed the phase, or their issuers have expired
	GateRestarts   = "restarts"   // pods with Linkerd proxies have restarted with the roots of the phase
)

// maxWaiting is how many lines of Gate.Waiting are kept.
const maxWaiting = 20

// Gate is a condition that must hold before a rotation leaves its phase. Have and Want are for display: the consumers
// gate passes when the set of lagging consumers is empty, never by comparing counts.
//
// Within this package, a Gate without a name means that the gate does not apply.
type Gate struct {
	Name       string
	Passed     bool
	Overridden bool
	Have, Want uint64
	Waiting    []string  // what is missing and why; a last line counts what is not listed
	Until      time.Time // when it passes at the latest if nothing changes; zero if unknown
	omitted    int       // lines that were left out of Waiting
	rejected   bool      // it waits for consumers that are known to reject the successor
	responding bool      // it waits for a connected downstream server or sibling

	waits    []wait.Wait // Waiting in structured form; see completeWaits
	expected time.Time   // when it should pass, if it has no Until
}

// Gates returns the gates of the current phase of a trust domain's rotation, or nil if none is in progress.
func Gates(d *document.Document, td trust.Domain, e Evidence, now time.Time) []Gate {
	v := newView(d, td, e, now)
	if v == nil {
		return nil
	}
	return v.gates()
}

// gates returns the gates that must all pass at the same time for the phase to finish.
func (v *view) gates() []Gate {
	var all []Gate
	switch v.r.Phase {
	case document.PhasePrepare:
		all = []Gate{v.successor()}
	case document.PhaseDistribute:
		all = []Gate{v.successor(), v.replicas(), v.restarts(), v.consumers(), v.readers(), v.stragglers(), v.issuers(),
			v.spireHasRoot(), v.verifiers(), v.chain(), v.parent(), v.siblings()}
	case document.PhaseIssue:
		all = []Gate{v.successor(), v.share(), v.verifiers()}
		if v.goal.PinnedOnly {
			all = append(all, v.restarts(), v.consumers(), v.issuers(), v.parent())
		}
	case document.PhaseActivate:
		all = []Gate{v.successor(), v.replicas()}
	case document.PhaseReissue:
		all = []Gate{v.successor(), v.restarts(), v.consumers(), v.readers(), v.stragglers(), v.wait(), v.files(),
			v.issuers(), v.spireLeftRoot(), v.verifiers(), v.tokens(), v.parent(), v.siblings()}
	case document.PhaseRetire:
		all = []Gate{v.replicas(), v.restarts(), v.consumers(), v.stragglers(), v.issuers()}
	default: // written by a newer version: never advance
		all = []Gate{{Name: GateSuccessor, Waiting: []string{fmt.Sprintf("phase %.40q is unknown to this version",
			v.r.Phase)}}}
	}
	all = slices.DeleteFunc(all, func(g Gate) bool { return g.Name == "" })
	for i := range all {
		g := &all[i]
		if !g.Passed && v.overridden(g.Name) {
			g.Passed = true
			g.Overridden = true
		}
		v.limitByDeadline(g)
		if keep := min(len(g.Waiting), maxWaiting); len(g.Waiting)-keep+g.omitted > 0 {
			g.Waiting = append(g.Waiting[:keep:keep], fmt.Sprintf("and %d more", len(g.Waiting)-keep+g.omitted))
			g.omitted = 0
		}
		v.completeWaits(g)
	}
	return all
}

// overridden reports whether a gate has a valid override. An override applies to one phase, and not to a repetition of
// that phase after a rollback or a restore, which starts at a later Since.
func (v *view) overridden(gate string) bool {
	return slices.ContainsFunc(v.r.Overrides, func(o document.Override) bool {
		// --force overrides GateChain when the rotation starts, which is before the phase.
		current := !o.Time.Before(v.r.Since) || gate == GateChain
		return o.Gate == gate && o.Phase == v.r.Phase && current && Risk(o.Phase, gate) != ""
	})
}

// lacksSuccessor reports whether the successor must still be created or imported before it can be distributed. An
// external root is distributed before its issuer arrives.
func (v *view) lacksSuccessor() bool {
	root := v.r.Kind == document.KindRoot && v.s.Authorities.Get(document.KindRoot, v.r.ToRoot) == nil
	return root || (!v.s.Succession().ExternalSuccessor() && v.s.Succession().Successor() == nil)
}

// successor checks that the successor exists, is untainted and, from activate on, is active. The gate appears only when
// it fails.
func (v *view) successor() Gate {
	g := Gate{Name: GateSuccessor}
	if v.r.Phase == document.PhasePrepare {
		g.expected = v.promptly()
	}
	root := v.s.Authorities.Get(document.KindRoot, v.r.ToRoot)
	issuer := v.s.Succession().Successor()
	external := v.s.Succession().ExternalSuccessor()
	active := v.r.Phase == document.PhaseActivate || v.r.Phase == document.PhaseReissue
	tainted := func(a *document.Authority) bool { return a != nil && a.Tainted != nil }
	inactive := func(a *document.Authority) bool { return a != nil && a.State != document.StateActive }
	switch {
	case v.r.Kind != document.KindRoot && v.r.Kind != document.KindIssuer:
		g.Waiting = []string{fmt.Sprintf("rotation kind %.40q is unknown to this version", v.r.Kind)}
	case v.r.Kind == document.KindRoot && root == nil:
		g.Waiting = []string{"the new root has not been created yet" + v.leaderLag()}
	case issuer == nil && external && v.r.Phase == document.PhaseDistribute:
		g.Waiting = []string{v.awaitedIssuer()}
	case issuer == nil && !(external && v.r.Phase == document.PhasePrepare):
		g.Waiting = []string{"the new issuer has not been created yet" + v.leaderLag()}
	case issuer != nil && v.r.Kind == document.KindRoot && issuer.RootID() != root.ID:
		g.Waiting = []string{fmt.Sprintf("issuer %s is not under root %s", issuer.ID, root.ID)}
	case tainted(root) || tainted(issuer):
		g.Waiting = []string{"the new root or issuer is tainted"}
	case active && (inactive(issuer) || inactive(root)):
		g.Waiting = []string{fmt.Sprintf("issuer %s is not active", issuer.ID)}
	default:
		return Gate{}
	}
	return g
}

// leaderLag explains a missing successor if the leader has not applied the phase's document, for example because it is
// down. Otherwise it returns "".
func (v *view) leaderLag() string {
	if v.d.Leader == nil {
		return ""
	}
	name := v.d.Leader.Replica
	switch n := v.record(name); {
	case n == nil:
		return fmt.Sprintf(": the leader, replica %s, has not reported its status", name)
	case n.Acknowledged < v.r.Version:
		return fmt.Sprintf(": the leader, replica %s, has document version %d; the phase began with %d",
			name, n.Acknowledged, v.r.Version)
	}
	return ""
}

// record returns a replica's status record, or nil if it has none.
func (v *view) record(replica string) *statusrecord.Record {
	for i := range v.e.StatusRecords {
		if v.e.StatusRecords[i].Replica == replica {
			return &v.e.StatusRecords[i]
		}
	}
	return nil
}

// replicas waits until every live replica has applied the document version that began the phase (decision D4).
func (v *view) replicas() Gate {
	g := Gate{Name: GateReplicas}
	for _, l := range v.d.Live() {
		g.Want++
		if n := v.record(l.Replica); n == nil {
			g.add(v.forReplica(l.Replica, "has not reported its status yet"))
		} else if n.Acknowledged < v.r.Version {
			g.add(v.forReplica(l.Replica, "has document version %d; the phase began with %d", n.Acknowledged, v.r.Version))
		} else {
			g.Have++
		}
	}
	g.Passed = g.Want > 0 && g.Have == g.Want // a document without live replicas proves nothing
	return g
}

// coversPhase reports whether a status record is valid evidence for this phase: its replica has applied the phase's
// document, and computed its sets for the phase's goal. Consumers that it served earlier are then in those sets if they
// lag, and those that it serves later get what the phase requires. So such a record stays valid however old it is.
func (v *view) coversPhase(n *statusrecord.Record) bool {
	return n != nil && n.Acknowledged >= v.r.Version && n.Evidence.Goal.Equal(v.goal)
}

// stragglers waits for the certificates that dead replicas may have issued to consumers that no status record lists
// (decision D2). The gate appears only while it waits.
//
// It does not wait for a replica that the recovery from a theft has retired, because that would protect the thief's
// certificates too. The agents that return report what they hold, and the consumers gate waits for that.
func (v *view) stragglers() Gate {
	g := Gate{Name: GateStragglers, Passed: true}
	names := collect.Set(v.d.Live(), func(l document.LogState) string { return l.Replica })
	for i := range v.d.Logs {
		l := &v.d.Logs[i]
		if l.DeclaredDead == nil || v.retired(l) || v.leavesConsumersOf(l) {
			continue
		}
		until, why := v.stragglersUntil(l, names[l.Replica])
		if !v.now.Before(until) {
			continue
		}
		g.Passed = false
		g.Until = clock.Later(g.Until, v.absenceLimit()(until))
		who := "replica " + l.Replica
		if names[l.Replica] {
			who = "an earlier instance of " + who
		}
		g.Waiting = append(g.Waiting, fmt.Sprintf("%s was declared dead; %s until %s", who, why, text.Time(until)))
	}
	if g.Passed {
		return Gate{}
	}
	return g
}

// retired reports whether a dead replica is from before the last recovery from a theft.
func (v *view) retired(dead *document.LogState) bool {
	for _, s := range v.d.Domains {
		if r := s.Recovered; r != nil {
			return slices.Contains(r.Logs, dead.Key) || (dead.Key == "" && !dead.DeclaredDead.After(r.Time))
		}
	}
	return false
}

// StragglersUntil returns until when the replicas that were declared dead would hold up a rotation that starts now, or
// zero if they would not.
func StragglersUntil(d *document.Document, e Evidence, now time.Time) time.Time {
	return (&view{d: d, e: e, now: now}).uncovered().stragglers().Until // no status record covers a future phase
}

// stragglersUntil returns when the last unlisted certificate of a dead replica expires, and a reason for display.
// Replaced is set if a live replica has the same name.
//
// A replica that was declared dead may only be paused or cut off, and keep signing with its stale document. That
// document caps certificates at its Rotation.NotBefore, which is at most one signing window ahead (decision D4). The
// wait covers that window, the lifetime that the replica announced, and the maximum NotAfter in its last record.
func (v *view) stragglersUntil(dead *document.LogState, replaced bool) (until time.Time, why string) {
	n := v.record(dead.Replica)
	at := dead.DeclaredDead.Add(deadGrace)
	lastIfRunning := at.Add(max(signingWindow(v.e.LeafTTL), v.announcedLifetime(n)) + clockSkew)
	switch {
	case replaced: // the record now belongs to the live replica, which has inherited the dead one's evidence
		return lastIfRunning, "if it is still running, its certificates may be valid"
	// Its record lists every lagging consumer, and the consumers gate waits for those.
	case v.coversPhase(n):
		return time.Time{}, ""
	case n == nil && v.e.LeafTTL <= 0:
		return at.Add(ca.LeafTTLLimit + clockSkew), "it left no status record, and its certificates may be valid"
	case n == nil:
		return clock.Later(at.Add(v.e.LeafTTL+clockSkew), lastIfRunning),
			"it left no status record, and its certificates may be valid"
	}
	return clock.Later(n.Evidence.Stragglers(v.goal).Add(clockSkew), lastIfRunning),
		"certificates that only it tracked may be valid"
}

// announcedLifetime returns how far ahead of its last status record a replica announced its maximum NotAfter. A replica
// that is cut off from the store keeps signing certificates of that lifetime until it stops, so they can outlive the
// maximum in the stored record.
func (v *view) announcedLifetime(n *statusrecord.Record) time.Duration {
	if n == nil || n.Seen.IsZero() || n.Evidence.MaxNotAfter.IsZero() {
		return 0
	}
	return min(n.Evidence.MaxNotAfter.Sub(n.Seen), v.longestLeaf())
}

// wait keeps the old root until Rotation.NotBefore if some replica may be cut off from the store. Such a replica signs
// nothing under the old root that expires later (decision D4).
func (v *view) wait() Gate {
	if v.r.Kind != document.KindRoot {
		return Gate{}
	}
	if v.keepsKey() {
		return v.earlierLeaves()
	}
	if !v.mayBeCutOff() {
		return Gate{Name: GateWait, Passed: true}
	}
	g := v.timed(GateWait, v.r.NotBefore.Add(clockSkew),
		"a server that was cut off may have signed under the old root until ")
	// Healthy replicas report within seconds.
	if !g.Passed && v.now.Sub(v.r.Since) < deadGrace && v.stragglers().Name == "" {
		g.Until = time.Time{}
		g.expected = v.promptly()
		g.Waiting = []string{"not every server has reported yet"}
	}
	return g
}

// mayBeCutOff reports whether some replica may have signed certificates that no record lists. A replica whose record
// covers this phase has stopped signing under the old root, and has listed every holder. An admin who overrides the
// gate stragglers has given up the certificates of the dead ones.
func (v *view) mayBeCutOff() bool {
	awaitsDead := v.stragglers().Name != "" && !v.overridden(GateStragglers)
	return awaitsDead || v.hasSilentReplica()
}

// hasSilentReplica reports whether some live replica has no record that covers the phase.
func (v *view) hasSilentReplica() bool {
	silent := func(l document.LogState) bool { return !v.coversPhase(v.record(l.Replica)) }
	return slices.ContainsFunc(v.d.Live(), silent)
}

// timed returns a gate that passes at a fixed time. That time completes the sentence why.
func (v *view) timed(name string, until time.Time, why string) Gate {
	g := Gate{Name: name, Until: until, Passed: !v.now.Before(until)}
	if !g.Passed {
		g.Waiting = []string{why + text.Time(until)}
	}
	return g
}

// files waits for the last step of a change of plugged-in files: the removal of the old root (decision D7).
func (v *view) files() Gate {
	if v.r.Reason != document.ReasonFiles || v.r.Back {
		return Gate{}
	}
	g := Gate{Name: GateFiles, Passed: !slices.Contains(v.e.Files, v.r.FromRoot)}
	if !g.Passed {
		g.Waiting = []string{"remove the old root from the plugged-in files: root " + v.r.FromRoot}
	}
	return g
}

// Risk describes what can break if an admin overrides a gate in a phase. It returns "" if the gate cannot be
// overridden.
func Risk(p document.Phase, gate string) string {
	retire := "some consumers keep trusting the old root; clients that cannot renew stay locked out, and are no " +
		"longer reported"
	unfit := "consumers that cannot verify the new chain reject every peer that presents it"
	early := "other clusters may reject this cluster's certificates under the new root"
	chain := "the named workloads cannot renew, all SVIDs expire with the new root, or programs that check crl.pem " +
		"reject their peers"
	restart := "Linkerd proxies without the new root cannot renew, and reject peers under it"
	return map[document.Phase]map[string]string{
		document.PhaseDistribute: {
			GateReplicas: "lagging servers distribute bundles without the new root, and their consumers reject the new " +
				"certificates",
			GateConsumers:  "lagging consumers reject certificates of the new root or issuer",
			GateReaders:    "lagging readers reject certificates of the new root or issuer",
			GateStragglers: "consumers known only to a dead server may reject certificates of the new root or issuer",
			GateIssuers:    "workloads of downstream servers reject certificates under the new root until they trust it",
			GateParent:     early,
			GateSiblings:   "workloads of siblings reject certificates of the new root or issuer",
			GateSPIRE:      "SPIRE's workloads reject certificates under the new root",
			GateChain:      chain,
			GateRestarts:   restart,
			GateVerifiers:  unfit,
		},
		document.PhaseIssue: {
			GateConsumers: "clients that ask for the old trust domain by name, such as ztunnel, cannot renew and lose all traffic",
			GateIssuers:   "downstream servers keep issuing under the old root until their own gates pass",
			GateParent:    early,
			GateRestarts:  restart,
			GateVerifiers: unfit,
		},
		document.PhaseActivate: {GateReplicas: "lagging servers keep signing with the old issuer; those " +
			"certificates are rejected once it is retired"},
		document.PhaseReissue: {
			GateConsumers:  "lagging consumers present certificates that all peers reject",
			GateReaders:    "programs that have not read their new files present certificates that all peers reject",
			GateStragglers: "consumers known only to a dead server may present certificates that all peers reject",
			GateIssuers:    "all peers reject the certificates of downstream servers until those have a new issuer",
			GateParent:     "this cluster rejects the certificates that other clusters still have under the old root",
			GateSiblings:   "this CA's workloads reject the certificates that siblings have under the old root",
			GateSPIRE:      "peers reject the certificates that SPIRE signs under the old root",
			GateTokens:     "unexpired JWT-SVIDs of the old trust domain are rejected",
			GateRestarts:   restart,
			GateVerifiers:  unfit,
		},
		document.PhaseRetire: {
			GateReplicas: retire, GateConsumers: retire, GateStragglers: retire,
			GateIssuers:  "lagging downstream servers keep trusting the old root until they catch up",
			GateRestarts: "Linkerd proxies keep trusting the old root until their pods restart",
		},
	}[p][gate]
}

// active returns the active authority of a kind, or nil.
func (v *view) active(kind document.AuthorityKind) *document.Authority {
	for i := range v.s.Authorities {
		if a := &v.s.Authorities[i]; a.Kind == kind && a.State == document.StateActive {
			return a
		}
	}
	return nil
}
