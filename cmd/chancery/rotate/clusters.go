package rotate

import (
	"context"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/internal/text"
)

// addClusters adds the downstream clusters of a parent CA. The rotation is worth showing even if that fails.
func (c *Caller) addClusters(ctx context.Context, s *statusJSON) {
	err := c.server.CallConn(ctx, laggingTimeout, func(call context.Context, conn *grpc.ClientConn) error {
		var own status.Answer
		if own.FetchClusters(call, conn); len(own.Clusters) == 0 {
			return own.ClustersErr // only a parent is worth a connection to each replica
		}
		address, err := c.server.Path(ctx)
		if err == nil {
			s.Clusters, err = status.SurveyClusters(ctx, address, s.Time)
		}
		return err
	})
	if err != nil {
		s.ClustersError = err.Error()
	}
}

// clusterLines lists the downstream clusters, if there are any.
func clusterLines(s *statusJSON) (l lines) {
	if s.ClustersError != "" {
		l.add("INCOMPLETE: the downstream clusters could not be listed: %s", s.ClustersError)
	}
	if len(s.Clusters) == 0 {
		return l
	}
	l.add("")
	l.add("%s: %s", text.Count(len(s.Clusters), "downstream cluster"), status.CountClusters(s.Clusters))
	return append(l, status.ClusterTable(s.Clusters, status.BriefClusters, s.Time)...)
}
