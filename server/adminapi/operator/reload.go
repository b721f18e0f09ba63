package operator

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
)

// ReloadConfig does what SIGHUP does, and returns the result.
func (s *Service) ReloadConfig(
	ctx context.Context, _ *adminv1.ReloadConfigRequest,
) (*adminv1.ConfigReload, error) {
	actor, err := s.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	result, err := s.config.Reload(actor)
	s.config.RecordRead(actor, "request to reload the config") // in the reopened log
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "the server has changed nothing: %v", err)
	}
	return result, nil
}
