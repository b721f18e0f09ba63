// Package inbound forwards to policy/envoy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package inbound

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
)

// Deprecated: Protocol is not supported API.
type Protocol = envoy.Protocol

// Deprecated: HTTP is not supported API.
const HTTP = envoy.ProtocolHTTP

// Deprecated: TCP is not supported API.
const TCP = envoy.ProtocolTCP

// Deprecated: Auto is not supported API.
const Auto = envoy.ProtocolAuto

// Deprecated: Ciphers is not supported API.
var Ciphers = envoy.Ciphers

// Deprecated: TLS is not supported API.
type TLS = envoy.InboundTLS

// Deprecated: ChainOptions is not supported API.
type ChainOptions = envoy.ChainOptions

// Deprecated: Chains is not supported API.
func Chains(o ChainOptions) ([]*listenerv3.FilterChain, error) {
	return envoy.Chains(o)
}

// Deprecated: Options is not supported API.
type Options = envoy.ListenerOptions

// Deprecated: Listener is not supported API.
func Listener(e *policy.Effective, o Options) (*listenerv3.Listener, *envoy.Config, error) {
	return envoy.Listener(e, o)
}

// Deprecated: Inspectors is not supported API.
func Inspectors(m policy.Mode, p Protocol) ([]*listenerv3.ListenerFilter, error) {
	return envoy.Inspectors(m, p)
}
