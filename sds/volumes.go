package sds

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/socket"
)

// ReportVolumes stores the CSI driver's count of each pod's mounted volumes. No other caller may report them.
func (s *deliveryService) ReportVolumes(
	ctx context.Context, r *delivery.ReportVolumesRequest,
) (*delivery.ReportVolumesResponse, error) {
	if p, _ := socket.PeerOf(ctx); !p.Volume {
		return nil, status.Error(codes.PermissionDenied, "only the CSI driver in the agent's pod may report volumes")
	}
	s.server.volumes.Store(r)
	return &delivery.ReportVolumesResponse{}, nil
}

// driverStart is how long after the agent's start the CSI driver may take to report.
const driverStart = 30 * time.Second

// Volumes returns the number of each pod's mounted volumes. known is false except on a node, and until the CSI driver
// has reported or is overdue. The result must not be changed.
func (s *Server) Volumes() (pods map[string]uint32, known bool) {
	r := s.volumes.Load()
	return r.GetPods(), r != nil || (s.cfg.Pods != nil && time.Since(s.started) > driverStart)
}
