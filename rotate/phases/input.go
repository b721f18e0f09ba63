package phases

import (
	"crypto/x509"
	"math"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// Evidence is the input of the gates, apart from the document and the time.
type Evidence struct {
	// StatusRecords holds the newest known status record of each replica, including this one and those declared dead.
	StatusRecords []statusrecord.Record
	// Floor is how long readers that cannot acknowledge roots need to fetch them (decision D3); 0 if there are none.
	Floor time.Duration
	// Polling is how long programs that poll their files may need to read them; 0 if the admin has decided on Floor.
	Polling time.Duration
	// Unpublished names the published copies of the roots that the leader has not updated yet. The wait for readers
	// starts only when it is empty.
	Unpublished []string
	// LoadingCRLs is set while Istio's sidecars may lack the CRL of a new issuer, of this CA or of another.
	LoadingCRLs bool
	// LeafTTL is the longest leaf lifetime of any profile.
	LeafTTL time.Duration
	// Files holds the IDs of the roots in the plugged-in files, if the rotation follows those.
	Files []string
	// LinkerdTrust returns the roots of Linkerd proxies, or an error if they are not known. Nil if no proxies are served.
	LinkerdTrust func() ([]LinkerdTrust, error)
	// Siblings returns the gate of that name, from the reports of the other CAs under the same roots, and whether it
	// waits for one that answers and may finish within seconds. It may be nil.
	Siblings func(*document.DomainState, time.Time) (_ Gate, responding bool)
	// Secrets is nil unless the CA signs certificates in Secrets.
	Secrets Secrets
	// Restarts is nil unless the pods of a cluster are followed.
	Restarts Restarts
	// Webhooks is set if a Kubernetes API server calls the servers, and so verifies their chain.
	Webhooks bool
	// ReissueTime is how long agents are given to replace all their SVIDs in an urgent rotation.
	ReissueTime time.Duration
	// CannotSign is set if the leader cannot open the active issuer.
	CannotSign bool
	// ParentError is why the last request to a parent CA failed, for display.
	ParentError string
	// Breaks returns what is certain to fail under a path to a new root. It may be nil.
	Breaks func(path []*x509.Certificate) []string
	// CRLGap says what crl.pem would lack under the successor of the rotation in progress, if it lacks nothing now. It
	// may be nil.
	CRLGap func(*document.DomainState) string
	// HasClusters is set if pods can call the servers, so that a consumer of which there is no record may be a proxy.
	HasClusters bool
	// NewLeader is set while the leader has led for less than ReturnTime. Clusters may have had none to report to.
	NewLeader bool
	// TokenTTL is the longest lifetime of a JWT-SVID.
	TokenTTL time.Duration
	// UndoFor is how long a planned root rotation keeps the root that it removes; 0 for not at all.
	UndoFor time.Duration
}

// LinkerdTrust has the roots that a Linkerd proxy read at start, or those in the ConfigMap that new pods get them from.
type LinkerdTrust struct {
	Namespace, Name string
	ConfigMap       bool
	Roots           []string // key IDs in hex, as the authority document names roots
	// Stale marks a proxy that reads the ConfigMap and started before its last change. Roots is then the current
	// contents, and the proxy's own are unknown.
	Stale bool
	// Started is when a proxy that reads the ConfigMap did so. For the ConfigMap, it is when it got its roots.
	Started time.Time
}

// phaseInput is all that decides the next step of a rotation in progress. Each gate and rule takes from it the parts
// that it needs.
type phaseInput struct {
	key      trust.Domain // the document's key for the trust domain lineage
	doc      *document.Document
	state    *document.DomainState // in doc
	rotation *document.Rotation    // in state
	goal     document.Goal
	evidence Evidence
	now      time.Time
}

// newPhaseInput returns the input of a trust domain's rotation, or nil if none is in progress.
func newPhaseInput(d *document.Document, td trust.Domain, e Evidence, now time.Time) *phaseInput {
	s := d.Of(td)
	if s == nil || s.Rotation == nil {
		return nil
	}
	key, _ := d.LineageKey(td)
	return &phaseInput{
		key: key, doc: d, state: s, rotation: s.Rotation, goal: s.Succession().Goal(), evidence: e, now: now,
	}
}

// unreachedGoal is a goal that no consumer has reached.
var unreachedGoal = document.Goal{Generation: math.MaxUint64}

// uncovered returns the input of a phase that no status record covers.
func beforeAnyReport(in *phaseInput) *phaseInput {
	future := *in
	future.rotation = &document.Rotation{Version: math.MaxUint64}
	future.goal = unreachedGoal
	return &future
}
