package extauthz

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/trust"
)

// checkQuery is a policy query built from a check request.
type checkQuery struct {
	policy.Query
	provider bool                // the agent is called as a CUSTOM provider
	service  string              // the waypoint's Service, from the proxy's configuration and never from the request
	joined   bool                // repeated headers were joined with commas
	received map[string][]string // the headers as received
	missing  missing
}

// missing is a set of attributes that the proxy did not send, so it is unknown whether the request had them.
type missing uint8

const (
	missingRemote missing = 1 << iota
	missingSNI
	missingMetadata
	missingHeaders
)

// missingFields has the attribute that each policy field needs, for those that a proxy may omit.
var missingFields = map[policy.Field]missing{
	policy.FieldRemoteIP: missingRemote, policy.FieldSNI: missingSNI, policy.FieldMetadata: missingMetadata,
	policy.FieldHeader: missingHeaders,
}

func httpOf(req *authv3.CheckRequest) *authv3.AttributeContext_HttpRequest {
	return req.GetAttributes().GetRequest().GetHttp()
}

// query parses a check request.
func query(ctx context.Context, req *authv3.CheckRequest) (checkQuery, error) {
	a := req.GetAttributes()
	q := checkQuery{Query: policy.Query{Capability: policy.TCP}}
	peer, err := peerOf(a)
	if err != nil {
		return q, err
	}
	q.Peer = peer
	q.Destination, err = address("destination", a.GetDestination())
	if err != nil {
		return q, err
	}
	if err := q.read(ctx); err != nil {
		return q, err
	}
	if h := httpOf(req); h != nil {
		q.Capability = policy.HTTP
		q.Request = request(h)
		q.received = q.Request.Headers
		q.joined = len(h.GetHeaderMap().GetHeaders()) == 0
		if !q.Peer.Remote.IsValid() {
			q.missing |= missingRemote // behind other proxies, only the proxy can determine the client's address
		}
	}
	if a.GetTlsSession() == nil {
		q.missing |= missingSNI
	}
	return q, nil
}

// read parses the gRPC metadata.
func (q *checkQuery) read(ctx context.Context) error {
	provider, err := metadataOf(ctx, MetadataProvider)
	if err != nil {
		return err
	}
	q.provider = provider != ""
	q.service, err = metadataOf(ctx, MetadataService)
	if err != nil {
		return err
	}
	if q.service != "" {
		if err := policy.CheckService(q.service); err != nil {
			return fmt.Errorf("metadata %s: %w", MetadataService, err)
		}
	}
	peer, err := metadataOf(ctx, envoy.WaypointPeerKey)
	if err == nil && peer != "" {
		q.Peer.ID, err = trust.ParseID(peer)
	}
	if err != nil {
		return fmt.Errorf("metadata %s: %w", envoy.WaypointPeerKey, err)
	}
	port, err := metadataOf(ctx, MetadataPort)
	if err != nil {
		return err
	}
	if port != "" {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return fmt.Errorf("metadata %s: %.20q is not a valid port", MetadataPort, port)
		}
		q.Destination = netip.AddrPortFrom(q.Destination.Addr(), uint16(n))
	}
	remote, err := metadataOf(ctx, MetadataRemote)
	if err != nil {
		return err
	}
	if remote != "" && remote != "-" { // Envoy sends "-" for an unknown address
		q.Peer.Remote, err = netip.ParseAddr(remote)
		if err != nil {
			return fmt.Errorf("metadata %s: %.60q is not an IP address", MetadataRemote, remote)
		}
		q.Peer.Remote = q.Peer.Remote.Unmap()
	}
	return nil
}

var dnsName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*$`)

// peerOf returns the client's identity, address and metadata.
func peerOf(a *authv3.AttributeContext) (policy.Peer, error) {
	// A principal is a certificate's URI SAN, or else its DNS SAN, or else its subject. The proxy has one only on TLS.
	p := policy.Peer{ServerName: a.GetTlsSession().GetSni(), TLS: a.GetDestination().GetPrincipal() != ""}
	if name := a.GetSource().GetPrincipal(); dnsName.MatchString(name) {
		p.DNS = name
	} else if name != "" {
		id, err := trust.ParseID(name)
		if err != nil {
			return p, fmt.Errorf("peer principal %.200q is neither a SPIFFE ID nor a DNS name", name)
		}
		p.ID = id
	}
	source, err := address("source", a.GetSource())
	if err != nil {
		return p, err
	}
	p.Source = source.Addr()
	for filter, fields := range a.GetMetadataContext().GetFilterMetadata() {
		p.Metadata = collect.Put(p.Metadata, filter, map[string]string{})
		for key, v := range fields.GetFields() {
			if text, ok := v.GetKind().(*structpb.Value_StringValue); ok { // policies match strings
				p.Metadata[filter][key] = text.StringValue
			}
		}
	}
	return p, nil
}

// address parses a connection's source or destination. A pipe has no address.
func address(what string, p *authv3.AttributeContext_Peer) (netip.AddrPort, error) {
	switch a := p.GetAddress().GetAddress().(type) {
	case nil:
		return netip.AddrPort{}, errors.New("check request has no " + what + " address")
	case *corev3.Address_SocketAddress:
		ip, err := netip.ParseAddr(a.SocketAddress.GetAddress())
		if err != nil {
			return netip.AddrPort{}, fmt.Errorf("%s address %.60q is not an IP address",
				what, a.SocketAddress.GetAddress())
		}
		port := a.SocketAddress.GetPortValue()
		if port > 65535 {
			return netip.AddrPort{}, fmt.Errorf("%s port %d is out of range (0-65535)", what, port)
		}
		return netip.AddrPortFrom(ip.Unmap(), uint16(port)), nil
	}
	return netip.AddrPort{}, nil
}

// request parses an HTTP request. Headers arrive joined by name, or individually if the proxy sends raw headers.
func request(h *authv3.AttributeContext_HttpRequest) *policy.Request {
	r := &policy.Request{Method: h.GetMethod(), Host: h.GetHost(), Path: h.GetPath(), Headers: map[string][]string{}}
	for name, value := range h.GetHeaders() {
		name = strings.ToLower(name)
		r.Headers[name] = append(r.Headers[name], value)
	}
	for _, v := range h.GetHeaderMap().GetHeaders() {
		name := strings.ToLower(v.GetKey())
		value := v.GetValue()
		if value == "" {
			value = string(v.GetRawValue())
		}
		r.Headers[name] = append(r.Headers[name], value)
	}
	return r
}
