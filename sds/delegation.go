package sds

import (
	"context"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"

	"github.com/chancery-project/chancery/sds/socket"
)

// OnBehalf returns the Workload API, and a context in which its methods serve a workload's views to a broker. The
// caller has authorized the broker and attested the workload. The broker's Peer has For and the workload's PodUID, so
// that the consumer table records what it holds for each workload.
func (s *Server) OnBehalf(
	ctx context.Context, broker socket.Peer, views Source,
) (workload.SpiffeWorkloadAPIServer, context.Context) {
	return &workloadService{Server: s}, context.WithValue(ctx, attestedKey{}, attested{broker, views})
}
