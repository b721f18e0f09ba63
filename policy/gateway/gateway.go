package gateway

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	// NameLabel names the Gateway that a pod implements.
	NameLabel = "gateway.networking.k8s.io/gateway-name"
	// ProxiesLabel is the number of proxies in front of a workload that each append to X-Forwarded-For.
	ProxiesLabel = "chancery.dev/trusted-proxies"
	// HTTPSLabel lists the ports on which the workload's proxy terminates TLS, separated by underscores.
	HTTPSLabel = "chancery.dev/https-ports"
	// ProxyProtocolLabel lists the ports on which each connection starts with a header of the PROXY protocol.
	ProxyProtocolLabel = "chancery.dev/proxy-protocol-ports"
	// KeepPathsLabel, with the value true, makes a gateway normalize paths only as the rest of the mesh does.
	KeepPathsLabel = "chancery.dev/keep-paths"
	// DecodePathsLabel, with the value true, makes a gateway forward escaped slashes as slashes.
	DecodePathsLabel = "chancery.dev/decode-paths"
	// SecretsAnnotation lists the TLS Secrets that an injected proxy serves for HTTPS, separated by commas.
	SecretsAnnotation = "chancery.dev/https-secrets"

	// MaxProxies limits ProxiesLabel.
	MaxProxies = 16
	// MaxCertificates limits the certificates of one proxy.
	MaxCertificates = 64
)

// Edge is what a workload's labels say about its clients.
type Edge struct {
	// Gateway is set for a workload that takes clients from outside the mesh.
	Gateway bool
	// Proxies is how many entries at the end of X-Forwarded-For are trusted. The first of them is the client's address.
	// Unless Declared is set, it is 0 for a gateway, and 1 for any other workload, as in Istio.
	Proxies  int
	Declared bool
	// HTTPS and ProxyProtocol have the ports of their labels.
	HTTPS, ProxyProtocol []uint16
	// StrictPaths is set if slashes are merged, and an AmbiguousPath or a HiddenDotSegment is refused. DecodesSlashes is
	// set if, in addition, the application gets escaped slashes as slashes.
	StrictPaths, DecodesSlashes bool
	// Err describes an invalid label. The workload is then a gateway, and the label counts as empty.
	Err error
}

// Of reads a workload's labels. ingress is set if the workload implements a Gateway and is not a waypoint.
func Of(labels map[string]string, ingress bool) Edge {
	proxies, hasProxies := labels[ProxiesLabel]
	_, hasHTTPS := labels[HTTPSLabel]
	_, hasProxyProtocol := labels[ProxyProtocolLabel]
	if !ingress && !hasProxies && !hasHTTPS && !hasProxyProtocol {
		return Edge{Proxies: 1}
	}
	e := Edge{Gateway: true}
	e.StrictPaths = !e.parseBool(labels, KeepPathsLabel)
	e.DecodesSlashes = e.parseBool(labels, DecodePathsLabel)
	if e.DecodesSlashes && !e.StrictPaths {
		e.StrictPaths = true
		e.Err = fmt.Errorf("labels %s and %s are both true; keep one of them", KeepPathsLabel, DecodePathsLabel)
	}
	e.HTTPS = e.parsePorts(labels, HTTPSLabel)
	e.ProxyProtocol = e.parsePorts(labels, ProxyProtocolLabel)
	e.Declared = len(e.ProxyProtocol) > 0 && !hasProxies
	if n, err := strconv.ParseUint(proxies, 10, 8); err == nil && n <= MaxProxies {
		e.Proxies = int(n)
		e.Declared = true
	} else if hasProxies {
		e.Err = fmt.Errorf("label %s is %.70q; use a number from 0 to %d", ProxiesLabel, proxies, MaxProxies)
	}
	return e
}

func (e *Edge) parseBool(labels map[string]string, label string) bool {
	value := labels[label]
	if value != "" && value != "true" && value != "false" {
		e.Err = fmt.Errorf("label %s is %.70q; use true or false", label, value)
	}
	return value == "true"
}

func (e *Edge) parsePorts(labels map[string]string, label string) (ports []uint16) {
	list, has := labels[label]
	if !has {
		return nil
	}
	for text := range strings.SplitSeq(list, "_") {
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil || n == 0 {
			e.Err = fmt.Errorf("label %s is %.70q; use ports from 1 to 65535, such as 8443 or 8443_9443", label, list)
			return nil
		}
		ports = append(ports, uint16(n))
	}
	return ports
}

// AdmitsWaypoint reports whether a policy has the name of the ALLOW that `chancery proxy waypoint` prints for backends.
func AdmitsWaypoint(policy, waypoint string) bool {
	return strings.HasPrefix(policy, "from-"+waypoint+"-")
}

// Direct reports whether the workload takes its direct peer for the client.
func (e Edge) Direct() bool { return e.Proxies == 0 && len(e.ProxyProtocol) == 0 }

// Terminates reports whether the workload's proxy terminates TLS on a port.
func (e Edge) Terminates(port uint16) bool { return slices.Contains(e.HTTPS, port) }
