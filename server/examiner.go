package server

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/spire/follow"
)

// Examination is what a running server knows about itself, for a Doctor.
type Examination struct {
	Settings *Settings
	Config   string // absolute path of the config file
	State    *health.State
	Scraped  time.Time // when the metrics were last read
	Routine  bool      // the checks are repeated for the metrics, so they skip the many files of the issuance log
	// CrossHarm is not empty while SVIDs carry a cross-certificate; see planner.CrossAdvice.CrossHarm.
	CrossHarm string
	// CRLGap names the CAs that crl.pem lacks, while files are in use.
	CRLGap string
	// HeldAdvice is not empty while the first revocation would be held back; see distribute.Distributor.HeldAdvice.
	HeldAdvice string
}

// Doctor runs the checks of `chancery doctor` inside a server.
type Doctor func(context.Context, Examination) *status.Report

// examiner collects what a server knows about its own health.
type examiner struct {
	settings    *Settings
	report      *adminapi.Reporter
	rotation    *controller.Manager
	distributor *distribute.Distributor
	following   *follow.Controller
	jwt         *jwtkeys.Controller
	recordRead  access.RecordReadFunc
	scraped     atomic.Int64 // when the metrics were last read, in Unix seconds
}

// Diagnose runs the checks of `chancery doctor`.
func (x *examiner) Diagnose(ctx context.Context) (*adminv1.Diagnosis, error) {
	c := x.settings
	if c.Doctor == nil {
		return nil, grpcstatus.Error(codes.FailedPrecondition,
			"this server is embedded in another program; run `chancery doctor -c FILE` on its host")
	}
	e, err := x.examination()
	if err != nil {
		return nil, err
	}
	report, err := json.Marshal(c.Doctor(ctx, e))
	return &adminv1.Diagnosis{Report: report, Replica: c.Storage.store.Replica(), ConfigFile: e.Config}, err
}

// examination collects the server's health, without an audit record.
func (x *examiner) examination() (e Examination, err error) {
	e = Examination{Settings: x.settings, Scraped: time.Unix(x.scraped.Load(), 0)}
	e.Config, err = filepath.Abs(x.settings.file)
	if err != nil {
		return e, err
	}
	e.CRLGap = x.rotation.Planner.CRLGaps.CRLGap()
	harm, isFinding := x.rotation.Planner.CrossAdvice.CrossHarm()
	e.CrossHarm = harm
	e.HeldAdvice = x.distributor.Monitor.HeldAdvice()
	if isFinding {
		e.CrossHarm = "breaks java-spiffe; the finding cross.rejected has the remedy"
	}
	e.State, err = x.healthState()
	return e, err
}

// healthState returns what status, doctor, the metrics and a parent CA judge.
func (x *examiner) healthState() (*health.State, error) {
	state, err := x.report.State()
	if err != nil {
		return nil, err
	}
	followed, err := x.following.Status(time.Now())
	status.AddKeys(state, x.jwt.Status(), followed)
	return state, err
}

// reportedFindings returns what `chancery status` would show for this replica, the most severe first.
func (x *examiner) reportedFindings() (out []document.ReportedFinding) {
	x.recordRead(document.ActorParent, "status")
	state, err := x.healthState()
	if err != nil {
		return []document.ReportedFinding{
			{ID: "unchecked", Subject: "the server", Problem: fmt.Sprintf("could not be checked: %v", err)},
		}
	}
	for _, f := range health.Judge(state) {
		out = append(out, document.ReportedFinding{
			ID: f.ID, Critical: f.Severity == health.Critical, Subject: f.Subject, Problem: f.Problem,
		})
	}
	return out
}
