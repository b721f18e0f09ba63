// Package https makes JSON calls to a parent CA over HTTPS, with size limits.
//
// Plain HTTP is allowed only on loopback. A redirect is followed only to a listed host, since that host receives the
// credential. Secrets are redacted from every error, even if the server echoes them.
package https

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	maxAnswer   = 2 << 20 // a chain in PEM within JSON
	maxText     = 300     // of an error that the other side sends
	dialTimeout = 10 * time.Second
	// maxRedirects allows for a standby that names another standby during a failover.
	maxRedirects = 3
)

// Endpoint is a parent's address.
type Endpoint struct {
	base  *url.URL
	roots string // file; empty: the system's roots
	more  *Options
}

// Options are the optional settings of an Endpoint.
type Options struct {
	// Certificate and Key are the PEM files of a TLS client certificate, read for each call.
	Certificate, Key string
	// RedirectHosts lists the hosts to which a redirect is followed, over HTTPS and with the endpoint's roots. A host
	// without a port has that of the endpoint.
	RedirectHosts []string
}

// With returns the endpoint with options.
func (e *Endpoint) With(o Options) (*Endpoint, error) {
	switch {
	case (o.Certificate == "") != (o.Key == ""):
		return nil, errors.New("set both clientCertificate and clientKey, or neither")
	case o.Certificate != "" && e.base.Scheme != "https":
		return nil, errors.New("clientCertificate needs an https address")
	}
	o.RedirectHosts = slices.Clone(o.RedirectHosts)
	for i, written := range o.RedirectHosts {
		name := strings.TrimSuffix(strings.TrimPrefix(written, "https://"), "/")
		u, err := url.Parse("https://" + name)
		if err != nil || !oneHost.MatchString(name) {
			return nil, fmt.Errorf("redirectHosts: %q is not a host such as vault-1.example:8200", written)
		}
		o.RedirectHosts[i] = hostPort(u, cmp.Or(e.base.Port(), "443"))
	}
	return &Endpoint{e.base, e.roots, &o}, nil
}

// oneHost matches a name or an IP address with an optional port, and no wildcard or list: vault-1.example:8200,
// 10.0.0.1 or [::1]:8200.
var oneHost = regexp.MustCompile(`^([\w.-]+|\[[0-9A-Fa-f:.]+\])(:[1-6]?\d{1,4})?$`)

func hostPort(u *url.URL, defaultPort string) string {
	return net.JoinHostPort(strings.ToLower(u.Hostname()), cmp.Or(u.Port(), defaultPort))
}

// New validates an address, such as https://vault.example:8200. roots is the PEM file to verify the server against,
// read for each call; empty means the system roots.
func New(address, roots string) (*Endpoint, error) {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("invalid address %q; expected a URL such as https://host:8200", address)
	case u.Scheme == "http" && hostname.IsLoopback(u.Hostname()):
		if roots != "" {
			return nil, fmt.Errorf("%s is plain HTTP, so roots would be ignored; use https or remove roots", address)
		}
	case u.Scheme != "https":
		return nil, fmt.Errorf("%s must start with https://; plain HTTP is allowed only for loopback addresses",
			address)
	}
	return &Endpoint{u, roots, new(Options)}, nil
}

// StatusError is a response with a status other than 200.
type StatusError struct {
	Status int
	Body   []byte // at most as much as an answer may have
}

// Error returns the status without the body.
func (e *StatusError) Error() string {
	return fmt.Sprintf("HTTP status %d %s", e.Status, http.StatusText(e.Status))
}

// Call is one request.
type Call struct {
	Path    string // below the endpoint's address
	Header  map[string]string
	In      any
	Secrets []string // redacted from errors
}

// Post makes a call and decodes the response into out, unless that is nil. A status other than 200 (or 204, if no
// response is expected) is a *StatusError.
func (e *Endpoint) Post(ctx context.Context, c Call, out any) error {
	return e.call(ctx, http.MethodPost, c, out)
}

// Get makes a call without a body, and handles the response as Post does.
func (e *Endpoint) Get(ctx context.Context, c Call, out any) error {
	return e.call(ctx, http.MethodGet, c, out)
}

// call sends a request, and redacts the call's secrets from any error other than a *StatusError, whose text has none.
func (e *Endpoint) call(ctx context.Context, method string, c Call, out any) error {
	err := e.send(ctx, method, c, out)
	if _, ok := errors.AsType[*StatusError](err); ok || err == nil {
		return err
	}
	return errors.New(Clean(err.Error(), c.Secrets...))
}

func (e *Endpoint) send(ctx context.Context, method string, c Call, out any) error {
	body, err := json.Marshal(c.In)
	if err != nil {
		return err
	}
	if method == http.MethodGet {
		body = nil
	}
	req, err := http.NewRequestWithContext(ctx, method, e.base.JoinPath(c.Path).String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept", "application/json")
	for k, v := range c.Header {
		req.Header.Set(k, v)
	}
	client, err := e.client()
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return fmt.Errorf("reading the response from %s: %w", req.URL, err)
	case len(data) > maxAnswer:
		return fmt.Errorf("response from %s is larger than %d bytes", req.URL, maxAnswer)
	case out == nil && resp.StatusCode == http.StatusNoContent:
		return nil
	case resp.StatusCode != http.StatusOK:
		return &StatusError{resp.StatusCode, data}
	case out == nil:
		return nil
	}
	if err := json.Unmarshal(data, out); err != nil { // the server may add fields
		return fmt.Errorf("invalid JSON response from %s: %w", req.URL, err)
	}
	return nil
}

// client builds a client for each call: calls are hours apart, and the roots may have changed.
func (e *Endpoint) client() (*http.Client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if e.roots != "" {
		certs, err := Certificates(e.roots)
		if err != nil {
			return nil, err
		}
		config.RootCAs = pki.Pool(certs)
	}
	own, err := e.ClientCertificate()
	if err != nil {
		return nil, err
	}
	if own != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own, nil }
	}
	t := network.Dialer{Direct: network.DirectDialer(&net.Dialer{Timeout: dialTimeout})}.Transport(config)
	t.DisableKeepAlives = true
	t.MaxResponseHeaderBytes = 64 << 10
	t.TLSHandshakeTimeout = dialTimeout
	return &http.Client{Transport: t, CheckRedirect: e.checkRedirect}, nil
}

// checkRedirect allows only a few redirects, to listed hosts over HTTPS, that keep the method.
func (e *Endpoint) checkRedirect(r *http.Request, via []*http.Request) error {
	var why string
	switch {
	case !slices.Contains(e.more.RedirectHosts, hostPort(r.URL, "443")):
		why = "configure the final address, or with Vault add the host to redirectHosts"
	case r.URL.Scheme != "https":
		why = "it does not use https"
	case r.Method != via[0].Method:
		why = "its status is not 307 or 308"
	case len(via) > maxRedirects:
		why = "there are too many"
	default:
		return nil
	}
	return fmt.Errorf("redirect to %s not followed; %s", r.URL.Host, why)
}

// ClientCertificate reads the client certificate. It returns nil if the endpoint has none.
func (e *Endpoint) ClientCertificate() (*tls.Certificate, error) {
	if e.more.Certificate == "" {
		return nil, nil
	}
	chain, err := Certificates(e.more.Certificate)
	if err != nil {
		return nil, fmt.Errorf("clientCertificate: %w", err)
	}
	data, err := infile.Read(e.more.Key, trust.MaxPEMBytes)
	if err != nil {
		return nil, fmt.Errorf("clientKey: %w", err)
	}
	key, err := trust.ParseKey(data)
	if err != nil {
		return nil, fmt.Errorf("clientKey: %s: %w", e.more.Key, err)
	}
	if !trust.SameKey(key.Public(), chain[0].PublicKey) {
		return nil, fmt.Errorf("clientKey: %s is not the key of the first certificate in %s", e.more.Key, e.more.Certificate)
	}
	own := &tls.Certificate{PrivateKey: key, Leaf: chain[0]}
	own.Certificate = pki.DER(chain)
	return own, nil
}

// Certificates reads a PEM file of certificates, bounded.
func Certificates(path string) ([]*x509.Certificate, error) {
	data, err := infile.Read(path, trust.MaxPEMBytes)
	if err != nil {
		return nil, err
	}
	certs, err := pki.ParseCAFile(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return certs, nil
}

// Clean truncates text from the server, puts it on one line and redacts secrets.
func Clean(message string, secrets ...string) string {
	for _, s := range secrets {
		if s != "" {
			message = strings.ReplaceAll(message, s, "[secret]")
		}
	}
	message = strings.Join(strings.Fields(strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(message, "?"))), " ")
	return text.Shorten(message, maxText)
}
