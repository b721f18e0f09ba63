package meshconfig

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

const (
	maxProviders = 100
	maxHeaders   = 100
)

// authorizer has the fields of envoyExtAuthzGrpc, all of which envoyExtAuthzHttp has too.
type authorizer struct {
	Service       string `json:"service"`
	Port          number `json:"port"`
	Timeout       string `json:"timeout"`
	FailOpen      bool   `json:"failOpen"`
	StatusOnError string `json:"statusOnError"`
	Body          *struct {
		MaxRequestBytes     number `json:"maxRequestBytes"`
		AllowPartialMessage bool   `json:"allowPartialMessage"`
		PackAsBytes         bool   `json:"packAsBytes"`
	} `json:"includeRequestBodyInCheck"`
	ClearRouteCache bool `json:"clearRouteCache"` // affects routing; ignored
}

// number is an unsigned integer, which may be quoted as in protobuf's JSON.
type number uint32

// UnmarshalJSON implements json.Unmarshaler.
func (n *number) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		return nil
	}
	value, err := strconv.ParseUint(strings.Trim(string(data), `"`), 10, 32)
	if err != nil {
		return yamldoc.FieldError(fmt.Sprintf("%.40s is not a whole number from 0 to %d", data, uint32(math.MaxUint32)))
	}
	*n = number(value)
	return nil
}

// httpAuthorizer has the fields of envoyExtAuthzHttp.
type httpAuthorizer struct {
	authorizer                 `json:",inline"`
	PathPrefix                 string            `json:"pathPrefix"`
	IncludeHeaders             []string          `json:"includeHeadersInCheck"` // the former name of the next
	IncludeRequestHeaders      []string          `json:"includeRequestHeadersInCheck"`
	IncludeAdditionalHeaders   map[string]string `json:"includeAdditionalHeadersInCheck"`
	HeadersToUpstreamOnAllow   []string          `json:"headersToUpstreamOnAllow"`
	HeadersToDownstreamOnAllow []string          `json:"headersToDownstreamOnAllow"`
	HeadersToDownstreamOnDeny  []string          `json:"headersToDownstreamOnDeny"`
}

// read parses the authorizer among the fields of an extension provider. kind is empty if it has none. An error says why
// the provider is unusable, and becomes its Invalid.
func read(kinds map[string]jsontext.Value) (p policy.Provider, kind string, err error) {
	overHTTP := kinds["envoyExtAuthzHttp"]
	overGRPC := kinds["envoyExtAuthzGrpc"]
	switch {
	case overHTTP != nil && overGRPC != nil:
		return p, "both", errors.New("it has both envoyExtAuthzHttp and envoyExtAuthzGrpc; set only one")
	case overHTTP != nil:
		var h httpAuthorizer
		if err := (yamldoc.Document{JSON: overHTTP}).Decode(&h); err != nil {
			return policy.Provider{Type: "http"}, "http", fmt.Errorf("envoyExtAuthzHttp: %w", err)
		}
		p, err = h.provider()
		return p, "http", err
	case overGRPC != nil:
		var g authorizer
		if err := (yamldoc.Document{JSON: overGRPC}).Decode(&g); err != nil {
			return policy.Provider{Type: "grpc"}, "grpc", fmt.Errorf("envoyExtAuthzGrpc: %w", err)
		}
		p, err = g.provider("grpc")
		return p, "grpc", err
	}
	return p, "", nil
}

func (a *authorizer) provider(kind string) (policy.Provider, error) {
	p := policy.Provider{Type: kind, Service: a.Service, FailOpen: a.FailOpen}
	if b := a.Body; b != nil {
		p.MaxBodyBytes = uint32(b.MaxRequestBytes)
		p.PartialBody = b.AllowPartialMessage
		p.PackAsBytes = b.PackAsBytes
	}
	if err := checkService(a.Service); err != nil {
		return p, err
	}
	if a.Port < 1 || a.Port > 65535 {
		return p, fmt.Errorf("port: %d is out of range (1-65535)", a.Port)
	}
	p.Port = uint16(a.Port)
	if a.Timeout != "" {
		d, err := time.ParseDuration(a.Timeout)
		if err != nil || d < time.Millisecond {
			return p, fmt.Errorf("timeout: invalid duration %q; it should be at least 1ms, such as 2s", a.Timeout)
		}
		p.Timeout = d
	}
	if a.StatusOnError != "" {
		code, err := strconv.Atoi(a.StatusOnError)
		if err != nil || !isStatus(code) {
			return p, fmt.Errorf("statusOnError: %q is not an HTTP status that a proxy can return, such as \"403\"",
				a.StatusOnError)
		}
		p.StatusOnError = code
	}
	if b := a.Body; b != nil && b.MaxRequestBytes == 0 {
		return p, errors.New("includeRequestBodyInCheck.maxRequestBytes: is missing; it should be above 0")
	}
	return p, nil
}

func (h *httpAuthorizer) provider() (policy.Provider, error) {
	p, err := h.authorizer.provider("http")
	p.PathPrefix = h.PathPrefix
	p.IncludeAdditionalHeaders = h.IncludeAdditionalHeaders
	p.IncludeRequestHeaders = h.IncludeRequestHeaders
	if len(p.IncludeRequestHeaders) == 0 {
		p.IncludeRequestHeaders = h.IncludeHeaders
	}
	p.HeadersToUpstreamOnAllow = h.HeadersToUpstreamOnAllow
	p.HeadersToDownstreamOnAllow = h.HeadersToDownstreamOnAllow
	p.HeadersToDownstreamOnDeny = h.HeadersToDownstreamOnDeny
	if err != nil {
		return p, err
	}
	if _, err := url.Parse(h.PathPrefix); h.PathPrefix != "" && (err != nil || !strings.HasPrefix(h.PathPrefix, "/")) {
		return p, fmt.Errorf("pathPrefix: invalid path %q; it should start with /", h.PathPrefix)
	}
	for _, list := range []struct {
		field string
		names []string
	}{
		{"includeHeadersInCheck", h.IncludeHeaders}, {"includeRequestHeadersInCheck", h.IncludeRequestHeaders},
		{"headersToUpstreamOnAllow", h.HeadersToUpstreamOnAllow},
		{"headersToDownstreamOnAllow", h.HeadersToDownstreamOnAllow},
		{"headersToDownstreamOnDeny", h.HeadersToDownstreamOnDeny},
	} {
		if slices.Contains(list.names, "*") || slices.Contains(list.names, "") || len(list.names) > maxHeaders {
			return p, fmt.Errorf("%s: it should have at most %d names, PREFIX* or *SUFFIX, and neither \"*\" "+
				"nor an empty one", list.field, maxHeaders)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(h.IncludeAdditionalHeaders)) {
		value := h.IncludeAdditionalHeaders[name]
		if strings.EqualFold(name, "host") { // pseudo-headers fail the check of the name below
			return p, fmt.Errorf("includeAdditionalHeadersInCheck: Envoy does not allow setting %q", name)
		}
		if len(name) > 256 || !headerName.MatchString(name) || strings.ContainsAny(value, "\x00\r\n") {
			return p, fmt.Errorf("includeAdditionalHeadersInCheck: invalid header %q", name)
		}
	}
	return p, nil
}

var (
	headerName   = regexp.MustCompile(`^[-_A-Za-z0-9]+$`)
	hostName     = regexp.MustCompile(`^[a-zA-Z0-9_]([-a-zA-Z0-9_]*[a-zA-Z0-9_])?(\.[a-zA-Z0-9_]([-a-zA-Z0-9_]*[a-zA-Z0-9_])?)*\.?$`)
	namespace    = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)
	providerName = namespace
)

// checkService accepts HOST, NAMESPACE/HOST or an IP address.
func checkService(s string) error {
	ns, host, ok := strings.Cut(s, "/")
	if !ok {
		ns = "default"
		host = s
	}
	if _, err := netip.ParseAddr(host); err == nil && !ok {
		return nil
	}
	if !namespace.MatchString(ns) || len(host) > 255 || !hostName.MatchString(host) {
		return fmt.Errorf("service: %q should be HOST or NAMESPACE/HOST, such as authz.shop.svc.cluster.local", s)
	}
	return nil
}

// checkName rejects names that would be ambiguous inside proxy metadata and rule names.
func checkName(name string) error {
	if !providerName.MatchString(name) {
		return errors.New("the name should have at most 63 lower-case letters, digits and -")
	}
	return nil
}

// isStatus reports whether a status is in Envoy's fixed list of HTTP statuses.
func isStatus(code int) bool {
	return slices.ContainsFunc([][2]int{
		{100, 100}, {200, 208}, {226, 226}, {300, 305}, {307, 308}, {400, 417}, {421, 424}, {426, 426}, {428, 429},
		{431, 431}, {500, 508}, {510, 511},
	}, func(codes [2]int) bool { return codes[0] <= code && code <= codes[1] })
}
