package ads

import (
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/route/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/text"
)

// routesFromAgent makes a connection manager get its routes from routeRequests.
func routesFromAgent(name string) *hcmv3.HttpConnectionManager_Rds {
	return &hcmv3.HttpConnectionManager_Rds{Rds: &hcmv3.Rds{RouteConfigName: name, ConfigSource: fromAgent}}
}

// routeRequests is the RDS service. Each set of routes has a stream of its own.
type routeRequests struct {
	rdsv3.UnimplementedRouteDiscoveryServiceServer
	server *Server
}

// StreamRoutes sends the routes of one port or of Kuma's egress, for as long as the proxy's ADS stream lasts.
func (x routeRequests) StreamRoutes(conn rdsv3.RouteDiscoveryService_StreamRoutesServer) error {
	r, st, err := firstRequest(x.server, conn)
	if err != nil {
		return err
	}
	name := strings.Join(r.GetResourceNames(), ",")
	port, err := parsePort(name)
	if err != nil && name != egressPrefix {
		return status.Error(codes.InvalidArgument, "request the routes of one port")
	}
	go func() {
		for r, err := conn.Recv(); err == nil; r, err = conn.Recv() {
			if nack := r.GetErrorDetail(); nack != nil {
				x.server.nacks.WithLabelValues("listener").Inc()
				st.logger.Error("proxy rejected routes", "port", name, "error", text.Clip(nack.Message, maxNACKBytes))
			}
		}
	}()
	var builtFor *resources
	for {
		var routes *anypb.Any
		st.mu.Lock()
		updated := st.updated.Next()
		// The routes have the same inputs as the proxy's own resources, so they are rebuilt whenever those were.
		if st.config.outside.ports != nil && st.configSent != builtFor {
			builtFor = st.configSent
			if name == egressPrefix {
				routes = pack(newEgressBuilder(&st.inputs).routes())
			} else {
				outside := &st.config.outside
				routes = pack(newNamedHosts(&st.inputs, outside).routes(name, outside.ports[port]))
			}
		}
		st.mu.Unlock()
		if version := digest(routes); routes != nil && version != r.VersionInfo {
			r.VersionInfo = version
			// A failure ends the context.
			_ = conn.Send(&discoveryv3.DiscoveryResponse{
				TypeUrl: routes.TypeUrl, VersionInfo: version, Nonce: version, Resources: []*anypb.Any{routes},
			})
		}
		select {
		case <-updated:
		case <-conn.Context().Done():
			return nil
		case <-st.ctx.Done():
			return errADSClosed
		}
	}
}
