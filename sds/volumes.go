package sds

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/socket"
)

// driverStart is how long after the agent's start the CSI driver may take to report.
const driverStart = 30 * time.Second

// VolumeReports holds the CSI driver's latest count of each pod's mounted volumes. It is safe for concurrent use.
type VolumeReports struct {
	onNode  bool // a driver is expected
	started time.Time
	latest  atomic.Pointer[delivery.ReportVolumesRequest]
}

// Mounted returns the number of each pod's mounted volumes. known is false except on a node, and until the CSI driver
// has reported or is overdue. The result must not be changed.
func (v *VolumeReports) Mounted() (pods map[string]uint32, known bool) {
	r := v.latest.Load()
	return r.GetPods(), r != nil || (v.onNode && time.Since(v.started) > driverStart)
}

// ReportVolumes stores the CSI driver's count of each pod's mounted volumes. No other caller may report them.
func (s *deliveryService) ReportVolumes(
	ctx context.Context, r *delivery.ReportVolumesRequest,
) (*delivery.ReportVolumesResponse, error) {
	if p, _ := socket.PeerOf(ctx); !p.Volume {
		return nil, status.Error(codes.PermissionDenied, "only the CSI driver in the agent's pod may report volumes")
	}
	s.volumes.latest.Store(r)
	return &delivery.ReportVolumesResponse{}, nil
}
