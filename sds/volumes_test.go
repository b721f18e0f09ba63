package sds

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
)

func TestOnlyTheDriverReportsVolumes(t *testing.T) {
	s := &deliveryService{volumes: new(VolumeReports)}
	_, err := s.ReportVolumes(t.Context(), &delivery.ReportVolumesRequest{Pods: map[string]uint32{"pod": 1}})
	if _, known := s.volumes.Mounted(); status.Code(err) != codes.PermissionDenied || known {
		t.Errorf("got %v; the report was taken: %t", err, known)
	}
}
