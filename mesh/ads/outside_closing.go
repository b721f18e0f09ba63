package ads

import (
	"context"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// A proxy reports its open connections and requests to the outside, as it does the inbound ones. The agent orders it to
// close those that no entry or permission allows any more.
const (
	outsideLogName = "chancery-outside"
	noLongerOpen   = "no entry or permission opens the destination any more"
)

// addOutsideReports lets the listeners that lead outside the mesh close connections. It must be called after all other
// logs were added, so that reportWhileOpen can keep periodic entries out of them.
func addOutsideReports(in *proxyInputs, r *resources) {
	if !in.settings.Egress {
		return
	}
	config := reportConfig("")
	config.LogName = outsideLogName
	config.GrpcService.InitialMetadata = []*corev3.HeaderValue{{Key: usageLogName, Value: "1"}}
	config.BufferSizeBytes = nil // Envoy's default keeps each message small
	config.FilterStateObjectsToLog = append(config.FilterStateObjectsToLog, hostState)
	config.CustomTags = metadataTags(ofEndpoint, socketMatch, backendTag)
	log := reportLog(&grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: config})
	r.editListeners(func(l *listenerv3.Listener) {
		if !leadsOutside(in, l) {
			return
		}
		for _, chain := range l.FilterChains {
			reportWhileOpen(chain, log)
		}
	})
}

// leadsOutside reports whether a listener's connections may leave the mesh.
func leadsOutside(in *proxyInputs, l *listenerv3.Listener) bool {
	kind, _, _ := strings.Cut(l.Name, "|") // a name starts with its kind, as in "by-name|443"
	switch kind + "|" {
	case byNamePrefix, readingPrefix, outsidePrefix, egressPrefix:
		return true
	}
	explicit, _ := in.explicitAt(addrPortOf(l.Address))
	return isOutside(explicit)
}

func isOutside(d *mesh.Destination) bool { return d != nil && (d.External != nil || d.Outside != nil) }

// reviewOutside closes a reported connection if the current configuration certainly forbids it.
func (s *Server) reviewOutside(ctx context.Context, id proxyID, e *datav3.AccessLogCommon) error {
	st, err := s.streamOf(ctx, id)
	if err != nil {
		return err
	}
	var handle wrapperspb.BytesValue
	// After an error the handle stays empty, and nothing is closed.
	_ = e.GetFilterStateObjects()[closer.HandleKey].UnmarshalTo(&handle)
	c := connectionOf(e)
	closable := len(handle.Value) == len(closer.Handle{})
	if !closable || st.mayAllow(c) {
		return nil
	}
	st.logger.Info("closing a connection", "workload", st.workload.Name, "reason", noLongerOpen,
		"dialed", c.dialed.String())
	return st.workload.Close(ctx, closer.Handle(handle.Value), noLongerOpen)
}
