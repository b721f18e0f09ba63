package controller

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Plan describes what a rotation would do.
type Plan struct {
	FromRoot, FromIssuer string   // IDs of the authorities that would be replaced
	Notes                []string // what an admin should know beforehand
	Phases               []PlannedPhase
	NewRoot              string   // Generate or a fingerprint; empty if the root stays
	Breaks               []string // what the new root is certain to break
}

// PlannedPhase is a phase of a Plan. Least and Most estimate its duration, and are zero if that is negligible.
type PlannedPhase struct {
	Phase       document.Phase
	Does        string
	WaitsFor    []string
	Least, Most time.Duration
}

// propagationEstimate is how long a new document takes to reach all servers and connected agents.
const propagationEstimate = 15 * time.Second

// maxSilence is the greatest age of a healthy replica's status record.
const maxSilence = 5 * statusrecord.HeartbeatInterval / 2

// Plan describes what a rotation would do and how long each phase may take, without changing anything. It returns an
// error if the rotation is impossible.
func (m *Manager) Plan(q Request) (Plan, error) {
	doc := m.config.Authority.Document()
	now := time.Now()
	root, err := m.knownRoot(q) // first, as in Start. It does not ask the parent, which would sign.
	if err != nil && (!errors.Is(err, errNotOffered) || m.config.Parent == nil) {
		return Plan{}, err
	}
	p, err := m.outline(doc, q, now)
	if err == nil && q.Migrate != nil {
		err = m.checkMigration(doc, q.Migrate)
	}
	if err == nil && q.Partial != nil {
		err = new(document.Rotation).SetPortion(*q.Partial)
	}
	if err == nil && q.replacesRoot() {
		err = m.planNewRoot(&p, doc, q, root, now)
	}
	if err != nil {
		return Plan{}, err
	}
	p.Breaks = slices.Concat(p.Breaks, m.migrationBreaks(q.Migrate), m.crossBreaks(q))
	extendPhase(p.Phases, document.PhaseDistribute, now, m.lostUntil())
	extendPhase(p.Phases, document.PhaseDistribute, now, phases.StragglersUntil(doc, m.evidence(), now))
	p.Notes = append(p.Notes, m.keyTypeNotes(doc, q)...)
	m.planAlgorithms(&p, doc, q, now)
	for _, w := range m.Prospect(q).Later { // for callers that read only the notes
		if w.Lasts == 0 {
			p.Notes = append(p.Notes, w.Why)
		}
	}
	p.Notes = append(m.planNotes(doc, q, now), p.Notes...)
	return p, nil
}

// planNewRoot checks the root that a request names, and describes it. root is nil if it is generated or not known yet.
func (m *Manager) planNewRoot(p *Plan, doc *document.Document, q Request, root *x509.Certificate, now time.Time) error {
	if err := m.checkFollowed(doc, root, m.newDomain(q.Migrate), now); err != nil {
		return err
	}
	p.NewRoot = q.NewRoot.String()
	switch {
	case p.NewRoot == Generate:
		p.Notes = append(p.Notes, fmt.Sprintf("the new root gets a new key (%s)", m.config.Authority.KeyLocation()))
		return nil
	case root == nil:
		p.Notes = append(p.Notes, fmt.Sprintf(
			"the parent CA has not offered root %s to this server yet; the start asks it, and fails if it has "+
				"another root", p.NewRoot))
	default:
		p.Notes = append(p.Notes, fmt.Sprintf("the new root is %q (%s), and expires at %s",
			root.Subject, p.NewRoot, text.Time(root.NotAfter)))
	}
	p.Notes = append(p.Notes, m.chainNotes(doc, root, now)...)
	p.Breaks = m.breaks(m.knownPath(root))
	if doc.Of(m.config.Domain).NeedsIntermediate(now) {
		p.Notes = append(p.Notes, "the new issuer also signs those of the downstream clusters, so it needs path length 1, "+
			"and their chains have one more CA certificate than this CA's")
	}
	p.Phases[0].Does = "adds the new root, whose key stays elsewhere"
	p.Phases[0].WaitsFor = nil
	p.Phases[1].WaitsFor = append(p.Phases[1].WaitsFor,
		"an issuer under the new root has come from the plugged-in files, the parent CA or an import")
	if root == nil || doc.Rotating(m.config.Domain) != nil {
		return nil
	}
	return phases.Start(doc.Clone(), m.config.Domain, phases.Request{
		Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "plan", ID: "plan", Root: root,
	}, now)
}

// outline returns a plan without notes. Notes inspect every agent, which is too expensive for a status that is polled
// every second.
func (m *Manager) outline(doc *document.Document, q Request, now time.Time) (Plan, error) {
	c := m.config
	kind := q.Kind
	reason := q.Reason
	if kind != document.KindRoot && kind != document.KindIssuer {
		return Plan{}, fmt.Errorf("the kind of rotation must be %q or %q, not %.40q",
			document.KindRoot, document.KindIssuer, kind)
	}
	if err := m.checkSupported(q); err != nil {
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
	compromised := reason == document.ReasonCompromised
	if kind == document.KindRoot || compromised {
		p.FromRoot = root.ID
		p.Phases = m.rootPhases(reason, now)
		if q.Migrate != nil {
			p.Phases = m.migrationPhases(p.Phases, doc.CurrentDomain(c.Domain), q.Migrate)
		} else if q.Partial != nil {
			p.Phases = partialPhases(p.Phases)
		}
	} else {
		p.Phases = m.issuerPhases(reason, now)
		if !root.HasKey() {
			p.Phases[0].Does = "asks the parent CA for a new issuer under the same root, with a new key"
			p.Phases[1].WaitsFor = append(p.Phases[1].WaitsFor, "the parent CA has signed the new issuer")
		}
	}
	for i := range p.Phases {
		if x := &p.Phases[i]; x.Phase == document.PhaseReissue && reason.Urgent() {
			x.Least = time.Second
			x.Does = "agents are told to renew at once, at a pace that leaves room for new pods"
			if compromised {
				x.Does += "; renewal with a certificate of a tainted issuer is refused, so they must present a token"
			}
		}
	}
	m.planFileReaders(p.Phases, doc, q, now)
	if q.Migrate != nil {
		m.planTokens(p.Phases, doc)
	}
	return p, nil
}

// longestLifetime estimates how long current and soon-to-be-issued certificates can block a gate. It uses what the
// replicas have announced, capped at what the profiles allow.
func (m *Manager) longestLifetime(now time.Time) time.Duration {
	lifetime := m.typicalLifetime()
	for _, n := range m.config.StatusRecords() {
		lifetime = max(lifetime, n.Evidence.MaxNotAfter.Sub(now))
		for _, b := range n.Evidence.Behind {
			lifetime = max(lifetime, b.Until.Sub(now))
		}
	}
	return min(lifetime, max(m.config.LeafTTL, m.typicalLifetime())).Round(time.Second)
}

func (m *Manager) typicalLifetime() time.Duration {
	if m.config.Profile != nil {
		return m.config.Profile.DefaultTTL()
	}
	return cmp.Or(m.config.Typical, m.config.LeafTTL)
}

// distributePhase plans the phase distribute. Issuer rotations wait for readers too, because published copies include
// CRLs.
func (m *Manager) distributePhase(does, consumers string, reason document.Reason, longest time.Duration) PlannedPhase {
	floor := m.floor(reason)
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

func (m *Manager) rootPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := m.longestLifetime(now)
	consumers := "each agent and its consumers have acknowledged the new bundle; other clients have renewed, or their " +
		"certificates have expired"
	distribute := m.distributePhase("distributes a bundle with both roots; the old issuer keeps signing",
		consumers, reason, longest)
	reissue := PlannedPhase{
		Phase: document.PhaseReissue, Does: "certificates of the old root's issuers are replaced as they are renewed",
		WaitsFor: []string{"each consumer has acknowledged a certificate under the new root, or its old one has expired",
			"if a server is cut off, the certificates that it may have signed have expired"},
		Least: m.typicalLifetime() / 2, Most: longest,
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

func (m *Manager) issuerPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := m.longestLifetime(now)
	return []PlannedPhase{
		{Phase: document.PhasePrepare, Does: "creates a new issuer under the same root, with a new key",
			WaitsFor: []string{"the key store"}},
		m.distributePhase("distributes the new issuer's CRL; the old issuer keeps signing",
			"each agent and its consumers have acknowledged it; other clients have renewed, or their certificates "+
				"have expired", reason, longest),
		{Phase: document.PhaseActivate, Does: "the new issuer takes over signing",
			WaitsFor: []string{"each server signs with it"}, Most: propagationEstimate},
		{
			Phase: document.PhaseReissue,
			Does: "certificates of the old issuer are replaced as they are renewed; its CRL is published until they " +
				"expire",
			WaitsFor: []string{
				"each consumer has acknowledged a certificate of the new issuer, or its old one has expired",
			},
			Least: m.typicalLifetime() / 2, Most: longest,
		},
	}
}

// maxNamed bounds the names in a note.
const maxNamed = 5

// planNotes returns what an admin should know beforehand, apart from the waits.
func (m *Manager) planNotes(doc *document.Document, q Request, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	kind := q.Kind
	reason := q.Reason
	if q.Migrate != nil {
		notes = m.migrationNotes(doc, q.Migrate.Domain)
	}
	if reason == document.ReasonCompromised && m.config.Propagation > m.config.Floor {
		add("programs that read roots from a ConfigMap or ClusterTrustBundle are not waited for, and may reject new "+
			"certificates for up to %s; set rotation.readers to wait for them", text.Duration(m.config.Propagation))
	}
	if r := doc.Rotating(m.config.Domain); r != nil && reason == document.ReasonCompromised {
		add("rotation %s, in phase %s, would be preempted, and its new keys replaced too", r.ID, r.Phase)
	} else if r != nil {
		add("rotation %s of the %s is in progress, in phase %s; another can start when it finishes",
			r.ID, r.Kind, r.Phase)
	}
	if reason == document.ReasonCompromised {
		add("the old authority is tainted immediately and permanently: abort and rollback cannot make it sign " +
			"again")
		if kind == document.KindIssuer {
			add("with a compromised issuer its root is replaced, too. A root CRL that lists the issuer would not " +
				"help: Envoy checks only the leaf (only_verify_leaf_cert_crl), and Go clients check no CRLs. Only " +
				"verifiers that check the whole chain, like OpenSSL with X509_V_FLAG_CRL_CHECK_ALL, would see it")
		} else if root, err := doc.Active(m.config.Domain, document.KindRoot); err == nil && !root.HasKey() {
			add("the external root can never return. If only an issuer's key was stolen, pass --issuer and " +
				"--new-root, so that the root can be readmitted later")
		}
		add("until the old root is removed from a bundle, its consumers accept certificates forged with the " +
			"stolen key; --deadline limits how long the rotation waits for consumers that do not respond")
		add("within 30 s of the old root's removal, Chancery's proxies close the connections that it authenticated, " +
			"honest ones too: they drain HTTP connections, and close the others over 15 s")
	}
	if kind == document.KindRoot || reason == document.ReasonCompromised {
		if m.config.Authority.UsesFiles() {
			add("the key of the plugged-in issuer is sealed into the state for the rotation")
		}
		notes = append(notes, m.crossNotes(doc, q, now)...)
		add("%s", m.undoNote(doc, q))
		deadline := "retire"
		if reason == document.ReasonCompromised {
			deadline = "activate, when the server stops using the old root"
		}
		copies := "serverRoots of new agents"
		if m.serves(verifiers.Istio) || m.serves(verifiers.Ztunnel) {
			copies += ", CA_ROOT_CA of Istio's agents and ztunnel"
		}
		add("replace any copies of roots.pem (%s) after distribute begins and before %s", copies, deadline)
	}
	if m.config.IgnoresCRLs != nil && reason == document.ReasonCompromised {
		if blind := m.config.IgnoresCRLs(); len(blind) > 0 {
			named := strings.Join(blind[:min(len(blind), maxNamed)], "; ")
			if len(blind) > maxNamed {
				named += "; and others"
			}
			add("some consumers may not enforce CRLs, and so accept a revoked certificate of the old issuer until it "+
				"expires or its root is removed: %s", named)
		}
	}
	return notes
}

// serves reports whether any replica has a consumer that runs a program.
func (m *Manager) serves(program string) bool {
	runs := func(c statusrecord.VerifierCount) bool { return verifiers.Parse(c.Verifier).Program == program }
	if m.config.Verifiers != nil && slices.ContainsFunc(m.config.Verifiers(time.Now()), runs) {
		return true
	}
	return slices.ContainsFunc(m.config.StatusRecords(), func(n statusrecord.Record) bool {
		return slices.ContainsFunc(n.Evidence.Verifiers, runs)
	})
}
