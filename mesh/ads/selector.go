package ads

import (
	"slices"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// chainSelector builds the matchers that choose an inbound chain for the connections to a port.
type chainSelector struct {
	set      *policy.Set
	edge     gateway.Edge
	modes    *modeHistory
	answered *answers
}

// portMatcher returns the matcher of one port. On an HTTPS port, no connection reaches the application unparsed. port
// is the application's port, and dialed is the one that clients dial. They differ only for an explicit listener.
func (s *chainSelector) portMatcher(port, dialed uint16, declared mesh.Protocol) *matcher {
	mode := s.modes.at(port)
	https := useChain(httpsChain)
	switch {
	case !s.edge.Terminates(port):
		return s.selectChain(port, dialed, mode, s.protocolAt(port, declared))
	case mode == policy.Disable:
		return ifTLS(https, https)
	case mode == policy.Permissive:
		return ifTLS(ifALPN(slices.Concat(meshHTTP, meshTCP), mtlsHTTPChain, https), https)
	}
	return s.selectChain(port, dialed, mode, mesh.HTTP)
}

// hasOneChain reports whether all connections to a port of the application get the same chain, whatever they send.
func (s *chainSelector) hasOneChain(port uint16, declared mesh.Protocol) bool {
	return s.modes.at(port) == policy.Disable && s.protocolAt(port, declared) == mesh.TCP && !s.edge.Terminates(port)
}

// The ALPN values of mesh clients.
var meshHTTP, meshTCP = []string{alpnHTTP, alpnHTTP2, "istio-http/1.0"}, []string{alpnTCP, "istio-peer-exchange"}

// selectChain returns the matcher that selects a chain for one port, given its mTLS mode and its protocol. port is the
// application's port, and dialed is the one that clients dial. They differ only for an explicit listener.
func (s *chainSelector) selectChain(port, dialed uint16, mode policy.Mode, protocol mesh.Protocol) *matcher {
	mtlsChain := mtlsHTTPChain
	plainChain := plainHTTPChain
	precheck := precheckSuffix(s.set, port)
	mtlsTCP := mtlsTCPChain + precheck
	// opaque passes bytes on without decrypting or parsing them.
	opaque := useChain(plainTCPChain + precheck + guarded)
	// plain is the choice for plaintext, strict for every connection under STRICT, and permissive for TLS under
	// PERMISSIVE, where only the ALPN tells a mesh client from the application's own TLS.
	var plain, strict, permissive *onMatch
	switch protocol {
	case mesh.HTTP, mesh.HTTP2:
		plain = useChain(plainChain)
		strict = useChain(mtlsChain)
		permissive = ifALPN(append(meshHTTP, meshTCP...), mtlsChain, opaque)
	case mesh.TCP:
		opaque = useChain(plainTCPChain + precheck)
		plain = opaque
		strict = useChain(mtlsTCP)
		permissive = ifALPN(append(meshHTTP, meshTCP...), mtlsTCP, opaque)
	default:
		// The protocol is not declared, so it is detected. late.go explains what the application's answers change.
		http := meshHTTP
		plain = opaque
		strict = useChain(mtlsTCP + guarded)
		if s.answered.onlyHTTP(dialed) {
			http = append(http, alpnLate)
			plain = ifLate(plainChain, plain)
			strict = ifLate(mtlsChain, strict)
		} else {
			mtlsChain += undeclared
			plainChain += undeclared
		}
		plain = ifALPN(plainHTTP, plainChain, plain)
		strict = ifALPN(append(http, "h2", "http/1.1"), mtlsChain, strict)
		permissive = ifALPN(http, mtlsChain, ifALPN(meshTCP, mtlsTCP+guarded, opaque))
	}
	switch mode {
	case policy.Disable:
		return ifTLS(opaque, plain)
	case policy.Permissive:
		return ifTLS(permissive, plain)
	}
	// A handshake that starts after detectFor still succeeds, and plaintext fails it.
	return ifTLS(strict, strict)
}

// protocolAt returns a port's protocol: that of its policy, or else the declared one.
func (s *chainSelector) protocolAt(port uint16, declared mesh.Protocol) mesh.Protocol {
	switch s.set.Port(port).Protocol {
	case policy.ProtocolHTTP1, policy.ProtocolHTTP2, policy.ProtocolGRPC:
		return mesh.HTTP
	case policy.ProtocolOpaque, policy.ProtocolTLS:
		return mesh.TCP
	}
	return declared
}
