package adminapi

import (
	"context"
	"crypto/x509"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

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
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
)

// ReportConfig holds the parts of a server.
type ReportConfig struct {
	Domain      trust.Domain
	MaxTTL      time.Duration // of workload certificates
	Parented    bool          // a parent CA is configured
	Ready       func() error
	WasReady    func() bool
	Authority   *authority.Manager
	Health      *keys.Health
	Own         func() *trust.Identity
	Recent      *csr.Tally
	Log         *audit.Log
	Reads       *access.ReadLog
	AuditLog    string // file
	Issuance    *issuelog.Log
	IssuanceLog string                              // directory; empty if none
	Logs        func(*chanceryv1.GetStatusResponse) // adds disks and retention; optional
	Clusters    []ReportCluster
	Policies    func() *chanceryv1.GetStatusResponse_Policies // may be nil
	BundleKey   func() ([]byte, error)                        // the public key, and why it cannot sign
	Crls        func() *chanceryv1.GetStatusResponse_Crls     // may be nil
	Store       func() *chanceryv1.GetStatusResponse_Store
	Rotation    func() *chanceryv1.Rotation // the rotation in progress, or nil
	Federation  func() ([]*chanceryv1.GetStatusResponse_Federated, *chanceryv1.GetStatusResponse_BundleEndpoint)
	Checks      []health.Check
}

// ReportCluster is a cluster whose tokens are accepted.
type ReportCluster struct {
	Name     string
	Ready    func() error
	WasReady func() bool

	LacksSigningKey func() bool // may be nil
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
	return r.withFacts(health.StatusOf(r.findings()))
}

// State returns the server's health for its own use, without an audit record.
func (r *Reporter) State() (*health.State, error) {
	facts, err := r.withFacts(new(chanceryv1.GetStatusResponse))
	if err != nil {
		return nil, err
	}
	s, err := status.StateOf(facts)
	if err == nil {
		s.Add(r.findings()...)
	}
	return s, err
}

func (r *Reporter) findings() (all []health.Finding) {
	for _, check := range r.config.Checks {
		all = append(all, check()...)
	}
	return all
}

func (r *Reporter) withFacts(resp *chanceryv1.GetStatusResponse) (*chanceryv1.GetStatusResponse, error) {
	c := r.config
	now := time.Now()
	resp.Time = timestamppb.New(now)
	resp.Started = optionalTime(r.started)
	resp.TrustDomain = c.Authority.CurrentDomain().String()
	resp.NotReady = errorText(c.Ready())
	resp.WasReady = c.WasReady()
	resp.MaxTtl = durationpb.New(c.MaxTTL)
	stores, err := r.authorities(resp, now)
	if err != nil {
		return nil, grpcstatus.Error(codes.Internal, err.Error())
	}
	for _, v := range c.Health.Verdicts() {
		k := &chanceryv1.GetStatusResponse_Key{
			Name: v.Name, Store: stores[v.Name], Error: errorText(v.Err), Checked: optionalTime(v.Checked),
			Waiting: optionalTime(v.Waiting),
		}
		if !v.Checked.IsZero() {
			k.Took = durationpb.New(v.Took)
		}
		resp.Keys = append(resp.Keys, k)
	}
	counts := c.Recent.Counts()
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		n := counts[name]
		resp.Outcomes = append(resp.Outcomes, &chanceryv1.GetStatusResponse_Outcome{
			Outcome: name, Minute: n.Minute, Hour: n.Hour, Total: n.Total,
		})
	}
	r.logs(resp)
	if c.Crls != nil {
		resp.Crls = c.Crls()
	}
	if c.Store != nil {
		resp.Store = c.Store()
	}
	if c.Rotation != nil {
		resp.Rotation = c.Rotation()
	}
	resp.IssuerFilesError = errorText(c.Authority.FilesError())
	if c.Policies != nil {
		resp.Policies = c.Policies()
	}
	if c.Federation != nil {
		resp.Federation, resp.BundleEndpoint = c.Federation()
	}
	for _, k := range c.Clusters {
		resp.Clusters = append(resp.Clusters, &chanceryv1.GetStatusResponse_Cluster{
			Name: k.Name, NotReady: errorText(k.Ready()), WasReady: k.WasReady(),
			LacksSigningKey: k.LacksSigningKey != nil && k.LacksSigningKey(),
		})
	}
	return resp, nil
}

// authorities fills in the document and certificates, and returns the store of each key.
func (r *Reporter) authorities(resp *chanceryv1.GetStatusResponse, now time.Time) (map[string]string, error) {
	c := r.config
	var chain, roots []*x509.Certificate
	if i := c.Authority.InUse(); i != nil {
		chain = chainOf(i)
		roots = i.Bundle().All()
	}
	plugged := c.Authority.UsesFiles()
	inv, err := health.Take(c.Authority.Document(), c.Domain, chain, roots, plugged, now)
	if err != nil {
		return nil, fmt.Errorf("reading the authority document: %w", err)
	}
	if c.Parented && inv.RenewedBy == health.RenewedByImport {
		inv.RenewedBy = health.RenewedByParent
	}
	d := &chanceryv1.GetStatusResponse_Document{Version: inv.Document.Version, Generation: inv.Document.Generation}
	d.RecoveryKey = inv.Document.RecoveryKey
	for _, l := range inv.Document.Logs {
		d.Logs = append(d.Logs, &chanceryv1.GetStatusResponse_Log{Id: l.ID, Key: l.Key})
	}
	d.Requested = rpc.OptionalTimestamp(inv.Document.Requested)
	if c.BundleKey != nil {
		key, err := c.BundleKey()
		d.BundleKey = key
		d.BundleKeyError = errorText(err)
	}
	resp.Document = d
	resp.IssuerRenewedBy = inv.RenewedBy
	if own := c.Own(); own != nil {
		inv.Certs = append(inv.Certs, health.NewCertificate(health.KindServer, "active", true, own.Leaf(), now))
	}
	for i := range inv.Certs {
		x := &inv.Certs[i]
		one := &chanceryv1.GetStatusResponse_Certificate{
			Kind: x.Kind, State: x.State, InUse: x.InUse, Certificate: x.DER,
		}
		one.Tainted = rpc.OptionalTimestamp(x.Tainted)
		resp.Certificates = append(resp.Certificates, one)
	}
	if plugged && inv.Stores[c.Authority.KeyName()] == health.StoreElsewhere {
		inv.Stores[c.Authority.KeyName()] = "issuer files"
	}
	return inv.Stores, nil
}

// chainOf returns the signing chain, issuing certificate first. That is the root if the root issues directly.
func chainOf(i *ca.Issuer) []*x509.Certificate {
	path := i.Path()
	return path[:max(1, len(path)-1)]
}

func (r *Reporter) logs(resp *chanceryv1.GetStatusResponse) {
	c := r.config
	if c.Logs != nil {
		c.Logs(resp)
	}
	resp.AuditLog = &chanceryv1.GetStatusResponse_AuditLog{
		Path: c.AuditLog, Error: errorText(c.Log.Err()), Moved: c.Log.Moved(),
	}
	if info, err := os.Stat(c.AuditLog); err == nil {
		resp.AuditLog.Size = info.Size()
	}
	if c.Issuance == nil {
		return
	}
	p := c.Issuance.Progress()
	resp.IssuanceLog = &chanceryv1.GetStatusResponse_IssuanceLog{
		Dir: c.IssuanceLog, Size: p.Size, CheckpointSize: p.Covered, Checkpoint: optionalTime(p.Checkpoint),
		Sequenced: optionalTime(p.Sequenced),
		Error:     errorText(p.Err), CheckpointError: errorText(p.Failed),
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// optionalTime converts t, or returns nil if it is zero. Its age stays right after a jump of the clock.
func optionalTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(clock.Rebase(t))
}

// GetStatus returns the server's health.
func (s Service) GetStatus(ctx context.Context, _ *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	return s.Report.Status(actor)
}
