package adminapi

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust/pki"
)

// RotationsConfig configures Rotations.
type RotationsConfig struct {
	Manager    *controller.Manager
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	// Elsewhere says what a rotation of the root needs from other CAs. May be nil.
	Elsewhere func(compromised bool) []string
	// StatusRecords has the status records, from which a plan estimates its waits. May be nil.
	StatusRecords *statusrecord.Store
	// ExternalRoot reports whether the active root's key is held elsewhere. May be nil.
	ExternalRoot func() bool
}

// Rotations handles the RPCs that plan, start, show and change a rotation.
type Rotations struct{ config RotationsConfig }

// OpenRotations creates a Rotations.
func OpenRotations(c RotationsConfig) *Rotations { return &Rotations{c} }

// PlanRotation returns the phases of the requested rotation, what it would break and what it would wait for. It changes
// nothing.
func (d *Rotations) PlanRotation(
	ctx context.Context, q *chanceryv1.StartRotationRequest,
) (*chanceryv1.PlanRotationResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	request, err := parseRequest(q)
	if err != nil {
		return nil, err
	}
	note := "rotate plan"
	if request.Migrate != nil {
		note = "trust migrate plan"
	}
	d.config.RecordRead(actor, note)
	hasOwnRecord := d.awaitOwnRecord(ctx)
	plan, err := d.config.Manager.Planner.Plan(request)
	if err != nil {
		return nil, access.ChangeError(err, "chancery rotate status")
	}
	resp := &chanceryv1.PlanRotationResponse{
		FromRoot: plan.FromRoot, FromIssuer: plan.FromIssuer, NewRoot: plan.NewRoot, Breaks: plan.Breaks,
		Notes: append(plan.Notes, d.elsewhere(request.Kind, request.Reason)...),
	}
	m := d.config.Manager
	// A rotation for a compromised key may start while another is in progress.
	resp.Busy = m.Status().Rotation != nil && request.Reason != document.ReasonCompromised
	if !hasOwnRecord {
		resp.Notes = append(resp.Notes, "this server has not written its status record yet, so the rotation may wait "+
			"longer than shown; check `chancery status`, and plan again")
	} else {
		resp.Prospect = describeProspect(m.Planner.Prospects.Prospect(request))
	}
	for _, p := range plan.Phases {
		resp.Phases = append(resp.Phases, &chanceryv1.PlannedPhase{
			Phase: string(p.Phase), Does: p.Does, WaitsFor: p.WaitsFor, Least: durationpb.New(p.Least),
			Most: durationpb.New(p.Most),
		})
	}
	return resp, nil
}

// awaitOwnRecord waits briefly for this replica's first status record, and returns false if it is still missing. Only
// that record says which consumers the replica has lost track of, as after a restore.
func (d *Rotations) awaitOwnRecord(ctx context.Context) bool {
	b := d.config.StatusRecords
	if b == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	own := func(n statusrecord.Record) bool { return n.Replica == b.Replica() && n.Acknowledged > 0 }
	for changed := b.Changed(); !slices.ContainsFunc(b.All(), own); changed = b.Changed() {
		if !clock.Await(ctx, changed) {
			return false
		}
	}
	return true
}

// StartRotation starts a rotation, and returns its status with notes on what it breaks or needs. The manager audits the
// call, as it does for ChangeRotation.
func (d *Rotations) StartRotation(
	ctx context.Context, q *chanceryv1.StartRotationRequest,
) (*chanceryv1.RotationStatus, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	request, err := parseRequest(q)
	if err != nil {
		return nil, err
	}
	// These describe the state before the rotation, so they are computed before it starts.
	stolenRoot := request.Kind == document.KindRoot && request.Reason == document.ReasonCompromised
	barsExternalRoot := stolenRoot && d.config.ExternalRoot != nil && d.config.ExternalRoot()
	harm := d.config.Manager.Planner.Notes.StartNotes(request)
	prospect := d.config.Manager.Planner.Prospects.Prospect(request)
	if err := d.config.Manager.Starter.Start(ctx, actor, request); err != nil {
		return nil, access.ChangeError(err, "chancery rotate status")
	}
	resp := d.Describe()
	resp.Notes = append(d.elsewhere(request.Kind, request.Reason), d.problemNotes()...)
	resp.Notes = append(resp.Notes, harm...)
	if r := resp.GetRotation(); r.GetPhase() == string(document.PhasePrepare) { // only the request knows the successor
		r.Prospect = describeProspect(prospect)
	}
	if barsExternalRoot {
		resp.Notes = append(resp.Notes, "the external root counts as stolen, and can never return to this CA")
	}
	return resp, nil
}

// problemNotes returns the problems as notes. It warns of a cross-certificate even if no known consumer rejects it.
func (d *Rotations) problemNotes() (notes []string) {
	if harm, seen := d.config.Manager.Planner.CrossAdvice.CrossHarm(); harm != "" && !seen {
		notes = append(notes, "the cross-certificate "+harm)
	}
	for _, p := range d.Problems() {
		notes = append(notes, p.Sentence())
	}
	return notes
}

// elsewhere returns notes on what other CAs must do. Only a root rotation or a compromised key concerns them.
func (d *Rotations) elsewhere(kind document.AuthorityKind, reason document.Reason) []string {
	compromised := reason == document.ReasonCompromised
	if d.config.Elsewhere == nil || (kind != document.KindRoot && !compromised) {
		return nil
	}
	return d.config.Elsewhere(compromised)
}

// GetRotation returns the status of the current and past rotations, with notes on the programs that must restart.
func (d *Rotations) GetRotation(
	ctx context.Context, _ *chanceryv1.GetRotationRequest,
) (*chanceryv1.RotationStatus, error) {
	if err := access.RecordedRead(ctx, d.config.ActorOf, d.config.RecordRead, "rotate status"); err != nil {
		return nil, err
	}
	resp := d.Describe()
	resp.Notes = d.config.Manager.Planner.Linkerd.RestartNotes()
	return resp, nil
}

// ChangeRotation applies one of RotationChanges, and returns the new status with notes on the consequences.
func (d *Rotations) ChangeRotation(
	ctx context.Context, q *chanceryv1.ChangeRotationRequest,
) (*chanceryv1.RotationStatus, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	if err := d.check(q); err != nil {
		return nil, err
	}
	c := controller.Change{
		What: q.GetChange(), Gate: q.GetGate(), Because: q.GetBecause(), Rotation: q.GetRotation(),
		Namespaces: q.GetNamespaces(), Deadline: q.GetDeadline().AsDuration(), IgnoreFailures: q.GetIgnoreFailures(),
		Root: q.GetRoot(), Force: q.GetConfirmed(),
	}
	if q.Share != nil {
		c.Share = new(int(min(q.GetShare(), phases.All+1))) // rejected later if too large
	}
	if der := q.GetStolenIssuer(); len(der) > 0 {
		c.Stolen, err = x509.ParseCertificate(der)
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "the stolen issuer's certificate: %v", err)
		}
	}
	var notes []string
	if c.What == "rollback" || c.What == "undo" {
		notes = d.config.Manager.Rollbacks.RollbackNotes(ctx, c.Rotation)
	}
	if c.What == "skip" {
		c.Gate = q.GetSkip()
		notes = []string{fmt.Sprintf("the rotation no longer waits for %s. Whatever still uses such an SVID %s. All other "+
			"consumers stay protected", wait.Skip(c.Gate), wait.SkipRisk)}
	}
	if err := d.config.Manager.Commands.Change(ctx, actor, c); err != nil {
		return nil, access.ChangeError(err, "chancery rotate status")
	}
	resp := d.Describe()
	if strings.HasSuffix(c.What, "-cross-certificate") { // either change breaks some programs
		resp.Notes = d.problemNotes()
	}
	if c.What == "deadline" || c.What == "retire" { // both can end the wait for other CAs
		resp.Notes = d.elsewhere(document.KindRoot, document.ReasonCompromised)
	}
	if resp.GetRotation().GetReason() == string(document.ReasonUndo) && (c.What == "undo" || c.What == "rollback") {
		resp.Notes = append(d.elsewhere(document.KindRoot, document.ReasonUndo),
			"if the old root had another source, such as plugged-in files or a parent, restore that source too")
		resp.Notes = append(resp.Notes, d.problemNotes()...) // that root's cross-certificate returns with it
	}
	if r := resp.GetRotation(); c.What == "rollback" && r.GetToDomain() != "" && !r.GetBack() {
		resp.Notes = append(resp.Notes, r.GetToDomain()+" gets a new root, so replace every copy of its earlier one")
	}
	resp.Notes = append(notes, resp.Notes...)
	return resp, nil
}

// parseRequest validates a request to plan or start a rotation.
func parseRequest(q *chanceryv1.StartRotationRequest) (request planner.Request, err error) {
	request = planner.Request{Kind: document.AuthorityKind(q.GetKind()), Reason: document.ReasonRequested,
		Force: q.GetForce()}
	if request.Kind != document.KindRoot && request.Kind != document.KindIssuer {
		return request, status.Errorf(codes.InvalidArgument, "cannot rotate %.40q; use root or issuer", q.GetKind())
	}
	switch q.GetReason() {
	case "":
	case string(document.ReasonNow):
		request.Reason = document.ReasonNow
	case Compromised:
		request.Reason = document.ReasonCompromised
	default:
		return request, status.Errorf(codes.InvalidArgument, "unknown reason %.40q; use now, %s or none",
			q.GetReason(), Compromised)
	}
	if q.GetDeadline() != nil {
		request.Deadline = q.GetDeadline().AsDuration()
		if err := phases.CheckDeadline(request.Reason, request.Deadline); err != nil {
			return request, status.Error(codes.InvalidArgument, err.Error())
		}
	}
	request.NewRoot, err = newRoot(q)
	if err != nil {
		return request, status.Errorf(codes.InvalidArgument, "the new root: %v", err)
	}
	request.Partial, err = partial(q)
	if err != nil {
		return request, err
	}
	request.Migrate, err = target(q)
	return request, err
}

// newRoot returns the root that a request names. It never reads a file.
func newRoot(q *chanceryv1.StartRotationRequest) (n planner.NewRoot, err error) {
	n.Name = q.GetNewRoot()
	switch {
	case len(q.GetNewRootCertificate()) > 0 && n.Name != "":
		err = errors.New("both a name and a certificate are given")
	case len(q.GetNewRootCertificate()) > 0:
		n.Certificate, err = x509.ParseCertificate(q.GetNewRootCertificate())
	case n.Name != "" && n.Name != planner.Generate:
		n.Name, err = pki.ParseFingerprint(n.Name)
	}
	return n, err
}

// RotationChanges are the changes that ChangeRotation accepts.
var RotationChanges = []string{
	"pause", "resume", "abort", "rollback", "override", "issue", "retire", "deadline", "undo", "commit", "readmit",
	"stop-cross-certificate", "resume-cross-certificate", "skip", "hurry",
}

// check verifies that the rotation and gate of a change exist. The manager checks again when it updates the document.
func (d *Rotations) check(q *chanceryv1.ChangeRotationRequest) error {
	if !slices.Contains(RotationChanges, q.GetChange()) {
		return status.Errorf(codes.InvalidArgument, "unknown change %.40q; use one of %s",
			q.GetChange(), strings.Join(RotationChanges, ", "))
	}
	if q.GetChange() == "readmit" {
		return checkReadmit(q)
	}
	s := d.config.Manager.Status()
	switch q.GetChange() { // these need no rotation in progress
	case "undo", "commit", "stop-cross-certificate", "resume-cross-certificate":
		return nil
	case "rollback":
		if len(s.Past) > 0 {
			return nil
		}
	}
	if s.Rotation == nil {
		return status.Errorf(codes.FailedPrecondition,
			"no rotation or migration is in progress, so there is nothing to %s; `chancery rotate status` shows "+
				"past ones", strings.Replace(q.GetChange(), "deadline", "set a deadline for", 1))
	}
	if id := q.GetRotation(); id != "" && id != s.Rotation.ID {
		return status.Errorf(codes.FailedPrecondition,
			"rotation %.40q is not in progress; the current one is %s of the %s, in phase %s",
			id, s.Rotation.ID, s.Rotation.Kind, s.Rotation.Phase)
	}
	if !slices.Contains([]string{"override", "skip", "retire"}, q.GetChange()) {
		return nil
	}
	if err := CheckBecause(q.GetBecause()); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if q.GetChange() != "override" {
		return nil
	}
	return checkGate(&s, q.GetGate())
}

// checkReadmit requires a confirmation and a reason for the change "readmit".
func checkReadmit(q *chanceryv1.ChangeRotationRequest) error {
	switch {
	case !q.GetConfirmed():
		return status.Errorf(codes.InvalidArgument, "pass --confirm once the root's owner has assured you that %s",
			controller.ReadmitTerms)
	case CheckBecause(q.GetBecause()) != nil:
		return status.Errorf(codes.InvalidArgument,
			"give a reason for the audit log with --because, in one line of at most %d printable bytes", MaxBecause)
	}
	return nil
}

// CheckBecause validates the reason for an override, which is stored in the document and in logs.
func CheckBecause(text string) error {
	switch {
	case strings.TrimSpace(text) == "":
		return errors.New("an override requires a reason for the audit log: --because TEXT")
	case len(text) > MaxBecause || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return fmt.Errorf("the reason for an override (--because) must be one line of at most %d printable bytes",
			MaxBecause)
	}
	return nil
}

// checkGate refuses a gate that the phase does not have, or that cannot be overridden.
func checkGate(s *planner.Status, gate string) error {
	var unpassed, overridable []string
	for _, g := range s.Gates {
		// A gate can be overridden only if phases.Risk describes what that risks.
		if phases.Risk(s.Rotation.Phase, g.Name) == "" {
			if g.Name == gate && g.Passed {
				return status.Errorf(codes.FailedPrecondition, "gate %q has already passed", gate)
			}
			if g.Name == gate {
				return status.Errorf(codes.FailedPrecondition, "gate %q of phase %s cannot be overridden: %s", gate,
					s.Rotation.Phase, strings.Join(g.Waiting, "; "))
			}
			continue
		}
		overridable = append(overridable, g.Name)
		if !g.Passed {
			unpassed = append(unpassed, g.Name)
		}
		if g.Name == gate {
			return nil
		}
	}
	switch {
	case len(overridable) == 0:
		return status.Errorf(codes.FailedPrecondition, "phase %s has no gate that can be overridden", s.Rotation.Phase)
	case len(unpassed) == 0:
		return status.Errorf(codes.FailedPrecondition, "phase %s has no gate %.40q; it has %s, which have passed",
			s.Rotation.Phase, gate, strings.Join(overridable, ", "))
	}
	return status.Errorf(codes.FailedPrecondition, "phase %s has no gate %.40q; it has %s, and waits for %s",
		s.Rotation.Phase, gate, strings.Join(overridable, ", "), strings.Join(unpassed, ", "))
}

// Compromised is the reason of a rotation that taints what it replaces.
const Compromised = "compromised"

// MaxBecause bounds the reason of an override, in bytes.
const MaxBecause = 500
