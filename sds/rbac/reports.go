package rbac

import (
	"errors"
	"io"
	"net/netip"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/wasm/closer"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/trust"
)

// reports is Envoy's access log service. A proxy reports each open TCP connection and HTTP request to it periodically,
// and is ordered to close those that the policies now deny. It keeps nothing about a connection, so it needs no
// recovery after a restart.
type reports struct {
	alsv3.UnimplementedAccessLogServiceServer
	server *Server
}

// StreamAccessLogs reads a proxy's reports. The log's name is closer.Filter, with a scope as in other filters' names.
func (r reports) StreamAccessLogs(stream alsv3.AccessLogService_StreamAccessLogsServer) error {
	peer, w, err := r.server.attest(stream.Context())
	if err != nil {
		return err
	}
	var in scope
	review := func(common *datav3.AccessLogCommon, request *datav3.HTTPRequestProperties) {
		o, ok := openOf(common, request, in)
		if !ok {
			return
		}
		p, _ := w.current()
		if reason := p.forbids(o); reason != "" && w.close(o.handle, reason) {
			r.server.logger(peer).Info("closing a connection that the policies deny",
				"workload", p.effective.Set().Workload.String(), "port", o.Destination.Port(),
				"client", o.Peer.Source.String(), "identity", o.Peer.ID.String(), "reason", reason)
		}
	}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(new(alsv3.StreamAccessLogsResponse))
		} else if err != nil {
			return err
		}
		if id := m.GetIdentifier(); id != nil { // only in the first message
			var filter string
			if filter, in, _ = parse(id.GetLogName()); filter != closer.Filter {
				return status.Errorf(codes.InvalidArgument, "log_name %.100q is not %s[@PORT]", id.GetLogName(),
					closer.Filter)
			}
		}
		for _, e := range m.GetTcpLogs().GetLogEntry() {
			review(e.GetCommonProperties(), nil)
		}
		for _, e := range m.GetHttpLogs().GetLogEntry() {
			if e.GetRequest() != nil {
				review(e.GetCommonProperties(), e.GetRequest())
			}
		}
	}
}

// open is an open connection or request, as far as its report shows it.
type open struct {
	policy.Query
	handle  closer.Handle
	local   trust.ID // the identity that the proxy presented, if any
	unknown unknowns
}

// openOf parses a report. The request is nil for a TCP connection.
func openOf(c *datav3.AccessLogCommon, request *datav3.HTTPRequestProperties, in scope) (o *open, ok bool) {
	o = &open{Query: policy.Query{
		Capability: policy.TCP, Destination: addressOf(c.GetDownstreamLocalAddress()), Service: in.service,
	}}
	tls, handle := c.GetTlsProperties(), new(wrapperspb.BytesValue)
	o.Peer = policy.Peer{
		ID: identityOf(tls.GetPeerCertificateProperties()), TLS: tls != nil, ServerName: tls.GetTlsSniHostname(),
		Source: addressOf(c.GetDownstreamDirectRemoteAddress()).Addr(),
		Remote: addressOf(c.GetDownstreamRemoteAddress()).Addr(),
	}
	if c.GetFilterStateObjects()[closer.HandleKey].UnmarshalTo(handle) != nil ||
		len(handle.GetValue()) != len(o.handle) || !o.Destination.IsValid() || !o.Peer.Source.IsValid() {
		return nil, false
	}
	if peer := tls.GetPeerCertificateProperties(); tls != nil && peer.GetSubject() == "" &&
		len(peer.GetSubjectAltName()) == 0 {
		return nil, false // the handshake is not complete
	}
	o.handle, o.local = closer.Handle(handle.GetValue()), identityOf(tls.GetLocalCertificateProperties())
	if in.port != 0 {
		o.Destination = netip.AddrPortFrom(o.Destination.Addr(), in.port)
	}
	o.unknown.serverName = tls == nil // Envoy does not report that of the application's own TLS
	o.unknown.dnsName = tls != nil && o.Peer.ID.IsZero()
	if request == nil {
		return o, true
	}
	o.Capability, o.Request = policy.HTTP, &policy.Request{
		Method: request.GetRequestHeaders()[":method"], Host: request.GetAuthority(), Path: request.GetPath(),
	}
	if !strings.HasPrefix(o.Request.Path, "/") { // CONNECT, or OPTIONS *
		o.Request.Path, o.unknown.path = "/", true
	}
	if claims := envoy.Claims(c.GetMetadata()); claims != nil {
		o.Request.Claims = claims
	} else {
		o.unknown.token = true // the request may have begun before its token was verified by any rule
	}
	return o, true
}

func addressOf(a *corev3.Address) netip.AddrPort {
	ip, _ := netip.ParseAddr(a.GetSocketAddress().GetAddress())
	return netip.AddrPortFrom(ip.Unmap(), uint16(a.GetSocketAddress().GetPortValue()))
}

func identityOf(certificate *datav3.TLSProperties_CertificateProperties) trust.ID {
	for _, name := range certificate.GetSubjectAltName() {
		if id, err := trust.ParseID(name.GetUri()); err == nil {
			return id
		}
	}
	return trust.ID{}
}
