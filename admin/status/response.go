package status

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
)

// ResponseOf returns a server's state as the response to GetStatus. It is the inverse of StateOf.
func ResponseOf(s *health.State) *chanceryv1.GetStatusResponse {
	k := s.Kubernetes
	r := &chanceryv1.GetStatusResponse{
		Time: timestamppb.New(s.Time), Started: rpc.OptionalTimestamp(s.Started), Release: s.Release,
		TrustDomain: s.TrustDomain, NotReady: s.NotReady, WasReady: s.WasReady, MaxTtl: seconds(s.MaxTTL),
		IssuerRenewedBy: s.RenewedBy, IssuerFilesError: s.IssuerFiles, Retrying: s.Retrying,
		SigningError: k.Signing, PublishingError: k.Publishing, MeshError: k.Mesh,
		NamingError: k.Naming, NamingUnread: k.Unread,
		Capacity: capacityMessages(s.Capacity), AgentCapacity: capacityMessages(s.AgentCapacity),
		Outcomes: outcomeMessages(s.Requests), Crls: crlsMessage(s.CRLs), Store: storeMessage(s.Store),
		Policies: policiesMessage(s.Policies),
	}
	addAuthorities(r, s)
	addLogs(r, s)
	addPeers(r, s)
	if s.Rotation != nil {
		r.Rotation = s.Rotation.Details
	}
	for _, f := range s.Reported {
		p := &chanceryv1.GetStatusResponse_Problem{
			Id: f.ID, Subject: f.Subject, Text: f.Problem, Remedy: f.OwnRemedy(),
			Critical: f.Severity == health.Critical, Unknown: f.Severity == health.Unknown,
		}
		if p.Unknown {
			r.Unknown = append(r.Unknown, p)
		} else {
			r.Problems = append(r.Problems, p)
		}
	}
	return r
}

func addAuthorities(r *chanceryv1.GetStatusResponse, s *health.State) {
	d := s.Document
	r.Document = &chanceryv1.GetStatusResponse_Document{
		Version: d.Version, Generation: d.Generation, Requested: rpc.OptionalTimestamp(d.Requested),
		BundleKey: d.BundleKeyBytes, BundleKeyError: d.BundleKeyError, RecoveryKey: d.RecoveryKey,
	}
	for _, l := range d.Logs {
		r.Document.Logs = append(r.Document.Logs, &chanceryv1.GetStatusResponse_Log{Id: l.ID, Key: l.Key})
	}
	for _, c := range s.Certs {
		r.Certificates = append(r.Certificates, &chanceryv1.GetStatusResponse_Certificate{
			Kind: c.Kind, State: c.State, InUse: c.InUse, Certificate: c.DER, Tainted: rpc.OptionalTimestamp(c.Tainted),
		})
	}
	for _, k := range s.Keys {
		key := &chanceryv1.GetStatusResponse_Key{
			Name: k.Name, Store: k.Store, Error: k.Error,
			Checked: rpc.OptionalTimestamp(k.Checked), Waiting: rpc.OptionalTimestamp(k.Waiting),
		}
		if k.Checked != nil {
			key.Took = seconds(k.SignSeconds)
		}
		r.Keys = append(r.Keys, key)
	}
}

func addLogs(r *chanceryv1.GetStatusResponse, s *health.State) {
	a := s.AuditLog
	r.AuditLog = &chanceryv1.GetStatusResponse_AuditLog{Path: a.Path, Size: a.Bytes, Error: a.Error, Moved: a.Moved}
	if l := s.IssuanceLog; l != nil {
		r.IssuanceLog = &chanceryv1.GetStatusResponse_IssuanceLog{
			Dir: l.Dir, Size: l.Size, CheckpointSize: l.Covered, Error: l.Error, CheckpointError: l.CheckpointError,
			Checkpoint: rpc.OptionalTimestamp(l.Checkpoint), Sequenced: rpc.OptionalTimestamp(l.Sequenced),
		}
	}
	r.LogRetention = s.Storage.Retention
	r.LogMaintenanceError = s.Storage.Error
	for _, d := range s.Storage.Disks {
		r.Disks = append(r.Disks, &chanceryv1.GetStatusResponse_Disk{
			Path: d.Path, Free: d.FreeBytes, Full: d.Full, DaysLeft: d.DaysLeft, Exhausted: d.Exhausted,
			Observed: seconds(float64(d.ObservedSeconds)), Pruned: rpc.OptionalTimestamp(d.Pruned),
		})
	}
}

// addPeers adds the clusters and the federated trust domains.
func addPeers(r *chanceryv1.GetStatusResponse, s *health.State) {
	for _, c := range s.Clusters {
		r.Clusters = append(r.Clusters, &chanceryv1.GetStatusResponse_Cluster{
			Name: c.Name, NotReady: c.NotReady, WasReady: c.WasReady, LacksSigningKey: c.LacksSigningKey,
		})
	}
	for _, f := range s.Federation {
		r.Federation = append(r.Federation, &chanceryv1.GetStatusResponse_Federated{
			TrustDomain: f.TrustDomain, Since: rpc.OptionalTimestamp(f.Since), Roots: uint32(f.Roots),
			Relationship: f.Relationship,
		})
	}
	if e := s.BundleEndpoint; e != nil {
		r.BundleEndpoint = &chanceryv1.GetStatusResponse_BundleEndpoint{
			Listen: e.Listen, Error: e.Error, NotAfter: rpc.OptionalTimestamp(e.NotAfter),
		}
	}
}

func outcomeMessages(r *health.Requests) (all []*chanceryv1.GetStatusResponse_Outcome) {
	counts := maps.Clone(r.Reasons)
	if r.Issued.Total > 0 {
		counts["ok"] = r.Issued
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		n := counts[name]
		all = append(all,
			&chanceryv1.GetStatusResponse_Outcome{Outcome: name, Minute: n.Minute, Hour: n.Hour, Total: n.Total})
	}
	return all
}

func crlsMessage(c *health.CRLs) *chanceryv1.GetStatusResponse_Crls {
	if c == nil {
		return nil
	}
	return &chanceryv1.GetStatusResponse_Crls{
		Off: c.Off, Stale: c.Stale, Error: c.Error, Revocations: c.Revocations, Certificates: c.Certificates,
		Agents: c.Agents, Acknowledged: c.Acknowledged,
		Failing: rpc.OptionalTimestamp(c.Failing), Published: rpc.OptionalTimestamp(c.Published),
		Ends: rpc.OptionalTimestamp(c.NextUpdate), Due: rpc.OptionalTimestamp(c.Due),
	}
}

func storeMessage(s *health.Store) *chanceryv1.GetStatusResponse_Store {
	return &chanceryv1.GetStatusResponse_Store{
		Kind: s.Kind, Place: s.Location, Replica: s.Replica, Error: s.Error, Driver: s.Leader,
		Confirmed: rpc.OptionalTimestamp(s.Confirmed), Changed: rpc.OptionalTimestamp(s.Changed),
		Imported: rpc.OptionalTimestamp(s.Imported), ImportedBy: s.By, Replicas: collect.Map(s.Replicas, replicaMessage),
	}
}

func replicaMessage(r health.Replica) *chanceryv1.Replica {
	return &chanceryv1.Replica{
		Name: r.Name, LogId: r.LogID, LogKey: r.LogKey, Own: r.Own, Drives: r.IsLeader, Acknowledged: r.Acknowledged,
		Seen: rpc.OptionalTimestamp(r.Seen), DeclaredDead: rpc.OptionalTimestamp(r.DeclaredDead),
		LogSize: *cmp.Or(r.LogSize, new(int64(-1))), Format: r.Format, Trouble: r.Failure,
	}
}

func policiesMessage(p *health.Policies) *chanceryv1.GetStatusResponse_Policies {
	if p == nil {
		return nil
	}
	return &chanceryv1.GetStatusResponse_Policies{
		Error: p.Error, Unread: p.Unread, WriteError: p.WriteError, Objects: uint32(p.Objects),
		Invalid: uint32(p.Invalid), InvalidNames: p.InvalidNames, Rejected: uint32(p.Rejected), Rejections: p.Rejections,
		Older: uint32(p.Older), OlderNames: p.OlderNames,
		Unresolved: uint32(p.Unresolved), UnresolvedNames: p.UnresolvedNames,
	}
}

func capacityMessages(limits []health.Capacity) []*chanceryv1.Capacity {
	return collect.Map(limits, func(c health.Capacity) *chanceryv1.Capacity {
		return &chanceryv1.Capacity{Name: c.Name, Used: c.Used, Limit: c.Limit, Agent: c.Agent, Agents: c.Agents}
	})
}

func seconds(n float64) *durationpb.Duration {
	return durationpb.New(time.Duration(n * float64(time.Second)))
}
