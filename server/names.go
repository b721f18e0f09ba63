package server

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// ParseNames splits serverNames into DNS names and IPs, rejecting wildcards, URLs and unspecified addresses. The
// default is localhost and the host of listen.
func ParseNames(names []string, listen string) (dns []string, ips []netip.Addr, err error) {
	if len(names) == 0 {
		host, _, err := net.SplitHostPort(listen)
		if err != nil {
			return nil, nil, fmt.Errorf("listen: %w", err)
		}
		names = []string{"localhost"}
		if ip, err := netip.ParseAddr(host); host != "" && (err != nil || !ip.IsUnspecified()) {
			names = append(names, host)
		}
	}
	seen := map[string]bool{}
	for i, n := range names {
		if seen[n] {
			continue
		}
		seen[n] = true
		ip, err := netip.ParseAddr(n)
		switch {
		case err == nil && !ip.IsUnspecified() && ip.Zone() == "":
			ips = append(ips, ip.Unmap())
		case err != nil && isHostName(n):
			dns = append(dns, n)
		default:
			return nil, nil, fmt.Errorf(
				"serverNames[%d]: %q is not a valid server name; use a DNS name such as chancery.example, or an IP "+
					"address", i, n)
		}
	}
	return dns, ips, nil
}

// maxAliases limits trustDomainAliases.
const maxAliases = 32

// ParseAliases reads `trustDomainAliases`.
func ParseAliases(all []string, own trust.Domain) ([]trust.Domain, error) {
	if len(all) > maxAliases {
		return nil, fmt.Errorf("trustDomainAliases lists %d trust domains; the limit is %d", len(all), maxAliases)
	}
	var aliases []trust.Domain
	for i, name := range all {
		d, err := trust.ParseDomain(name)
		switch {
		case err != nil:
			return nil, fmt.Errorf("trustDomainAliases[%d]: %w", i, err)
		case d == own:
			return nil, fmt.Errorf("trustDomainAliases[%d]: %s is trustDomain itself; remove it", i, d)
		case slices.Contains(aliases, d):
			return nil, fmt.Errorf("trustDomainAliases[%d]: %s is listed twice", i, d)
		}
		aliases = append(aliases, d)
	}
	return aliases, nil
}

// isHostName reports whether s is a DNS name without a wildcard or a trailing dot. Underscores are allowed.
func isHostName(s string) bool {
	if len(s) > 253 {
		return false
	}
	for label := range strings.SplitSeq(s, ".") {
		if label == "" || len(label) > 63 || strings.Trim(label,
			"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_") != "" {
			return false
		}
	}
	return true
}
