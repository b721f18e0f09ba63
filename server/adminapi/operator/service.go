// Package operator implements chancery.v1.Operator, the admin service for commands that would otherwise need the
// server's config file or its logs. It reads only the paths in the server's config, and never returns a private key.
package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
)

// Formats raises the stored format, and audits the change.
type Formats interface {
	Change(context.Context, *adminv1.ChangeFormatRequest) (*adminv1.FormatChange, error)
}

// Backups is told of each export that a command gets as a backup. server.BackupHistory implements it.
type Backups interface {
	RecordBackup(export []byte)
}

// Config configures a Service.
type Config struct {
	ActorOf    access.ActorFunc
	RecordRead access.RecordReadFunc
	// Admin identifies and audits its callers itself.
	Admin   chanceryv1.AdminServer
	Formats Formats
	Backups Backups

	Describe func() (*adminv1.ServerDescription, error)
	Diagnose func(context.Context) (*adminv1.Diagnosis, error)
	// Reload reloads the config, and audits the change.
	Reload func(actor string) (*adminv1.ConfigReload, error)

	Inspection *inspection.Service
	MaxTTL     time.Duration // of SVIDs

	SealingKey, AuditLog string
	// LogDir and LogKey are empty without an issuance log.
	LogDir, LogKey string
}

// Service implements chancery.v1.Operator.
type Service struct {
	adminv1.UnimplementedOperatorServer
	config  Config
	readers slots
}

// New returns the service.
func New(c Config) *Service { return &Service{config: c} }

// admit identifies the caller and records the read, described by detail.
func (s *Service) admit(ctx context.Context, detail string) error {
	return access.RecordedRead(ctx, s.config.ActorOf, s.config.RecordRead, detail)
}

// read admits a call that reads a log, and runs it in one of the limited slots.
func (s *Service) read(ctx context.Context, detail string, do func(*reader) error) error {
	if err := s.admit(ctx, detail); err != nil {
		return err
	}
	slot, err := s.readers.take(ctx)
	if err != nil {
		return err
	}
	defer slot.release()
	err = do(slot)
	if _, isStatus := status.FromError(err); isStatus {
		return err
	}
	return status.Error(codes.FailedPrecondition, err.Error())
}

// DescribeServer returns the settings that commands would otherwise read from the server's config.
func (s *Service) DescribeServer(
	ctx context.Context, q *adminv1.DescribeServerRequest,
) (*adminv1.ServerDescription, error) {
	if err := s.admit(ctx, "server settings read"); err != nil {
		return nil, err
	}
	if err := syncwire.Numbered(q.GetProtocol()).Check("command"); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return s.config.Describe()
}

// Diagnose runs the checks of `chancery doctor` in the server.
func (s *Service) Diagnose(ctx context.Context, _ *adminv1.DiagnoseRequest) (*adminv1.Diagnosis, error) {
	if err := s.admit(ctx, "doctor"); err != nil {
		return nil, err
	}
	return s.config.Diagnose(ctx)
}

// ExportCheckedState exports the state, checks that the sealing key can restore it, and records it as a backup.
func (s *Service) ExportCheckedState(
	ctx context.Context, _ *adminv1.ExportCheckedStateRequest,
) (*adminv1.CheckedExport, error) {
	resp, err := s.config.Admin.ExportState(ctx, new(chanceryv1.ExportStateRequest))
	if err != nil {
		return nil, err
	}
	checked, err := CheckExport(resp.GetExport(), s.config.SealingKey)
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	s.config.Backups.RecordBackup(checked.GetExport())
	return checked, nil
}

// CheckExport checks that the key file can restore an export, and summarizes the export.
func CheckExport(data []byte, sealingKeyFile string) (*adminv1.CheckedExport, error) {
	sealer, err := keys.LoadSealer(sealingKeyFile)
	if err != nil {
		return nil, err
	}
	e, _, err := document.OpenExport(data, sealer)
	if err != nil {
		return nil, fmt.Errorf("the export would not be restorable: %w", err)
	}
	e.Document = nil
	e.Entries = nil
	summary, err := json.Marshal(e)
	return &adminv1.CheckedExport{Export: data, Summary: summary, SealingKeyFile: sealingKeyFile}, err
}

// PlanRevocation is a dry run of Revoke. It takes one of the slots for reading logs.
func (s *Service) PlanRevocation(ctx context.Context, q *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	slot, err := s.readers.take(ctx) // it searches the issuance log
	if err != nil {
		return nil, err
	}
	defer slot.release()
	q.DryRun = true
	return s.config.Admin.Revoke(ctx, q)
}
