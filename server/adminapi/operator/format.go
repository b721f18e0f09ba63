package operator

import (
	"context"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/notice"
)

// ChangeFormat raises the stored format. The replica writes the audit record of the change.
func (s *Service) ChangeFormat(
	ctx context.Context, q *adminv1.ChangeFormatRequest,
) (*adminv1.FormatChange, error) {
	actor, err := s.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	change, err := s.config.Formats.Change(notice.With(ctx, actor, nil), q) // the response has what a notice would say
	if err != nil {
		return nil, access.ChangeError(err, "chancery state upgrade --dry-run")
	}
	return change, nil
}
