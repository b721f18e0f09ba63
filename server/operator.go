package server

import (
	"context"
	"encoding/json"
	"path/filepath"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/operator"
)

// Examination is what a running server knows about itself, for a Doctor.
type Examination struct {
	Settings *Settings
	Config   string // absolute path of the config file
	State    *health.State
	Scraped  time.Time // when the metrics were last read
	Routine  bool      // the checks are repeated for the metrics, so they skip the many files of the issuance log
	// CrossHarm is not empty while SVIDs carry a cross-certificate; see controller.Manager.CrossHarm.
	CrossHarm string
	// CRLGap names the CAs that crl.pem lacks, while files are in use.
	CRLGap string
	// HeldAdvice is not empty while the first revocation would be held back; see distribute.Distributor.HeldAdvice.
	HeldAdvice string
}

// Doctor runs the checks of `chancery doctor` inside a server.
type Doctor func(context.Context, Examination) *status.Report

// SetDoctor enables remote diagnosis. The checks are in the command, which this package cannot import.
func (s *Settings) SetDoctor(d Doctor) { s.doctor = d }

// withOperator adds chancery.v1.Operator, which builds on the other admin RPCs.
func (s *Server) withOperator(service adminapi.Service) adminapi.Service {
	c := s.settings
	service.More[&adminv1.Operator_ServiceDesc] = operator.New(operator.Config{
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Admin: service, Server: s,
		SealingKey: c.State.SealingKey, AuditLog: c.AuditLog, LogDir: c.IssuanceLog, LogKey: s.logKey(),
		Formats: s.formats, Inspection: s.inspection, MaxTTL: c.MaxTTL(), Backups: c,
	})
	return service
}

// logKey returns the public key of the issuance log, or "" if there is no log.
func (s *Server) logKey() string {
	if s.issuance == nil {
		return ""
	}
	return s.issuance.PublicKey()
}

// Describe returns the settings that commands would otherwise read from the config.
func (s *Server) Describe() (_ *adminv1.ServerDescription, err error) {
	c := s.settings
	d := &adminv1.ServerDescription{
		Replica: c.stateStore.Replica(), TrustDomain: c.TrustDomain, HasParent: c.HasParent(),
		LogDir: c.IssuanceLog, LogKey: s.logKey(), RootMaxAgeSeconds: new(int64(c.rotation.RootMaxAge.Seconds())),
		Release: process.Release(), Protocol: syncwire.Protocol,
	}
	for _, l := range s.authority.Document().Logs {
		d.Replicas = append(d.Replicas,
			&adminv1.ListedReplica{Name: l.Replica, LogKey: l.Key, Dead: l.DeclaredDead != nil})
	}
	d.PolicySettings, err = json.Marshal(c.describeMesh())
	return d, err
}

// Diagnose runs the checks of `chancery doctor`.
func (s *Server) Diagnose(ctx context.Context) (*adminv1.Diagnosis, error) {
	c := s.settings
	if c.doctor == nil {
		return nil, grpcstatus.Error(codes.FailedPrecondition,
			"this server is embedded in another program; run `chancery doctor -c FILE` on its host")
	}
	e, err := s.examination()
	if err != nil {
		return nil, err
	}
	report, err := json.Marshal(c.doctor(ctx, e))
	return &adminv1.Diagnosis{Report: report, Replica: c.stateStore.Replica(), ConfigFile: e.Config}, err
}

// examination collects the server's health, without an audit record.
func (s *Server) examination() (e Examination, err error) {
	e = Examination{Settings: s.settings, Scraped: time.Unix(s.scraped.Load(), 0)}
	e.Config, err = filepath.Abs(s.settings.file)
	if err != nil {
		return e, err
	}
	e.CRLGap = s.rotation.Planner.CRLGaps.CRLGap()
	harm, isFinding := s.rotation.Planner.CrossAdvice.CrossHarm()
	e.CrossHarm = harm
	e.HeldAdvice = s.distributor.Monitor.HeldAdvice()
	if isFinding {
		e.CrossHarm = "breaks java-spiffe; the finding cross.rejected has the remedy"
	}
	e.State, err = s.healthState()
	return e, err
}

// healthState returns what status, doctor, the metrics and a parent CA judge.
func (s *Server) healthState() (*health.State, error) {
	state, err := s.report.State()
	if err != nil {
		return nil, err
	}
	followed, err := s.following.Status(time.Now())
	status.AddKeys(state, s.jwt.Status(), followed)
	return state, err
}
