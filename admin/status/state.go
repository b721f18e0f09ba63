// Package status converts the admin API's status responses for the commands and the console.
package status

import (
	"crypto/x509"
	"fmt"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
)

// StateOf converts a status response.
func StateOf(r *chanceryv1.GetStatusResponse) (*health.State, error) {
	s := &health.State{
		Running: true, Time: r.GetTime().AsTime(), Started: rpc.OptionalTime(r.GetStarted()), Release: r.GetRelease(),
		TrustDomain: r.GetTrustDomain(), NotReady: r.GetNotReady(), WasReady: r.GetWasReady(),
		RenewedBy: r.GetIssuerRenewedBy(), IssuerFiles: r.GetIssuerFilesError(), Retrying: r.GetRetrying(),
		MaxTTL: r.GetMaxTtl().AsDuration().Seconds(), Certs: []health.Certificate{}, Keys: []health.Key{},
		Clusters: []health.Cluster{}, Requests: &health.Requests{Reasons: map[string]health.Count{}},
		Document: documentOf(r), Store: storeOf(r.GetStore()), Storage: storageOf(r), Policies: policiesOf(r),
		Capacity: CapacityOf(r.GetCapacity()), AgentCapacity: CapacityOf(r.GetAgentCapacity()),
		Rotation: RotationOf(r.GetRotation()),
	}
	for _, c := range r.GetCertificates() {
		cert, err := x509.ParseCertificate(c.GetCertificate())
		if err != nil {
			return nil, fmt.Errorf("invalid %s certificate in the server's response: %w", c.GetKind(), err)
		}
		one := health.NewCertificate(c.GetKind(), c.GetState(), c.GetInUse(), cert, s.Time)
		one.Tainted = rpc.OptionalTime(c.GetTainted())
		s.Certs = append(s.Certs, one)
	}
	for _, k := range r.GetKeys() {
		s.Keys = append(s.Keys, health.Key{
			Name: k.GetName(), Store: k.GetStore(), Checked: rpc.OptionalTime(k.GetChecked()),
			SignSeconds: k.GetTook().AsDuration().Seconds(), Waiting: rpc.OptionalTime(k.GetWaiting()),
			Error: k.GetError(),
		})
	}
	for _, o := range r.GetOutcomes() {
		s.Requests.Add(o.GetOutcome(), health.Count{Minute: o.GetMinute(), Hour: o.GetHour(), Total: o.GetTotal()})
	}
	if a := r.GetAuditLog(); a != nil {
		s.AuditLog = &health.AuditLog{Path: a.GetPath(), Bytes: a.GetSize(), Error: a.GetError(), Moved: a.GetMoved()}
	}
	if l := r.GetIssuanceLog(); l != nil {
		s.IssuanceLog = &health.IssuanceLog{
			Dir: l.GetDir(), Size: l.GetSize(), Covered: l.GetCheckpointSize(), Error: l.GetError(),
			Checkpoint: rpc.OptionalTime(l.GetCheckpoint()), CheckpointError: l.GetCheckpointError(),
			Sequenced: rpc.OptionalTime(l.GetSequenced()),
		}
	}
	if c := r.GetCrls(); c != nil {
		s.CRLs = &health.CRLs{
			Off: c.GetOff(), Stale: c.GetStale(), Error: c.GetError(), Failing: rpc.OptionalTime(c.GetFailing()),
			NextUpdate: rpc.OptionalTime(c.GetEnds()), Due: rpc.OptionalTime(c.GetDue()), Revocations: c.GetRevocations(),
			Certificates: c.GetCertificates(), Agents: c.GetAgents(), Acknowledged: c.GetAcknowledged(),
			Published: rpc.OptionalTime(c.GetPublished()),
		}
	}
	s.Federation, s.BundleEndpoint = federationOf(r)
	for _, c := range r.GetClusters() {
		s.Clusters = append(s.Clusters, health.Cluster{Name: c.GetName(), NotReady: c.GetNotReady(),
			WasReady: c.GetWasReady(), LacksSigningKey: c.GetLacksSigningKey()})
	}
	s.Kubernetes = health.Kubernetes{Signing: r.GetSigningError(), Publishing: r.GetPublishingError(),
		Naming: r.GetNamingError(), Unread: r.GetNamingUnread(), Mesh: r.GetMeshError()}
	for _, p := range r.GetProblems() {
		f := health.Found(p.GetId(), health.CriticalIf(p.GetCritical()), p.GetSubject(), "%s", p.GetText())
		s.Reported = append(s.Reported, f.WithRemedy(p.GetRemedy()))
	}
	for _, p := range r.GetUnknown() {
		s.Reported = append(s.Reported, health.Found(p.GetId(), health.Unknown, p.GetSubject(), "%s", p.GetText()))
	}
	return s, nil
}

// AddKeys adds the JWT keys and SPIRE's bundle to a state, if the server uses them. They have RPCs of their own.
func AddKeys(s *health.State, jwt *adminv1.JWTKeyList, spire *adminv1.FollowedStatus) {
	if jwt.GetEnabled() || len(jwt.GetKeys()) > 0 {
		s.JWT = &health.JWT{Error: jwt.GetError(), Stalled: jwt.GetStalled()}
	}
	for _, k := range jwt.GetKeys() {
		if k.GetState() == "active" {
			s.JWT.ActiveKey = k.GetId()
		}
	}
	if spire.GetFollowing() {
		s.SPIRE = &health.SPIRE{
			Roots: len(spire.GetRoots()), JWTKeys: len(spire.GetJwtKeys()), Problems: spire.GetProblems(),
		}
	}
}

func policiesOf(r *chanceryv1.GetStatusResponse) *health.Policies {
	p := r.GetPolicies()
	if p == nil {
		return nil
	}
	return &health.Policies{
		Error: p.GetError(), Unread: p.GetUnread(), WriteError: p.GetWriteError(), Objects: int(p.GetObjects()),
		Invalid: int(p.GetInvalid()), InvalidNames: p.GetInvalidNames(),
		Rejected: int(p.GetRejected()), Rejections: p.GetRejections(),
		Older: int(p.GetOlder()), OlderNames: p.GetOlderNames(),
		Unresolved: int(p.GetUnresolved()), UnresolvedNames: p.GetUnresolvedNames(),
	}
}

func federationOf(r *chanceryv1.GetStatusResponse) (all []health.Federated, e *health.BundleEndpoint) {
	for _, f := range r.GetFederation() {
		all = append(all, health.NewFederated(f.GetTrustDomain(), f.GetSince(), int(f.GetRoots()), f.GetRelationship()))
	}
	if b := r.GetBundleEndpoint(); b != nil {
		e = &health.BundleEndpoint{Listen: b.GetListen(), Error: b.GetError(), NotAfter: rpc.OptionalTime(b.GetNotAfter())}
	}
	return all, e
}

// RotationOf converts the rotation in progress, which may be nil.
func RotationOf(r *chanceryv1.Rotation) *health.Rotation {
	if r == nil {
		return nil
	}
	out := &health.Rotation{
		ID: r.GetId(), Kind: r.GetKind(), Reason: r.GetReason(), FromDomain: r.GetFromDomain(),
		ToDomain: r.GetToDomain(), Started: r.GetStarted().AsTime(), Phase: r.GetPhase(), Since: r.GetSince().AsTime(),
		Latest: rpc.OptionalTime(r.GetLatest()), TrustedUntil: rpc.OptionalTime(r.GetTrustedUntil()),
		Paused: rpc.OptionalTime(r.GetPaused()), PausedBy: r.GetPausedBy(), Back: r.GetBack(), Failure: r.GetTrouble(),
		PausedBecause: r.GetPausedBecause(), Details: r,
		Gates: []health.Gate{}, Overrides: []health.Override{},
	}
	if d := r.GetPhaseEstimate(); d != nil {
		out.PhaseEstimate = new(d.AsDuration().Seconds())
	}
	for _, g := range r.GetGates() {
		out.Gates = append(out.Gates, health.Gate{Name: g.GetName(), Passed: g.GetPassed(), Have: g.GetHave(),
			Want: g.GetWant(), Overridden: g.GetOverridden(), Waiting: append([]string{}, g.GetWaiting()...)})
	}
	for _, o := range r.GetOverrides() {
		out.Overrides = append(out.Overrides, health.Override{Gate: o.GetGate(), Phase: o.GetPhase(),
			Because: o.GetBecause(), Actor: o.GetActor(), Time: o.GetTime().AsTime()})
	}
	return out
}

func documentOf(r *chanceryv1.GetStatusResponse) *health.Document {
	d := r.GetDocument()
	if d == nil {
		return nil
	}
	out := &health.Document{
		Version: d.GetVersion(), Generation: d.GetGeneration(), Requested: rpc.OptionalTime(d.GetRequested()),
		RecoveryKey: d.GetRecoveryKey(), Logs: []health.Log{},
	}
	out.SetBundleKey(d.GetBundleKey(), d.GetBundleKeyError())
	for _, l := range d.GetLogs() {
		out.Logs = append(out.Logs, health.Log{ID: l.GetId(), Key: l.GetKey()})
	}
	return out
}

func storeOf(r *chanceryv1.GetStatusResponse_Store) *health.Store {
	s := &health.Store{
		Kind: r.GetKind(), Location: r.GetPlace(), Replica: r.GetReplica(), Confirmed: rpc.OptionalTime(r.GetConfirmed()),
		Error: r.GetError(), Changed: rpc.OptionalTime(r.GetChanged()),
		Leader: r.GetDriver(), Imported: rpc.OptionalTime(r.GetImported()), By: r.GetImportedBy(),
		Replicas: []health.Replica{},
	}
	for _, one := range r.GetReplicas() {
		s.Replicas = append(s.Replicas, ReplicaOf(one))
	}
	return s
}

// ReplicaOf converts a replica in a server's response.
func ReplicaOf(r *chanceryv1.Replica) health.Replica {
	one := health.Replica{
		Name: r.GetName(), LogID: r.GetLogId(), LogKey: r.GetLogKey(), Own: r.GetOwn(), IsLeader: r.GetDrives(),
		Seen: rpc.OptionalTime(r.GetSeen()), DeclaredDead: rpc.OptionalTime(r.GetDeclaredDead()),
		Acknowledged: r.GetAcknowledged(), Format: r.GetFormat(), Failure: r.GetTrouble(),
	}
	if n := r.GetLogSize(); n >= 0 {
		one.LogSize = &n
	}
	return one
}

// CapacityOf converts the usage of limits.
func CapacityOf(limits []*chanceryv1.Capacity) []health.Capacity {
	return collect.Map(limits, func(c *chanceryv1.Capacity) health.Capacity {
		return health.Capacity{
			Name: c.GetName(), Used: c.GetUsed(), Limit: c.GetLimit(), Agent: c.GetAgent(), Agents: c.GetAgents(),
		}
	})
}

func storageOf(r *chanceryv1.GetStatusResponse) *usage.Status {
	s := &usage.Status{Retention: r.GetLogRetention(), Error: r.GetLogMaintenanceError(), Disks: []usage.Disk{}}
	for _, d := range r.GetDisks() {
		s.Disks = append(s.Disks, usage.Disk{
			Path: d.GetPath(), FreeBytes: d.GetFree(), Full: d.GetFull(),
			DaysLeft: d.DaysLeft, ObservedSeconds: d.GetObserved().GetSeconds(),
			Pruned: rpc.OptionalTime(d.GetPruned()), Exhausted: d.GetExhausted(),
		})
	}
	return s
}

// Phases returns the phases of a rotation of a kind, in order. shared is set for a migration or a partial rotation.
func Phases(kind string, shared bool) []string {
	switch {
	case shared:
		return []string{"prepare", "distribute", "issue", "activate", "reissue", "retire"}
	case kind == "issuer": // the root stays, so nothing leaves the bundle
		return []string{"prepare", "distribute", "activate", "reissue"}
	}
	return []string{"prepare", "distribute", "activate", "reissue", "retire"}
}
