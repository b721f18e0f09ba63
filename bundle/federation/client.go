package federation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Bounds of a fetch.
const (
	// FetchTimeout is how long a fetch may take, redirects and body included.
	FetchTimeout = 10 * time.Second
	// MaxBody is the size of the largest response body, in bytes.
	MaxBody = 1 << 20

	maxHeader    = 64 << 10
	maxRedirects = 5
)

// ClientConfig configures a Client.
type ClientConfig struct {
	Relationship Relationship
	// Roots returns the roots that verify a ProfileWeb endpoint. A nil function or result means the system roots. It is
	// called for each fetch.
	Roots func() (*x509.CertPool, error)
	// Bundle returns the bundle that verifies a SPIFFE endpoint of a trust domain, or nil. For a self-serving endpoint,
	// that is the last bundle fetched or the bootstrap bundle. It is called for each fetch.
	Bundle func(trust.Domain) (*trust.Bundle, error)
	// Pin returns the fingerprint of the bundle key that must endorse a SPIFFE endpoint, or "". The endorsement then
	// takes the place of Bundle. It is called for each fetch, and may be nil.
	Pin func() string
	// Endorsed replaces the check of that endorsement, for a caller that stores what key histories say. It may be nil.
	Endorsed func(tls.ConnectionState) error
}

// Client fetches the bundle of one relationship. It is safe for concurrent use.
type Client struct {
	config ClientConfig
	dial   func(ctx context.Context, network, address string) (net.Conn, error)

	mu   sync.Mutex // guards the last response, which is kept for conditional requests
	tag  string     // an entity tag; empty for none
	last *spiffebundle.Bundle
}

// NewClient checks the relationship.
func NewClient(c ClientConfig) (*Client, error) {
	if err := c.Relationship.Check(); err != nil {
		return nil, err
	}
	return &Client{config: c, dial: network.NewDialer().Direct}, nil
}

// Relationship returns what the client fetches.
func (c *Client) Relationship() Relationship { return c.config.Relationship }

// Fetch returns the endpoint's current bundle. It sends a conditional request, and returns the cached bundle if that is
// unchanged.
func (c *Client) Fetch(ctx context.Context) (*spiffebundle.Bundle, error) {
	ctx, cancel := context.WithTimeout(ctx, FetchTimeout)
	defer cancel()
	b, err := c.fetch(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("timed out after %s: %w", FetchTimeout, err)
	}
	if err != nil {
		return nil, fmt.Errorf("bundle endpoint of %s: %w", c.config.Relationship.Domain, err)
	}
	return b, nil
}

func (c *Client) fetch(ctx context.Context) (*spiffebundle.Bundle, error) {
	config, err := c.tls()
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.config.Relationship.URL, nil)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	tag := c.tag
	last := c.last
	c.mu.Unlock()
	req.Header.Set("Accept", "application/json")
	if tag != "" {
		req.Header.Set("If-None-Match", tag)
	}
	resp, err := c.client(config).Do(req)
	if err != nil {
		return nil, c.explain(err)
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusNotModified && tag != "":
		return last, nil
	case resp.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s returned HTTP status %d %s; expected 200",
			resp.Request.URL.Redacted(), resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	b, err := c.read(resp)
	if err != nil {
		return nil, fmt.Errorf("response from %s: %w", resp.Request.URL.Redacted(), err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tag = resp.Header.Get("ETag")
	c.last = b
	if len(c.tag) > maxTag {
		c.tag = ""
	}
	return b, nil
}

// explain names the failed address, without any user information from a redirect, and adds the remedy for an endpoint
// that does not verify. Trust is never updated automatically in that case, since the endpoint could be anyone.
func (c *Client) explain(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		at := c.config.Relationship.URL
		if u, err := url.Parse(e.URL); err == nil && u.Host != "" {
			u.User = nil
			at = u.String()
		}
		err = fmt.Errorf("%s: %w", at, e.Err)
	}
	if _, refused := errors.AsType[*endorsement.Error](err); refused {
		return fmt.Errorf("%w; if that trust domain has changed its CA, get the new pin out of band and set it as "+
			"bundleKey, or import the new bundle with `chancery trust import DOMAIN FILE --older`", err)
	}
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown && c.config.Relationship.SelfServing() {
		return fmt.Errorf(
			"%w; if that trust domain has replaced its roots, obtain its bundle out of band and run `chancery "+
				"trust import DOMAIN FILE`", err)
	}
	return err
}

// maxTag bounds an entity tag that is sent back.
const maxTag = 1 << 10

func (c *Client) read(resp *http.Response) (*spiffebundle.Bundle, error) {
	data, err := io.ReadAll(io.LimitReader(resp.Body, MaxBody+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the body: %w", err)
	case len(data) > MaxBody:
		return nil, fmt.Errorf("body is larger than the limit of %d bytes", MaxBody)
	}
	b, err := spiffebundle.Parse(c.config.Relationship.Domain, data)
	if err != nil {
		if kind := resp.Header.Get("Content-Type"); kind != "" && kind != "application/json" { // such as a page of a proxy
			return nil, fmt.Errorf("%w (Content-Type is %.80q)", err, kind)
		}
		return nil, err
	}
	return b, nil
}

// client builds a client for each fetch: fetches are minutes apart, and trust may have changed.
func (c *Client) client(config *tls.Config) *http.Client {
	t := network.Dialer{Direct: c.dial}.Transport(config)
	t.DisableKeepAlives = true
	t.DisableCompression = true
	t.MaxResponseHeaderBytes = maxHeader
	t.ForceAttemptHTTP2 = true
	return &http.Client{
		Transport: t,
		// A redirect is temporary, whatever its status says: the next fetch begins at the URL that was configured
		// (SPIFFE Federation, section 5.1).
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			if len(via) > maxRedirects {
				return fmt.Errorf("more than %d redirects", maxRedirects)
			}
			if err := checkURL(r.URL); err != nil {
				return fmt.Errorf("redirect to an invalid endpoint URL: %w", err)
			}
			return nil
		},
	}
}

// tls verifies the endpoint and every redirect target by the same profile and, for SPIFFE, the same ID.
func (c *Client) tls() (*tls.Config, error) {
	r := c.config.Relationship
	if r.Profile == ProfileWeb {
		config := &tls.Config{MinVersion: tls.VersionTLS12}
		if c.config.Roots == nil {
			return config, nil
		}
		var err error
		config.RootCAs, err = c.config.Roots()
		return config, err
	}
	if c.config.Pin != nil {
		if pin := c.config.Pin(); pin != "" {
			return c.endorsedBy(pin), nil
		}
	}
	b, err := c.config.Bundle(r.EndpointID.Domain())
	switch {
	case err != nil:
		return nil, err
	case b == nil && r.SelfServing():
		return nil, fmt.Errorf(
			"no bundle of %s to verify the endpoint with; set bootstrap to a bundle file, or run `chancery trust "+
				"import %[1]s FILE`", r.Domain)
	case b == nil:
		return nil, fmt.Errorf(
			"no bundle of %s, the trust domain of the endpoint's SVID; federate with that trust domain too",
			r.EndpointID.Domain())
	}
	// Clients do not authenticate (SPIFFE Federation, section 4.1).
	config := trust.ClientTLS(r.EndpointID, trust.Only(b), func() *trust.Identity { return nil })
	config.MinVersion = tls.VersionTLS12 // some implementations support nothing newer
	return config, nil
}

// endorsedBy accepts a server whose current certificate is endorsed by the pinned key, which only a CA's own servers
// are. It ignores the roots, which may be stolen or replaced, and the trust domain, which changes in a migration.
func (c *Client) endorsedBy(pin string) *tls.Config {
	verify := c.config.Endorsed
	if verify == nil {
		verify = func(cs tls.ConnectionState) error { return endorsement.Verify(endorsement.ServerOf(cs), pin) }
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: endorsement.RequestProtocols("http/1.1"),
		InsecureSkipVerify: true, // replaced by VerifyConnection
		VerifyConnection: func(cs tls.ConnectionState) error {
			if err := verify(cs); err != nil {
				return err
			}
			leaf := cs.PeerCertificates[0]
			now := time.Now()
			if now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
				return fmt.Errorf("the server's certificate is valid only from %s to %s",
					text.Time(leaf.NotBefore), text.Time(leaf.NotAfter))
			}
			return nil
		},
	}
}
