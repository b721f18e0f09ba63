package fetch

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/policy/jwt"
)

const (
	maxHeader    = 64 << 10
	maxRedirects = 3
)

// client makes the HTTP requests for discovery documents and key sets.
type client struct {
	oidc      oidc.Client
	allowHTTP bool
}

// newClient returns a client that checks every address that it dials, and every URL that it is redirected to. Only the
// hosts in c.ProxyHosts are exempt from the check of addresses.
func newClient(c Config) *client {
	// The SSRF guard runs at dial time, on each resolved address, so DNS rebinding cannot bypass it.
	check := func(address string) error { return checkAddress(address, c.AllowAddresses) }
	control := func(_, address string, _ syscall.RawConn) error { return check(address) }
	direct := network.DirectDialer(&net.Dialer{Control: control})
	t := &http.Transport{TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: c.Roots}}
	t.DialContext = func(ctx context.Context, protocol, address string) (net.Conn, error) {
		d := network.Dialer{Direct: direct, ProxyRoots: c.Roots}
		name, _, _ := net.SplitHostPort(address)
		if slices.ContainsFunc(c.ProxyHosts, func(listed string) bool { return strings.EqualFold(listed, name) }) {
			return d.Dial(ctx, protocol, address)
		}
		dial := direct
		hint := "HTTPS_PROXY is used only with policy.jwks.useProxy, or for the hosts in policy.jwks.proxyHosts"
		if c.UseProxy {
			d.Check = check
			dial = d.Dial
			hint = "the proxy is asked for an IP address, unless policy.jwks.proxyHosts lists the host"
		}
		conn, err := dial(ctx, protocol, address)
		if err != nil && network.ProxyFor(address) != nil {
			err = fmt.Errorf("%w; %s", err, hint)
		}
		return conn, err
	}
	t.DisableKeepAlives = true // fetches are far apart
	t.DisableCompression = true
	t.MaxResponseHeaderBytes = maxHeader
	t.ForceAttemptHTTP2 = true
	cl := &client{allowHTTP: c.AllowHTTP}
	cl.oidc.Check = cl.checkURL
	cl.oidc.Header = http.Header{"Accept": {"application/jwk-set+json, application/json"}}
	cl.oidc.HTTP = &http.Client{
		Transport: t,
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) > maxRedirects {
				return fmt.Errorf("more than %d redirects", maxRedirects)
			}
			if err := cl.checkURL(r.URL); err != nil {
				return fmt.Errorf("redirect rejected: %w", err)
			}
			return nil
		},
	}
	return cl
}

// forbidden are addresses that host no public service, besides those that netip classifies.
var forbidden = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),          // this host
	netip.MustParsePrefix("255.255.255.255/32"), // broadcast
	netip.MustParsePrefix("100.100.100.200/32"), // metadata of Alibaba
	netip.MustParsePrefix("168.63.129.16/32"),   // of Azure
	netip.MustParsePrefix("192.0.0.0/24"),       // of Oracle, and other protocols
	netip.MustParsePrefix("fd00:ec2::/32"),      // of AWS
	netip.MustParsePrefix("fd20:ce::254/128"),   // of Google
}

// checkAddress rejects addresses that a rule must not make the server connect to.
func checkAddress(address string, allowed []netip.Prefix) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("%q is not an IP address and port", address)
	}
	a := ap.Addr().Unmap().WithZone("")
	for _, p := range allowed {
		if p.Contains(a) {
			return nil
		}
	}
	for _, inner := range []netip.Addr{a, embedded(a)} {
		local := inner.IsLoopback() || inner.IsUnspecified() || inner.IsMulticast() || inner.IsLinkLocalUnicast()
		listed := slices.ContainsFunc(forbidden, func(p netip.Prefix) bool { return p.Contains(inner) })
		if listed || (inner.IsValid() && local) {
			return fmt.Errorf(
				"refusing to connect to %s: it is a local or platform address that is not on the allow list", a)
		}
	}
	return nil
}

// embedded returns the IPv4 address within a NAT64, 6to4 or IPv4-compatible IPv6 address, or else the zero address.
func embedded(a netip.Addr) netip.Addr {
	if !a.Is6() {
		return netip.Addr{}
	}
	b := a.As16()
	switch {
	case netip.MustParsePrefix("64:ff9b::/96").Contains(a), netip.MustParsePrefix("::/96").Contains(a):
		return netip.AddrFrom4([4]byte(b[12:]))
	case netip.MustParsePrefix("2002::/16").Contains(a):
		return netip.AddrFrom4([4]byte(b[2:6]))
	}
	return netip.Addr{}
}

func (c *client) checkURL(u *url.URL) error {
	switch {
	case u.Scheme == "http" && !c.allowHTTP:
		return fmt.Errorf(
			"%s: plain HTTP is not allowed, because an attacker on the network path could substitute keys; use "+
				"https", oidc.Redact(u))
	case u.Scheme != "https" && u.Scheme != "http":
		return fmt.Errorf("%s: scheme is not https", oidc.Redact(u))
	case u.Host == "" || u.Opaque != "":
		return fmt.Errorf("%s: URL has no host", oidc.Redact(u))
	case u.User != nil:
		return fmt.Errorf("%s: URL contains a user name", oidc.Redact(u))
	}
	return nil
}

// keys fetches a key set and returns it in canonical form.
func (c *client) keys(ctx context.Context, s source, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	keys, err := c.find(ctx, s)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("no response within %s: %w", timeout, err)
	}
	return keys, err
}

// find does the work of keys. If the source has no URI, it asks the issuer for one first.
func (c *client) find(ctx context.Context, s source) (string, error) {
	uri := s.uri
	if uri == "" {
		var err error
		if uri, err = c.discover(ctx, s.issuer); err != nil {
			return "", fmt.Errorf("discovery: %w", err)
		}
	}
	body, err := c.oidc.Get(ctx, uri)
	if err != nil {
		return "", err
	}
	keys, err := Public(body)
	if err != nil {
		return "", fmt.Errorf("the response %w", err)
	}
	return keys, nil
}

// Public returns the usable public keys of an issuer's key set, for policy.JWTRule.JWKS. Its errors start with a verb,
// to follow the name of the source.
func Public(body []byte) (string, error) {
	set, err := jwt.ParseKeys(string(body))
	if err != nil {
		return "", fmt.Errorf("is not a key set: %w", err)
	}
	if set.Len() > MaxKeys {
		return "", fmt.Errorf("has %d keys; at most %d are allowed", set.Len(), MaxKeys)
	}
	public := set.Public()
	if public == "" {
		return "", errors.New("has only symmetric keys (kty oct); anyone who can fetch them could forge tokens")
	}
	return public, nil
}

// discover asks an issuer where its keys are (OpenID Connect Discovery 1.0, section 4).
func (c *client) discover(ctx context.Context, issuer string) (string, error) {
	u, err := url.Parse(issuer)
	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isHTTP || u.RawQuery != "" || u.Fragment != "" {
		return "", fmt.Errorf("issuer %.200q is not a URL usable for discovery; set jwksUri or jwks", issuer)
	}
	return c.oidc.KeysURL(ctx, issuer)
}
