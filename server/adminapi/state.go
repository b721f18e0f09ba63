package adminapi

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/rows"
)

// exportTimeout is how long an export waits for the store before it uses the copy in memory.
const exportTimeout = 5 * time.Second

// Exporter exports the authority document.
type Exporter struct {
	Authority *authority.Manager
	Sealer    *keys.Sealer
	Logger    *slog.Logger
	Rows      *rows.Table
}

// Export exports the stored document. If the store fails or returns a document that this server rejects, it exports the
// copy in memory.
func (e Exporter) Export(ctx context.Context) ([]byte, error) {
	waiting, cancel := context.WithTimeout(ctx, exportTimeout)
	defer cancel()
	source := document.ExportFromStore
	if err := e.Authority.Confirm(waiting); err != nil {
		e.Logger.Warn("exporting the state from memory: the store did not return the latest document",
			"reason", err.Error())
		source = document.ExportFromServer
	}
	return e.Rows.Export(e.Sealer, source, time.Now())
}

// ExportState returns an export of the document.
func (s Service) ExportState(
	ctx context.Context, _ *chanceryv1.ExportStateRequest,
) (*chanceryv1.ExportStateResponse, error) {
	if err := access.Audited(ctx, access.ActorOf, s.Log, "state export"); err != nil {
		return nil, err
	}
	data, err := s.Export(ctx)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return &chanceryv1.ExportStateResponse{Export: data}, nil
}

// ResealState audits the call and reseals the stored keys. The response has the keys that Reseal reports as remaining.
func (s Service) ResealState(
	ctx context.Context, _ *chanceryv1.ResealStateRequest,
) (*chanceryv1.ResealStateResponse, error) {
	if err := access.Audited(ctx, access.ActorOf, s.Log, "state reseal"); err != nil {
		return nil, err
	}
	remaining, err := s.Reseal(ctx)
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &chanceryv1.ResealStateResponse{RemainingKeys: remaining}, nil
}
