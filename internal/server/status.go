package server

import (
	"time"

	"github.com/chancery-project/chancery/internal/server/admin"
	"github.com/chancery-project/chancery/trust"
)

// newReport joins the parts of a server to what it says of its health.
func (s *Server) newReport() *admin.Reporter {
	c := s.settings
	r := admin.ReportConfig{
		Domain: c.domain, MaxTTL: c.profile.MaxTTL(), Plugged: c.Issuer != nil, Parented: c.parent != nil, Ready: s.ready, WasReady: s.wasReady.Load, Authority: s.authority, Health: s.health,
		Own: s.own, Recent: s.requests.Recent(), Log: s.log, AuditLog: c.AuditLog, Issuance: s.issuance, IssuanceLog: c.IssuanceLog, Crls: s.desk.Status, Store: s.replicas.Status, Rotation: s.rotating.Current, Notes: s.notes, Federation: s.federation.Report, BundleKey: s.desk.BundleKey,
		Signing: s.signer.Trouble, Publishing: s.publisher.Trouble, Naming: s.naming.Trouble, Policies: s.policies.Status,
	}
	for _, k := range s.clusters {
		r.Clusters = append(r.Clusters, admin.ReportCluster{Name: k.Name, Ready: k.Ready, WasReady: k.WasReady})
	}
	r.Logs = s.logs.Report
	return admin.NewReporter(r)
}

// RootsFile is where the roots lie for agents.
func (s *Settings) RootsFile() string { return s.rootsFile() }

// MaxTTL is the longest lifetime of workload certificates.
func (s *Settings) MaxTTL() time.Duration { return s.profile.MaxTTL() }

// Domain is the trust domain.
func (s *Settings) Domain() trust.Domain { return s.domain }

// KeyPlace is where new keys are made and kept.
func (s *Settings) KeyPlace() *KeySettings { return s.keys }
