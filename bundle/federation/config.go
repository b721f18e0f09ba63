package federation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// RelationshipConfig describes where to fetch the bundle of one federated trust domain.
type RelationshipConfig struct {
	// TrustDomain is the federated trust domain. Required. Its roots verify only its own identities.
	TrustDomain string `json:"trustDomain"`
	// URL is its HTTPS bundle endpoint, without user information. Required. Up to five HTTPS redirects are followed.
	URL string `json:"url"`
	// Profile is how the endpoint authenticates: https_web or https_spiffe. Required.
	Profile string `json:"profile"`
	// Roots is a PEM file that verifies an https_web endpoint, read for each fetch. Default: system roots.
	Roots string `json:"roots,omitempty"`
	// EndpointID is the endpoint's SPIFFE ID. Required with https_spiffe. It is verified against the latest bundle of
	// its trust domain, which must be local or federated.
	EndpointID string `json:"endpointID,omitempty"`
	// Bootstrap is a SPIFFE bundle file that verifies an `endpointID` in the federated trust domain until a bundle is
	// stored. Alternatively, use `chancery trust import`.
	Bootstrap string `json:"bootstrap,omitempty"`
	// BundleKey is the pin of a Chancery with an https_spiffe endpoint, from `chancery machine ca-pin` there. It
	// verifies the endpoint instead of any roots. Default: the pin in that domain's latest bundle.
	BundleKey string `json:"bundleKey,omitempty"`
}

// EndpointConfig configures the bundle endpoint, which serves this trust domain's roots.
type EndpointConfig struct {
	// Listen is the HTTPS address. Required.
	Listen string `json:"listen"`
	// Profile is https_web, or https_spiffe with the server's SVID, spiffe://TRUSTDOMAIN/chancery/server. Required.
	Profile string `json:"profile"`
	// Certificate is the PEM chain for https_web. It is reloaded on change; an invalid pair is ignored.
	Certificate string `json:"certificate,omitempty"`
	// Key is its PEM private key. Read access allows serving forged roots.
	Key string `json:"key,omitempty"`
	// RefreshHint is how often peers should poll: 1m to 24h. Default 5m. A root rotation waits five times as long.
	RefreshHint string `json:"refreshHint,omitempty"`
}

// Paths are the fields that name files.
func (c *RelationshipConfig) Paths() []*string { return []*string{&c.Roots, &c.Bootstrap} }

// Paths are the fields that name files.
func (c *EndpointConfig) Paths() []*string {
	return []*string{&c.Certificate, &c.Key}
}

// Bounds of refreshHint.
const (
	defaultHint  = document.DefaultRefreshHint
	shortestHint = time.Minute
	longestHint  = 24 * time.Hour
	// periods is how many refresh hints a new root is published for before it signs.
	periods = 5
)

// Settings holds the validated groups `federation` and `bundleEndpoint`.
type Settings struct {
	relations []configuredRelationship
	endpoint  *EndpointConfig // nil: there is none
	hint      time.Duration
}

type configuredRelationship struct {
	Relationship
	roots, bootstrap string // files; empty for none
	bundleKey        string
}

// Parse validates both groups. The local trust domain and its aliases cannot be federated.
func Parse(all []RelationshipConfig, e *EndpointConfig, own trust.Domain, aliases []trust.Domain) (*Settings, error) {
	if len(all) > MaxRelationships {
		return nil, fmt.Errorf("federation has %d entries; at most %d are allowed", len(all),
			MaxRelationships)
	}
	p := &Settings{endpoint: e}
	seen := map[trust.Domain]int{}
	for i := range all {
		field := fmt.Sprintf("federation[%d]", i)
		r, err := parseRelation(&all[i])
		if err != nil {
			return nil, fmt.Errorf("%s.%w", field, err)
		}
		if first, twice := seen[r.Domain]; twice {
			return nil, fmt.Errorf("%s.trustDomain: %s is already used by federation[%d]; a trust domain "+
				"has one bundle",
				field, r.Domain, first)
		}
		seen[r.Domain] = i
		if r.Domain == own {
			return nil, fmt.Errorf("%s.trustDomain: %s is the local trust domain; name another one", field, own)
		}
		if k := slices.Index(aliases, r.Domain); k >= 0 {
			return nil, fmt.Errorf("%s.trustDomain: %s is also trustDomainAliases[%d]; an alias shares the local "+
				"roots and a federated trust domain has its own, so list it in only one of the two", field, r.Domain, k)
		}
		p.relations = append(p.relations, r)
	}
	return p, p.parseEndpoint()
}

func parseRelation(c *RelationshipConfig) (r configuredRelationship, err error) {
	r = configuredRelationship{Relationship: Relationship{
		URL: c.URL, Profile: Profile(c.Profile),
	}, roots: c.Roots, bootstrap: c.Bootstrap}
	if c.TrustDomain != "" { // otherwise Check reports it as missing
		r.Domain, err = trust.ParseDomain(c.TrustDomain)
		if err != nil {
			return r, fmt.Errorf("trustDomain: %w", err)
		}
	}
	if c.EndpointID != "" {
		r.EndpointID, err = trust.ParseID(c.EndpointID)
		if err != nil {
			return r, fmt.Errorf("endpointID: %w", err)
		}
	}
	if err := r.Check(); err != nil {
		return r, err
	}
	switch {
	case c.Roots != "" && r.Profile != ProfileWeb:
		return r, fmt.Errorf("roots: with %s the endpoint is verified against the bundle of %s; remove "+
			"roots, or use %s",
			r.Profile, r.EndpointID.Domain(), ProfileWeb)
	case c.Bootstrap != "" && !r.SelfServing():
		return r, fmt.Errorf(
			"bootstrap: applies only to an endpoint with %s and an endpointID in %s, which is verified against "+
				"that trust domain's own bundle; remove bootstrap", ProfileSPIFFE, r.Domain)
	case c.BundleKey != "" && !r.servedByChancery():
		return r, fmt.Errorf("bundleKey: applies only to a Chancery's own endpoint, with %s and the endpointID %s",
			ProfileSPIFFE, trust.SystemID(r.Domain, "server"))
	case c.BundleKey != "":
		r.bundleKey, err = endorsement.ParsePin(c.BundleKey)
		if err != nil {
			return r, fmt.Errorf("bundleKey: %w", err)
		}
	}
	return r, nil
}

func (p *Settings) parseEndpoint() (err error) {
	c := p.endpoint
	if c == nil {
		return nil
	}
	if c.Listen == "" {
		return fmt.Errorf("bundleEndpoint.listen is missing; set an address such as 0.0.0.0:8444")
	}
	if err := config.CheckAddress("bundleEndpoint.listen", c.Listen); err != nil {
		return err
	}
	files := c.Certificate != "" || c.Key != ""
	switch profile := Profile(c.Profile); {
	case profile == "":
		return fmt.Errorf(
			"bundleEndpoint.profile is missing; use %s with a certificate from a public CA, or %s with the "+
				"server's own SVID", ProfileWeb, ProfileSPIFFE)
	case profile != ProfileWeb && profile != ProfileSPIFFE:
		return fmt.Errorf("bundleEndpoint.profile: %.40q is unknown; use %s or %s",
			c.Profile, ProfileWeb, ProfileSPIFFE)
	case profile == ProfileWeb && (c.Certificate == "" || c.Key == ""):
		return fmt.Errorf("bundleEndpoint: %s requires both certificate and key", ProfileWeb)
	case profile == ProfileSPIFFE && files:
		return fmt.Errorf("bundleEndpoint: with %s the server presents its own SVID; remove certificate and key",
			ProfileSPIFFE)
	}
	p.hint, err = config.Duration("bundleEndpoint.refreshHint", c.RefreshHint)
	if err != nil {
		return err
	}
	switch {
	case c.RefreshHint == "":
		p.hint = defaultHint
	case p.hint < shortestHint || p.hint > longestHint || p.hint%time.Second != 0:
		return fmt.Errorf("bundleEndpoint.refreshHint: %s must be between %s and %s, in whole seconds; 5m is typical",
			text.FlagValue(p.hint), text.FlagValue(shortestHint), text.FlagValue(longestHint))
	}
	return nil
}

// Domains returns the federated trust domains.
func (p *Settings) Domains() []trust.Domain {
	return collect.Map(p.relations, func(r configuredRelationship) trust.Domain { return r.Domain })
}

// RefreshInterval returns how often peers fetch from an endpoint. Parse reports an invalid value.
func (c *EndpointConfig) RefreshInterval() time.Duration {
	hint, _ := config.Duration("", c.RefreshHint)
	return cmp.Or(hint, defaultHint)
}

// Readers is how long federated peers need to get a new root: 0 without a bundle endpoint.
func (p *Settings) Readers() time.Duration {
	if p.endpoint == nil {
		return 0
	}
	return periods * p.hint
}

// Files returns the input files, for the check that no path has two uses.
func (p *Settings) Files() (all []config.File) {
	for i, r := range p.relations {
		all = append(all, config.File{Field: fmt.Sprintf("federation[%d].roots", i), Path: r.roots},
			config.File{Field: fmt.Sprintf("federation[%d].bootstrap", i), Path: r.bootstrap})
	}
	if e := p.endpoint; e != nil {
		all = append(all, config.File{Field: "bundleEndpoint.certificate", Path: e.Certificate},
			config.File{Field: "bundleEndpoint.key", Path: e.Key})
	}
	return all
}
