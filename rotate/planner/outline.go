package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// outliner lists the phases of a rotation, with what each does and waits for, and estimates their durations.
type outliner struct {
	config    *Config
	checker   *Checker
	readers   *Readers
	lifetimes *lifetimes
	restarts  *restartPlans
}

// outline returns a plan without notes. Notes inspect every agent, which is too expensive for a status that is polled
// every second.
func (ol *outliner) outline(doc *document.Document, q Request, now time.Time) (Plan, error) {
	c := ol.config
	if q.Kind != document.KindRoot && q.Kind != document.KindIssuer {
		return Plan{}, fmt.Errorf("the kind of rotation must be %q or %q, not %.40q",
			document.KindRoot, document.KindIssuer, q.Kind)
	}
	if err := ol.checker.CheckSupported(q); err != nil {
		return Plan{}, err
	}
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		return Plan{}, err
	}
	root, err := doc.Active(c.Domain, document.KindRoot)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{FromIssuer: issuer.ID}
	if q.replacesRoot() {
		p.FromRoot = root.ID
		p.Phases = ol.rootPhases(q.Reason, now)
		if q.Migrate != nil {
			p.Phases = ol.migrationPhases(p.Phases, doc.CurrentDomain(c.Domain), q.Migrate)
		} else if q.Partial != nil {
			p.Phases = partialPhases(p.Phases)
		}
	} else {
		p.Phases = ol.issuerPhases(q.Reason, now)
		if !root.HasKey() {
			p.Phases[0].Does = "asks the parent CA for a new issuer under the same root, with a new key"
			p.Phases[1].WaitsFor = append(p.Phases[1].WaitsFor, "the parent CA has signed the new issuer")
		}
	}
	for i := range p.Phases {
		if x := &p.Phases[i]; x.Phase == document.PhaseReissue && q.Reason.Urgent() {
			x.Least = time.Second
			x.Does = "agents are told to renew at once, at a pace that leaves room for new pods"
			if q.Reason == document.ReasonCompromised {
				x.Does += "; renewal with a certificate of a tainted issuer is refused, so they must present a token"
			}
		}
	}
	ol.planFileReaders(p.Phases, doc, q, now)
	ol.readers.planSecrets(p.Phases, q, now)
	addRestarts(p.Phases, ol.restarts.foresee(doc, q, now))
	if q.Migrate != nil {
		ol.planTokens(p.Phases, doc)
	}
	return p, nil
}

// distributePhase plans the phase distribute. Issuer rotations wait for readers too, because published copies include
// CRLs.
func (ol *outliner) distributePhase(
	does, consumers string, reason document.Reason, longest time.Duration,
) PlannedPhase {
	floor := ol.readers.floor(reason)
	p := PlannedPhase{
		Phase: document.PhaseDistribute, Does: does, WaitsFor: []string{"each server has the new document", consumers},
		Least: max(floor.length, 0), Most: max(longest, floor.length+propagationEstimate),
	}
	if floor.length > 0 {
		p.WaitsFor = append(p.WaitsFor, floor.explain(
			"readers that cannot acknowledge (federated peers, ConfigMaps) have had "+text.Duration(floor.length)))
	}
	return p
}

// rootPhases returns the planned phases of a rotation of the root.
func (ol *outliner) rootPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := ol.lifetimes.longest(now)
	consumers := "each agent and its consumers have acknowledged the new bundle; other clients have renewed, or their " +
		"certificates have expired"
	distribute := ol.distributePhase("distributes a bundle with both roots; the old issuer keeps signing",
		consumers, reason, longest)
	reissue := PlannedPhase{
		Phase: document.PhaseReissue, Does: "certificates of the old root's issuers are replaced as they are renewed",
		WaitsFor: []string{"each consumer has acknowledged a certificate under the new root, or its old one has expired",
			"if a server is cut off, the certificates that it may have signed have expired"},
		Least: ol.lifetimes.typical() / 2, Most: longest,
	}
	return []PlannedPhase{
		{Phase: document.PhasePrepare, Does: "creates a new root and an issuer under it, with new keys",
			WaitsFor: []string{"the key store"}},
		distribute,
		{Phase: document.PhaseActivate, Does: "the new issuer takes over signing",
			WaitsFor: []string{"each server signs with it"}, Most: propagationEstimate},
		reissue,
		{Phase: document.PhaseRetire, Does: "removes the old root from the bundle",
			WaitsFor: []string{"each server has the new document", consumers}, Most: longest},
	}
}

// issuerPhases returns the planned phases of a rotation of the issuer, which has no phase retire.
func (ol *outliner) issuerPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := ol.lifetimes.longest(now)
	return []PlannedPhase{
		{Phase: document.PhasePrepare, Does: "creates a new issuer under the same root, with a new key",
			WaitsFor: []string{"the key store"}},
		ol.distributePhase("distributes the new issuer's CRL; the old issuer keeps signing",
			"each agent and its consumers have acknowledged it; other clients have renewed, or their certificates "+
				"have expired", reason, longest),
		{Phase: document.PhaseActivate, Does: "the new issuer takes over signing",
			WaitsFor: []string{"each server signs with it"}, Most: propagationEstimate},
		{Phase: document.PhaseReissue, Least: ol.lifetimes.typical() / 2, Most: longest,
			Does: "certificates of the old issuer are replaced as they are renewed; its CRL is published until " +
				"they expire",
			WaitsFor: []string{
				"each consumer has acknowledged a certificate of the new issuer, or its old one has expired"}},
	}
}

// migrationPhases adapts the planned phases of a root rotation to a migration.
func (ol *outliner) migrationPhases(all []PlannedPhase, from trust.Domain, t *phases.Target) []PlannedPhase {
	const pinned = "each client that asks for identities by name, such as ztunnel, has asked for the new names"
	issue := PlannedPhase{
		Phase: document.PhaseIssue, Does: fmt.Sprintf(
			"issues certificates of %s to the identities that you select, and of %s to the rest; both are trusted",
			t.Domain, from),
		WaitsFor: []string{"you to move all identities with `chancery trust migrate issue --share 100`", pinned},
	}
	if t.Share >= phases.All {
		issue.Does = "all identities get the new domain at once; use `start --share N` or `--namespace NS` to move " +
			"only some"
		issue.WaitsFor = []string{pinned}
	}
	all = slices.Clone(all)
	for i := range all {
		p := &all[i]
		switch p.Phase {
		case document.PhasePrepare:
			p.Does = fmt.Sprintf("creates a root for %s and an issuer under it, with new keys", t.Domain)
		case document.PhaseDistribute:
			p.Does = fmt.Sprintf(
				"distributes the roots of both domains, each trusted for its own identities; certificates are still "+
					"issued in %s", from)
			if floor := ol.config.MigrationFloor; floor > p.Least {
				p.Least = floor
				p.WaitsFor = append(p.WaitsFor, "policies and secure naming have had time to accept the new domain")
			}
		case document.PhaseActivate:
			p.Does = fmt.Sprintf("all certificates are issued in %s", t.Domain)
		case document.PhaseReissue:
			p.Does = fmt.Sprintf("certificates of %s are replaced as they are renewed", from)
		case document.PhaseRetire:
			p.Does = fmt.Sprintf(
				"removes the root of %s from the bundle and deletes its keys; the trust domain is now %s", from,
				t.Domain)
		}
	}
	at := slices.IndexFunc(all, func(p PlannedPhase) bool { return p.Phase == document.PhaseActivate })
	return slices.Insert(all, at, issue)
}

// planTokens adds the gate tokens to the planned phases of a migration.
func (ol *outliner) planTokens(all []PlannedPhase, doc *document.Document) {
	ttl := ol.config.TokenTTL
	signsTokens := len(doc.Of(ol.config.Domain).JWTKeys) > 0
	for i := range all {
		if p := &all[i]; p.Phase == document.PhaseReissue && signsTokens {
			p.WaitsFor = append(slices.Clip(p.WaitsFor), "the JWT-SVIDs of the old trust domain have expired")
			p.Least = max(p.Least, ttl)
			p.Most = max(p.Most, ttl+propagationEstimate)
		}
	}
}

// planFileReaders adds the waits for programs that read files to the planned phases.
func (ol *outliner) planFileReaders(all []PlannedPhase, doc *document.Document, q Request, now time.Time) {
	polling := readersTime{source: phases.ReadersSetting}
	if !q.Reason.Urgent() {
		polling.length = ol.readers.pollingWait(doc, q, now)
	}
	for i := range all {
		p := &all[i]
		t := polling
		switch {
		case p.Phase == document.PhaseDistribute:
			p.Least = max(p.Least, t.length)
		case p.Phase == document.PhaseReissue && q.replacesRoot():
			t = t.atLeast(ol.readers.fileReadersTime(doc, q, now))
			p.Least += t.length
		default:
			continue
		}
		if t.length > 0 {
			p.WaitsFor = append(slices.Clip(p.WaitsFor), t.explain(phases.FileReadersDone(p.Phase, t.length)))
			p.Most += t.length
		}
	}
}

// partialPhases adds the phase issue to the planned phases of a root rotation.
func partialPhases(all []PlannedPhase) []PlannedPhase {
	at := slices.IndexFunc(all, func(p PlannedPhase) bool { return p.Phase == document.PhaseActivate })
	return slices.Insert(slices.Clone(all), at, PlannedPhase{
		Phase:    document.PhaseIssue,
		Does:     "the new issuer signs for the identities that you select, and the old one for the rest",
		WaitsFor: []string{"you to move all identities with `chancery rotate issue --share 100`"},
	})
}
