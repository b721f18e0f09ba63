package planner

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// maxSilence is the greatest age of a healthy replica's status record.
const maxSilence = 5 * statusrecord.HeartbeatInterval / 2

// A phase that waits for nothing takes about this long. Several replicas must also confirm each other's consumers.
const (
	singleStep = 2 * time.Second
	sharedStep = 8 * time.Second
)

// Prospects foresees what the gates of later phases will wait for. The ledgers do that for the consumers.
type Prospects struct {
	config      *Config
	outliner    *outliner
	readers     *Readers
	absent      *absentWaits
	lifetimes   *lifetimes
	linkerd     *LinkerdPods
	restarts    *restartPlans
	algorithms  *algorithmCheck
	cross       *CrossSigning
	crossAdvice *CrossAdvice
}

// Prospect returns what can be foreseen of a rotation that starts now. It has no phases if none can.
func (pr *Prospects) Prospect(q Request) wait.Prospect {
	doc := pr.config.Authority.Document()
	now := time.Now()
	p, _ := pr.outliner.outline(doc, q, now)
	return pr.combine(doc, q, p.Phases, append(pr.laterWaits(doc, q, now), pr.successorWaits(doc, q, now)...))
}

// Remaining returns what can be foreseen of the rest of the rotation in progress.
func (pr *Prospects) Remaining(s *Status) wait.Prospect {
	doc := pr.config.Authority.Document()
	at := slices.IndexFunc(s.Phases, func(p PlannedPhase) bool { return p.Phase == s.Rotation.Phase })
	if at < 0 {
		return wait.Prospect{}
	}
	q := requestOf(s.Rotation)
	return pr.combine(doc, q, s.Phases[at:], pr.laterWaits(doc, q, time.Now()))
}

// combine combines the planned phases with the foreseen waits. It drops the waits of the first phase, which is either
// the current one, whose gates show them, or prepare.
func (pr *Prospects) combine(doc *document.Document, q Request, planned []PlannedPhase, all foreseen) wait.Prospect {
	now := time.Now()
	p := wait.Prospect{
		Step: singleStep, Polling: pr.readers.pollingWait(doc, q, now), AbsentUntil: pr.absent.until(doc, q, now),
	}
	if len(doc.Live()) > 1 {
		p.Step = sharedStep
	}
	if pr.config.Distributor != nil {
		p.ReissueTime = pr.config.Distributor.ReissueTime()
	}
	p.Phases = collect.Map(planned, func(x PlannedPhase) string { return string(x.Phase) })
	for _, w := range all {
		if slices.Index(p.Phases, w.Phase) > 0 {
			w.Expected = w.Until
			p.Later = append(p.Later, phases.Complete(*w))
		}
	}
	return p
}

// laterWaits returns the waits that follow from the settings, the document and the status records.
func (pr *Prospects) laterWaits(doc *document.Document, q Request, now time.Time) (f foreseen) {
	f = pr.replicaWaits(doc, q, now)
	isPartial := q.Partial != nil && q.Partial.Share < phases.All
	if t := q.Migrate; t != nil {
		isPartial = t.Share < phases.All
	}
	if floor := pr.readers.floorOf(q); floor.length > 0 {
		f.add(document.PhaseDistribute, phases.GateReaders,
			floor.explain("readers of published roots get %s to fetch them"),
			text.Duration(floor.length)).Lasts = floor.length + phases.GateMargin
	}
	if floor := pr.readers.fileReadersTime(doc, q, now); floor.length > 0 {
		w := phases.FileReadersWait(document.PhaseReissue, floor.length)
		w.Why = floor.explain(w.Why)
		f = append(f, &w)
	}
	if isPartial {
		f.add(document.PhaseIssue, phases.GateShare, "the phase issue lasts until you have moved all identities")
	}
	if ttl := pr.config.TokenTTL; q.Migrate != nil && ttl > 0 && len(doc.Of(pr.config.Domain).JWTKeys) > 0 {
		f.add(document.PhaseReissue, phases.GateTokens, "JWT-SVIDs of the old trust domain may be valid for %s",
			text.Duration(ttl)).Lasts = ttl + phases.GateMargin
	}
	if q.replacesRoot() {
		f = slices.Concat(f, pr.outsideWaits(doc, q, now), pr.readers.secretWaits(q, now))
	}
	return f
}

// replicaWaits returns the waits for replicas that are silent, dead, or have lost track of consumers.
func (pr *Prospects) replicaWaits(doc *document.Document, q Request, now time.Time) (f foreseen) {
	e := phases.Evidence{StatusRecords: pr.config.StatusRecords.All(), LeafTTL: pr.config.LeafTTL}
	for _, l := range doc.Live() {
		var silence string
		at := slices.IndexFunc(e.StatusRecords, func(n statusrecord.Record) bool { return n.Replica == l.Replica })
		switch {
		case at < 0:
			silence = "has never reported"
		case e.StatusRecords[at].Stopped():
			silence = "is stopped"
		case now.Sub(e.StatusRecords[at].Seen) > maxSilence:
			silence = "last reported at " + text.Time(e.StatusRecords[at].Seen)
		default:
			continue
		}
		w := wait.ForSilentReplica(l.Replica, silence+"; every gate waits for it")
		w.Phase = string(document.PhaseDistribute)
		w.Gate = phases.GateReplicas
		f = append(f, &w)
	}
	limit := pr.absent.silenceLimit(doc, q, now)
	if until := phases.StragglersUntil(doc, e, now); until.After(now) {
		w := f.add(document.PhaseDistribute, phases.GateStragglers,
			"certificates of a replica that was declared dead may be valid until %s", text.Time(until))
		w.Until = limited(until, limit)
	}
	switch until := pr.lifetimes.lostUntil(); {
	case !until.After(now) || q.Deadline != 0:
	case limited(until, limit).Before(until):
		f.add(document.PhaseDistribute, phases.GateConsumers, "a replica has no record of some of its consumers, as "+
			"after the loss of the store, so the rotation waits for them until %s", text.Time(limit)).Until = limit
	default:
		w := f.add(document.PhaseDistribute, phases.GateConsumers, "a replica has no record of some of its consumers, as "+
			"after the loss of the store, so the rotation waits for their certificates to expire, until %s", text.Time(until))
		w.Until = until
		if q.Reason == document.ReasonCompromised {
			w.Why += ". The stolen key stays trusted for that long; --deadline shortens the wait"
		}
	}
	return f
}

// outsideWaits returns the waits of a root rotation for other CAs, restarts and its admin. One that recurs is given for the
// last phase that it holds.
func (pr *Prospects) outsideWaits(doc *document.Document, q Request, now time.Time) foreseen {
	s := doc.Of(pr.config.Domain)
	f := downstreamWaits(s, pr.absent.until(doc, q, now), now)
	if s.Followed != nil {
		f.add(document.PhaseDistribute, phases.GateSPIRE, "gate spire waits until `chancery spire share` has given SPIRE "+
			"the new root; SPIRE's workloads keep trusting the old root until it expires, even if it is compromised")
	}
	restarts := pr.restarts.foresee(doc, q, now)
	f = append(f, restartWaits(restarts)...)
	if pr.config.Linkerd != nil {
		f = append(f, pr.linkerd.restartWaits(doc, q, restarts.Covered, now)...)
	}
	if q.Reason == document.ReasonFiles {
		f.add(document.PhaseReissue, phases.GateFiles, "the old root stays until you remove it from the plugged-in files")
	}
	if pr.config.Siblings != nil {
		future := *s
		future.Rotation = &document.Rotation{Kind: document.KindRoot, Phase: document.PhaseReissue}
		if g, _ := pr.config.Siblings.Gate(&future, now); g.Want > 0 {
			f.add(document.PhaseReissue, phases.GateSiblings, "each sibling CA has to rotate too")
		}
	}
	if root, err := doc.Active(pr.config.Domain, document.KindRoot); err == nil {
		for _, x := range document.DownstreamUnder(s.DownstreamIssuers, root.ID, now) {
			f.add(document.PhaseDistribute, phases.GateIssuers, "downstream server %s has an issuer under this root and "+
				"pins the root; gate issuers waits until that issuer expires, at %s or later if it is renewed",
				x.To, text.Time(x.Until))
		}
	}
	return f
}

// successorWaits returns the waits that depend on the successor. Once that exists, the gates show them.
func (pr *Prospects) successorWaits(doc *document.Document, q Request, now time.Time) (f foreseen) {
	if q.replacesRoot() && q.NewRoot.String() != Generate {
		f.add(document.PhaseDistribute, phases.GateSuccessor,
			"an issuer under the new root has to come from the plugged-in files, the parent CA or an import")
	}
	_, needs := pr.algorithms.plannedNeeds(doc, q)
	for _, d := range pr.algorithms.risks(doc, needs&^pr.algorithms.activeNeeds(doc), now) {
		f.add(document.PhaseDistribute, phases.GateVerifiers, "gate verifiers would wait: %s", d.Text)
	}
	if !pr.cross.willServeCross(doc, q) {
		return f
	}
	if java := pr.crossAdvice.crossRejecters(doc, now); len(java) > 0 && java[0].Rejects {
		f.add(document.PhaseDistribute, phases.GateVerifiers,
			"gate verifiers would wait until the cross-certificate is stopped").Run(stopCommand)
	}
	return f
}

// downstreamWaits tells an admin which clusters a root rotation includes. absentUntil may be zero.
func downstreamWaits(s *document.DomainState, absentUntil, now time.Time) (f foreseen) {
	following := 0
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if !x.Counts(now) {
			continue
		}
		following++
		if now.Sub(x.Contact) > document.SilentAfter && len(f) < maxNamed {
			until := phases.ClusterAwaitedUntil(x, absentUntil)
			w := f.add(document.PhaseDistribute, phases.GateIssuers, "cluster %s is silent; gate issuers waits for it until %s",
				s.Downstream.Name(x), text.Time(until))
			w.Who = "cluster " + s.Downstream.Name(x)
			w.Until = until
			w.Remedy = "start its servers, or let them reach this CA"
			w.Risk("chancery downstream forget "+s.Downstream.Name(x), "its workloads may lose their connections")
		}
	}
	if following > 0 {
		f.add(document.PhaseRetire, phases.GateIssuers, "this includes %s; gate issuers waits for the gates of each",
			text.Count(following, "downstream cluster"))
	}
	return f
}
