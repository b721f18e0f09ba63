package federation

import (
	"errors"
	"fmt"
	"net/url"

	"github.com/chancery-project/chancery/trust"
)

// Profile is how an endpoint proves who it is (SPIFFE Federation section 5).
type Profile string

// The profiles. The standard requires a client to support both.
const (
	// ProfileWeb authenticates the endpoint by a certificate for the host name of the URL.
	ProfileWeb Profile = "https_web"
	// ProfileSPIFFE authenticates the endpoint by an X509-SVID for a SPIFFE ID that was configured.
	ProfileSPIFFE Profile = "https_spiffe"
)

// MaxRelationships limits the relationships of one server.
const MaxRelationships = 100

// maxURL bounds a URL, in bytes.
const maxURL = 2048

// Relationship says where to fetch the bundle of a federated trust domain. Domain, URL and profile are required, and
// never inferred from one another (section 5.1).
type Relationship struct {
	Domain     trust.Domain
	URL        string
	Profile    Profile
	EndpointID trust.ID // the ID that the endpoint must present; only with ProfileSPIFFE
}

// Check validates a relationship. The error starts with the field's name.
func (r *Relationship) Check() error {
	if r.Domain.IsZero() {
		return errors.New("trustDomain is missing; set it to the federated trust domain")
	}
	if _, err := parseURL(r.URL); err != nil {
		return fmt.Errorf("url: %w", err)
	}
	switch {
	case r.Profile == "":
		return fmt.Errorf(
			"profile is missing; use %s if the endpoint has a certificate for its host name, or %s if it has an "+
				"SVID", ProfileWeb, ProfileSPIFFE)
	case r.Profile != ProfileWeb && r.Profile != ProfileSPIFFE:
		return fmt.Errorf("profile: unknown profile %.40q; use %s or %s", r.Profile, ProfileWeb, ProfileSPIFFE)
	case r.Profile == ProfileSPIFFE && r.EndpointID.IsZero():
		return fmt.Errorf("endpointID is missing; with %s, set it to the SPIFFE ID that the endpoint must present",
			ProfileSPIFFE)
	case r.Profile == ProfileWeb && !r.EndpointID.IsZero():
		return fmt.Errorf("endpointID: with %s the endpoint is verified by its host name; remove endpointID, or use %s",
			ProfileWeb, ProfileSPIFFE)
	}
	return nil
}

// SelfServing reports whether the endpoint presents an SVID of the trust domain whose bundle it serves (section 5.2.2).
func (r *Relationship) SelfServing() bool {
	return r.Profile == ProfileSPIFFE && r.EndpointID.Domain() == r.Domain
}

// parseURL reads the URL of an endpoint (section 5.1): https, a host, no user information.
func parseURL(s string) (*url.URL, error) {
	if s == "" {
		return nil, errors.New("missing; expected a URL such as https://spire.example:8443/bundle")
	}
	if len(s) > maxURL {
		return nil, fmt.Errorf("too long: %d bytes (limit %d)", len(s), maxURL)
	}
	u, err := url.Parse(s)
	if err != nil {
		return nil, fmt.Errorf("%.80q is invalid; expected a URL such as https://spire.example:8443/bundle", s)
	}
	return u, checkURL(u)
}

func checkURL(u *url.URL) error {
	switch {
	case u.User != nil: // not printed: it may be a password
		return errors.New("an endpoint URL must not contain user information")
	case u.Scheme != "https":
		return fmt.Errorf("%.200q must start with https://", u.Redacted())
	case u.Hostname() == "":
		return fmt.Errorf("%.200q has no host", u.Redacted())
	case u.Fragment != "":
		return fmt.Errorf("%.200q has a fragment, which is never sent; remove the # and what follows it", u.Redacted())
	}
	return nil
}
