package ads

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/gateway"
)

// Ports that traffic capture and probes rely on.
const (
	AdminPort    = capture.AdminPort
	OutboundPort = capture.OutboundPort
	InboundPort  = capture.InboundPort
	ReadyPort    = capture.ReadyPort
)

const (
	// metadataKey is the field of Envoy's node metadata that holds the Proxy, as JSON.
	metadataKey  = "chancery"
	maxListeners = 1000
	// maxMetadata limits a proxy's node metadata, which holds JSON that is decoded in turn.
	maxMetadata = 256 << 10
)

// Proxy is what an Envoy reports about itself. It decides where the proxy listens, never what it may reach.
type Proxy struct {
	// IPs are the pod's addresses, by which its Service ports are found.
	IPs []netip.Addr `json:"ips,omitempty"`
	// Inbound and Outbound are explicit listeners. A proxy with none expects captured traffic.
	Inbound  []Inbound  `json:"inbound,omitempty"`
	Outbound []Outbound `json:"outbound,omitempty"`
	// Ready is the address of /healthz/ready, if any.
	Ready netip.AddrPort `json:"ready,omitzero"`
	// Federated accepts clients of federated trust domains. Envoy then checks no CRLs.
	Federated bool `json:"federated,omitempty"`
	// NoAccessLog turns access logs off.
	NoAccessLog bool `json:"noAccessLog,omitempty"`
	// AccessLog may be mesh.LogExceptions.
	AccessLog string `json:"accessLog,omitempty"`
	// HasInternalListeners is set by Node, because Bootstrap enables them in Envoy. The precheck and capture need them.
	HasInternalListeners bool `json:"onDemand,omitempty"`
	// Metrics serves /metrics on the Ready address.
	Metrics bool `json:"metrics,omitempty"`
	// Certificates are the paths of files from CertificateSource, for the workload's HTTPS ports.
	Certificates []string `json:"certificates,omitempty"`
	// Waypoint replaces capture with the listener of a waypoint behind ztunnel.
	Waypoint bool `json:"waypoint,omitempty"`
}

// Inbound is a listener in front of an application's port on 127.0.0.1.
type Inbound struct {
	Listen   netip.AddrPort `json:"listen"`
	Port     uint16         `json:"port"`
	Protocol mesh.Protocol  `json:"protocol,omitempty"`
}

// Outbound is a listener that leads to one port of a destination.
type Outbound struct {
	Listen      netip.AddrPort `json:"listen"`
	Destination string         `json:"destination"`
	Port        uint16         `json:"port"`
}

// captured reports whether the pod's traffic is redirected to the proxy. Such a proxy gets its destinations on demand.
func (p *Proxy) captured() bool { return len(p.Inbound)+len(p.Outbound) == 0 && !p.Waypoint }

// clientRoots names the secret that the proxy verifies its clients with.
func (p *Proxy) clientRoots() string {
	if p.Federated {
		return allRoots
	}
	return localRoots
}

func (p *Proxy) hasIPv6() bool { return slices.ContainsFunc(p.IPs, netip.Addr.Is6) }

// ParseInbound parses [IP:]PORT=APP_PORT[/PROTOCOL]. The default IP is 0.0.0.0.
func ParseInbound(s string) (in Inbound, err error) {
	listen, app, ok := strings.Cut(s, "=")
	if !ok {
		return in, errors.New("expected [IP:]PORT=APP_PORT[/PROTOCOL]")
	}
	app, protocol, _ := strings.Cut(app, "/")
	in.Protocol = mesh.Protocol(protocol)
	in.Listen, err = ParseListen(listen, netip.IPv4Unspecified())
	if err == nil {
		in.Port, err = parsePort(app)
	}
	return in, err
}

// ParseOutbound parses [IP:]PORT=NAMESPACE/NAME:PORT. The default IP is 127.0.0.1, because whoever reaches the listener
// uses the workload's identity.
func ParseOutbound(s string) (out Outbound, err error) {
	listen, target, _ := strings.Cut(s, "=")
	name, port, ok := strings.CutLast(target, ":")
	if namespace, rest, _ := strings.Cut(name, "/"); !ok || namespace == "" || rest == "" {
		return out, errors.New("expected [IP:]PORT=NAMESPACE/NAME:PORT")
	}
	out.Destination = name
	out.Listen, err = ParseListen(listen, loopback)
	if err == nil {
		out.Port, err = parsePort(port)
	}
	return out, err
}

// ParseListen parses [IP:]PORT.
func ParseListen(s string, defaultIP netip.Addr) (netip.AddrPort, error) {
	if i := strings.LastIndexByte(s, ':'); i <= 0 {
		port, err := parsePort(s[i+1:])
		return netip.AddrPortFrom(defaultIP, port), err
	}
	a, err := netip.ParseAddrPort(s)
	if err != nil || a.Port() == 0 {
		return a, fmt.Errorf("invalid address %q: expected [IP:]PORT, with a port from 1 to 65535", s)
	}
	return a, nil
}

func parsePort(s string) (uint16, error) {
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("invalid port %q: expected 1 to 65535", s)
	}
	return uint16(n), nil
}

// check rejects listeners that Envoy would reject, or that would lead back to the proxy.
func (p *Proxy) check(admin netip.AddrPort) error {
	if n := len(p.Inbound) + len(p.Outbound) + len(p.IPs); n > maxListeners {
		return fmt.Errorf("%d listeners and addresses; the limit is %d", n, maxListeners)
	}
	if n := len(p.Certificates); n > gateway.MaxCertificates {
		return fmt.Errorf("%d certificates; the limit is %d", n, gateway.MaxCertificates)
	}
	all := collect.Filter([]netip.AddrPort{p.Ready, admin}, netip.AddrPort.IsValid)
	if p.captured() {
		all = append(all, netip.AddrPortFrom(loopback, OutboundPort),
			netip.AddrPortFrom(netip.IPv4Unspecified(), InboundPort))
	}
	for _, out := range p.Outbound {
		all = append(all, out.Listen)
	}
	for _, in := range p.Inbound {
		all = append(all, in.Listen)
	}
	for i, a := range all {
		if !a.IsValid() || a.Port() == 0 {
			return errors.New("a listener has no address or port")
		}
		if slices.ContainsFunc(all[:i], func(b netip.AddrPort) bool { return overlap(a, b) }) {
			return fmt.Errorf("two listeners use %s", a)
		}
	}
	for _, in := range p.Inbound {
		if !slices.Contains([]mesh.Protocol{mesh.Unknown, mesh.HTTP, mesh.HTTP2, mesh.TCP}, in.Protocol) {
			return fmt.Errorf("inbound %s: unknown protocol %.40q; use http, http2 or tcp", in.Listen, in.Protocol)
		}
		app := netip.AddrPortFrom(loopback, in.Port)
		if slices.ContainsFunc(all, func(a netip.AddrPort) bool { return overlap(a, app) }) {
			return fmt.Errorf("inbound %s: the proxy itself listens on the application's address %s", in.Listen, app)
		}
	}
	return nil
}

// overlap reports whether listeners on two addresses would conflict.
func overlap(a, b netip.AddrPort) bool {
	x := a.Addr()
	y := b.Addr()
	return a.Port() == b.Port() && x.Is4() == y.Is4() && (x == y || x.IsUnspecified() || y.IsUnspecified())
}

// proxyOf decodes and validates the Proxy in an Envoy's node metadata.
func proxyOf(node *corev3.Node) (*Proxy, error) {
	if size := proto.Size(node.GetMetadata()); size > maxMetadata {
		return nil, fmt.Errorf("node metadata has %d bytes; the limit is %d", size, maxMetadata)
	}
	text := node.GetMetadata().GetFields()[metadataKey].GetStringValue()
	if text == "" {
		return nil, fmt.Errorf("node metadata has no %q; start Envoy from `chancery proxy bootstrap`", metadataKey)
	}
	p := new(Proxy)
	err := json.Unmarshal([]byte(text), p)
	if err == nil {
		err = p.check(netip.AddrPort{})
	}
	if err != nil {
		return nil, fmt.Errorf("node metadata %q: %w", metadataKey, err)
	}
	return p, p.checkCurrent(node)
}
