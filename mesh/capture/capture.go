// Package capture redirects a pod's TCP traffic to its proxy, with nftables rules in the pod's network namespace.
//
// A privileged init container installs them with Apply. An unprivileged container calls Request instead: the node agent
// identifies the pod and calls Relay, and the Installer in the agent's privileged container installs the rules.
// Either container then calls Verify.
package capture

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// The proxy's ports and user.
const (
	AdminPort    = 15000 // on loopback only
	OutboundPort = 15001
	InboundPort  = 15006
	ReadyPort    = 15021 // never captured
	ProxyUID     = 1337
)

// Label records who installs an injected pod's rules: the node's agent, or the pod's own init container.
const (
	Label  = "chancery.dev/capture"
	ByNode = "node"
	ByPod  = "pod"
)

// DirectLabel lists the ports in a pod's annotation chancery.dev/probe that are not captured, separated by dots. The
// node agent sees only a pod's labels, and probes all other ports through the proxy.
const DirectLabel = "chancery.dev/direct-probes"

const sandboxAdvice = "A pod in a sandbox such as gVisor or Kata cannot have a proxy: remove its runtimeClassName, " +
	"or label it chancery.dev/inject=disabled"

// maxExclusions limits each list, so that all rules fit into one netlink batch.
const maxExclusions = 64

// Exclusions name the traffic that bypasses the proxy.
type Exclusions struct {
	InboundPorts     []uint16       `json:"inboundPorts,omitempty"`
	OutboundPorts    []uint16       `json:"outboundPorts,omitempty"`
	OutboundNetworks []netip.Prefix `json:"outboundNetworks,omitempty"`
}

// ParsePorts parses a list of ports that commas or spaces separate.
func ParsePorts(list string) ([]uint16, error) {
	return parseList(list, "a port (1-65535)", func(s string) (uint16, bool) {
		n, err := strconv.ParseUint(s, 10, 16)
		return uint16(n), err == nil && n != 0
	})
}

// ParseNetworks parses a list of CIDR networks and IP addresses that commas or spaces separate.
func ParseNetworks(list string) ([]netip.Prefix, error) {
	return parseList(list, "an IP address or a network such as 10.0.0.0/8", func(s string) (netip.Prefix, bool) {
		if a, ok := parseAddress(s); ok {
			return netip.PrefixFrom(a, a.BitLen()), true
		}
		p, err := netip.ParsePrefix(s)
		return p.Masked(), err == nil && !p.Addr().Is4In6()
	})
}

// ParseAddresses parses a list of IP addresses that commas or spaces separate.
func ParseAddresses(list string) ([]netip.Addr, error) {
	return parseList(list, "an IP address", parseAddress)
}

func parseAddress(s string) (netip.Addr, bool) {
	a, err := netip.ParseAddr(s)
	return a.Unmap(), err == nil && a.Zone() == ""
}

func parseList[T any](list, want string, parse func(string) (T, bool)) ([]T, error) {
	var all []T
	for item := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		v, ok := parse(item)
		if !ok {
			return nil, fmt.Errorf("%.60q is not %s", item, want)
		}
		if all = append(all, v); len(all) > maxExclusions {
			return nil, fmt.Errorf("the list has more than %d entries", maxExclusions)
		}
	}
	return all, nil
}
