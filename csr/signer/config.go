package signer

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

// Config selects which Kubernetes certificate requests are signed.
type Config struct {
	// Cluster is an entry of `clusters` with API server access. Default: the only one.
	Cluster string `json:"cluster,omitempty"`
	// PodCertificates signs the kubelets' PodCertificateRequests. Requires a `profile.backdate` of at most 3m.
	PodCertificates *PodsConfig `json:"podCertificates,omitempty"`
	// CSRSigner signs CertificateSigningRequests, such as istiod's as a registration authority.
	CSRSigner *NamedConfig `json:"csrSigner,omitempty"`
}

// PodsConfig configures the signer of PodCertificateRequests.
type PodsConfig struct {
	// SignerName is DOMAIN/NAME, outside kubernetes.io. Required.
	SignerName string `json:"signerName"`
	// Lifetime includes backdating: 1h to `profile.maxTTL`. A volume may request less. Default 24h, or `profile.maxTTL`
	// if shorter. Rotations wait this long.
	Lifetime string `json:"lifetime,omitempty"`
}

// NamedConfig configures the signer of CertificateSigningRequests.
type NamedConfig struct {
	// SignerName is a different DOMAIN/NAME. Required. Istio builds it from CERT_SIGNER_DOMAIN and the cert signer.
	SignerName string `json:"signerName"`
	// Requesters lists the allowed users; other requests are marked Failed. Required.
	Requesters []RequesterConfig `json:"requesters"`
	// IncludeRoot appends the root to the chain, for Istio without another source of roots.
	IncludeRoot bool `json:"includeRoot,omitempty"`
}

// RequesterConfig is a user who may submit CertificateSigningRequests.
type RequesterConfig struct {
	// User is a Kubernetes user, such as system:serviceaccount:istio-system:istiod. Required.
	User string `json:"user"`
	// IDs are the path patterns that it may obtain, within `profile.idPaths`. Required.
	IDs []string `json:"ids"`
}

// Settings is a validated Config. It is nil if nothing is signed.
type Settings struct {
	cluster    clusters.Config
	pods       string                 // the signer name for PodCertificateRequests; empty for none
	lifetime   time.Duration          // of pod certificates
	named      string                 // the signer name for CertificateSigningRequests; empty for none
	requesters map[string]*ca.Profile // by user; each profile only holds that user's ID patterns
	root       bool                   // NamedConfig.IncludeRoot
}

// maxBackdate leaves a margin, because the API server rejects a NotBefore five minutes or more in the past, by its own
// clock.
const maxBackdate = 3 * time.Minute

// minLifetime is the shortest lifetime that the API server accepts for a pod certificate.
const minLifetime = time.Hour

// signerForm matches a signer name, DOMAIN/NAME, such as chancery.dev/workload.
var signerForm = text.NewPattern(`^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/[a-zA-Z0-9]([-a-zA-Z0-9._:]{0,200}[a-zA-Z0-9])?$`)

// CheckSigner checks a signer name.
func CheckSigner(field, name string) error {
	domain, _, _ := strings.Cut(name, "/")
	switch {
	case !signerForm.MatchString(name) || !strings.Contains(domain, "."):
		return fmt.Errorf("%s: %.80q must be DOMAIN/NAME, such as chancery.dev/workload", field, name)
	case domain == "kubernetes.io" || strings.HasSuffix(domain, ".kubernetes.io"):
		return fmt.Errorf("%s: %.80q is reserved for Kubernetes; use your own domain", field, name)
	}
	return nil
}

// Parse checks a config; nil gives nil.
func Parse(c *Config, profile *ca.Profile, all *clusters.Clusters) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	if c.PodCertificates == nil && c.CSRSigner == nil {
		return nil, fmt.Errorf("signing: neither podCertificates nor csrSigner is set; set one, or remove signing")
	}
	p := &Settings{}
	var err error
	p.cluster, err = all.WithServer("signing.cluster", c.Cluster)
	if err != nil {
		return nil, err
	}
	if c.PodCertificates != nil {
		if err := p.parsePods(*c.PodCertificates, profile); err != nil {
			return nil, err
		}
	}
	if c.CSRSigner != nil {
		if err := p.parseNamed(*c.CSRSigner); err != nil {
			return nil, err
		}
	}
	if p.pods == p.named {
		return nil, fmt.Errorf(
			"signing.csrSigner.signerName: %q is also used by podCertificates; the names must differ, because "+
				"RBAC permissions are per signer", p.named)
	}
	return p, nil
}

func (p *Settings) parsePods(c PodsConfig, profile *ca.Profile) (err error) {
	const field = "signing.podCertificates"
	if err := CheckSigner(field+".signerName", c.SignerName); err != nil {
		return err
	}
	p.pods = c.SignerName
	p.lifetime, err = config.Duration(field+".lifetime", c.Lifetime)
	if err != nil {
		return err
	}
	p.lifetime = cmp.Or(p.lifetime, min(24*time.Hour, profile.MaxTTL()))
	switch {
	case profile.MaxTTL() < minLifetime:
		return fmt.Errorf("%s: profile.maxTTL is %s, but the API rejects pod certificates with a lifetime below %s",
			field, text.FlagValue(profile.MaxTTL()), text.FlagValue(minLifetime))
	case p.lifetime < minLifetime || p.lifetime > profile.MaxTTL():
		return fmt.Errorf("%s.lifetime: %s must be between %s (the API's minimum) and %s (profile.maxTTL)",
			field, text.FlagValue(p.lifetime), text.FlagValue(minLifetime), text.FlagValue(profile.MaxTTL()))
	case profile.Backdate() > maxBackdate:
		return fmt.Errorf(
			"%s: profile.backdate is %s; it must be at most %s, because the API rejects certificates backdated by "+
				"five minutes or more", field, text.FlagValue(profile.Backdate()), text.FlagValue(maxBackdate))
	}
	return nil
}

func (p *Settings) parseNamed(c NamedConfig) error {
	const field = "signing.csrSigner"
	if err := CheckSigner(field+".signerName", c.SignerName); err != nil {
		return err
	}
	p.named = c.SignerName
	p.root = c.IncludeRoot
	p.requesters = map[string]*ca.Profile{}
	if len(c.Requesters) == 0 {
		return fmt.Errorf("%s.requesters is empty, so every request would fail; list the allowed users, such as "+
			"system:serviceaccount:istio-system:istiod", field)
	}
	for i, r := range c.Requesters {
		one := fmt.Sprintf("%s.requesters[%d]", field, i)
		switch {
		case r.User == "":
			return fmt.Errorf(
				"%s.user is missing; set a Kubernetes user name, such as system:serviceaccount:istio-system:istiod",
				one)
		case p.requesters[r.User] != nil:
			return fmt.Errorf("%s.user: %.80q is listed twice", one, r.User)
		case len(r.IDs) == 0:
			return fmt.Errorf("%s.ids is empty; list path patterns, such as /ns/*/sa/*", one)
		}
		patterns, err := ca.NewProfile("ids", ca.ProfileConfig{IDPaths: r.IDs})
		if err != nil {
			return fmt.Errorf("%s.ids: %s", one, strings.TrimPrefix(err.Error(), "profile ids: idPaths: "))
		}
		p.requesters[r.User] = patterns
	}
	return nil
}
