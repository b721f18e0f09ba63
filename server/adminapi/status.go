package adminapi

import (
	"context"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust"
)

// ReportConfig holds the parts of a server.
type ReportConfig struct {
	Domain      trust.Domain
	MaxTTL      time.Duration // of workload certificates
	Parented    bool          // a parent CA is configured
	Authority   *authority.Manager
	Health      *keys.Health
	Recent      *csr.Tally
	Log         *audit.Log
	Reads       *access.ReadLog
	AuditLog    string // file
	Issuance    *issuelog.Log
	IssuanceLog string // directory; empty if none
	Server      Components
}

// Components are the rest of a server.
type Components interface {
	// AddHealth adds their facts and findings to a state.
	AddHealth(*health.State)
}

// Reporter collects a server's health. It never waits for a write, a signature or an API server, so that a failing
// server still answers.
type Reporter struct {
	config  ReportConfig
	started time.Time
}

// NewReporter returns a reporter for a server that starts now.
func NewReporter(c ReportConfig) *Reporter {
	return &Reporter{config: c, started: time.Now()}
}

// Status returns the server's health. The actor is recorded in the audit log once an hour.
func (r *Reporter) Status(actor string) (*chanceryv1.GetStatusResponse, error) {
	r.config.Reads.Record(actor, "status")
	s, err := r.State()
	if err != nil {
		return nil, grpcstatus.Error(codes.Internal, err.Error())
	}
	return status.ResponseOf(s), nil
}

// State returns the server's health for its own use, without an audit record.
func (r *Reporter) State() (*health.State, error) {
	c := r.config
	s := &health.State{
		Running: true, Time: time.Now().UTC(), Started: health.TimeOrNil(r.started), Release: process.Release(),
		TrustDomain: c.Authority.CurrentDomain().String(), MaxTTL: c.MaxTTL.Seconds(),
		IssuerFiles: health.ErrorText(c.Authority.Files.Err()), Keys: []health.Key{}, Clusters: []health.Cluster{},
		Requests: &health.Requests{Reasons: map[string]health.Count{}},
	}
	if err := r.addAuthorities(s); err != nil {
		return nil, fmt.Errorf("reading the authority document: %w", err)
	}
	for outcome, n := range c.Recent.Counts() {
		s.Requests.Add(outcome, health.Count{Minute: n.Minute, Hour: n.Hour, Total: n.Total})
	}
	r.addLogs(s)
	c.Server.AddHealth(s)
	return s, nil
}

// addAuthorities adds the document, the CA's certificates and their keys.
func (r *Reporter) addAuthorities(s *health.State) error {
	c := r.config
	var chain, roots []*x509.Certificate
	if i := c.Authority.Signing.InUse(); i != nil {
		chain = chainOf(i)
		roots = i.Bundle().All()
	}
	plugged := c.Authority.Files.InUse()
	inv, err := health.Take(c.Authority.Document(), c.Domain, chain, roots, plugged, s.Time)
	if err != nil {
		return err
	}
	s.Document = &inv.Document
	s.Certs = append([]health.Certificate{}, inv.Certs...)
	s.RenewedBy = inv.RenewedBy
	if c.Parented && inv.RenewedBy == health.RenewedByImport {
		s.RenewedBy = health.RenewedByParent
	}
	if plugged && inv.Stores[c.Authority.Signing.KeyName()] == health.StoreElsewhere {
		inv.Stores[c.Authority.Signing.KeyName()] = "issuer files"
	}
	for _, v := range c.Health.Verdicts() {
		s.Keys = append(s.Keys, health.Key{
			Name: v.Name, Store: inv.Stores[v.Name], Error: health.ErrorText(v.Err), SignSeconds: v.Took.Seconds(),
			Checked: health.TimeOrNil(v.Checked), Waiting: health.TimeOrNil(v.Waiting),
		})
	}
	return nil
}

// chainOf returns the signing chain, issuing certificate first. That is the root if the root issues directly.
func chainOf(i *ca.Issuer) []*x509.Certificate {
	path := i.Path()
	return path[:max(1, len(path)-1)]
}

// addLogs adds the state of the audit log, and of the issuance log if there is one.
func (r *Reporter) addLogs(s *health.State) {
	c := r.config
	s.AuditLog = &health.AuditLog{Path: c.AuditLog, Error: health.ErrorText(c.Log.Err()), Moved: c.Log.Moved()}
	if info, err := os.Stat(c.AuditLog); err == nil {
		s.AuditLog.Bytes = info.Size()
	}
	if c.Issuance == nil {
		return
	}
	p := c.Issuance.Progress()
	s.IssuanceLog = &health.IssuanceLog{
		Dir: c.IssuanceLog, Size: p.Size, Covered: p.Covered, Error: health.ErrorText(p.Err),
		Checkpoint: health.TimeOrNil(p.Checkpoint), Sequenced: health.TimeOrNil(p.Sequenced),
		CheckpointError: health.ErrorText(p.Failed),
	}
}

// GetStatus returns the server's health.
func (s Service) GetStatus(ctx context.Context, _ *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	return s.Report.Status(actor)
}
