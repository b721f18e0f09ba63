package publish

import (
	"errors"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
)

// IstioConfig makes the server replace istiod's CA.
type IstioConfig struct {
	// Namespace is where istiod runs and the Secret istiod-tls is written. Default istio-system.
	Namespace string `json:"namespace,omitempty"`
	// ZtunnelNamespace is where ztunnel runs; it gets CRLs that sidecars cannot use. Default: `namespace`.
	ZtunnelNamespace string `json:"ztunnelNamespace,omitempty"`
	// Revisions adds istiod-REVISION.NAMESPACE.svc to istiod's certificate for each revision or tag.
	Revisions []string `json:"revisions,omitempty"`
	// DNSNames are more names for that certificate.
	DNSNames []string `json:"dnsNames,omitempty"`
	// SidecarCRLs gives Istio's sidecars CRLs. Their TLS to outside hosts then fails, unless its DestinationRule uses
	// credentialName. By default, sidecars get CRLs only if the adopted CA has a ca-crl.pem.
	SidecarCRLs bool `json:"sidecarCRLs,omitempty"`
	// NoSidecarCRLs gives sidecars no CRLs, even if the adopted CA has a ca-crl.pem.
	NoSidecarCRLs bool `json:"noSidecarCRLs,omitempty"`
}

const (
	istioSystem    = "istio-system"
	maxIstiodNames = 64
)

// parseIstio validates c and returns it with defaults, and with all of istiod's names in DNSNames.
func parseIstio(c IstioConfig) (*IstioConfig, error) {
	if c.SidecarCRLs && c.NoSidecarCRLs {
		return nil, errors.New("publishing.istio: sidecarCRLs and noSidecarCRLs are both set; remove one")
	}
	config.SetDefault(&c.Namespace, istioSystem)
	config.SetDefault(&c.ZtunnelNamespace, c.Namespace)
	for field, ns := range map[string]string{"namespace": c.Namespace, "ztunnelNamespace": c.ZtunnelNamespace} {
		if len(validation.IsDNS1123Label(ns)) > 0 {
			return nil, fmt.Errorf("publishing.istio.%s: %.80q is not a valid namespace name", field, ns)
		}
	}
	services := []string{"istiod", "istiod-remote", "istio-pilot"} // the names that istiod gives itself
	for _, r := range c.Revisions {
		if len(validation.IsDNS1123Label("istiod-"+r)) > 0 {
			return nil, fmt.Errorf("publishing.istio.revisions: %.80q is not a valid revision, such as 1-28-0", r)
		}
		services = append(services, "istiod-"+r)
	}
	names := slices.Clone(c.DNSNames)
	for _, name := range names {
		if len(validation.IsDNS1123Subdomain(name)) > 0 {
			return nil, fmt.Errorf("publishing.istio.dnsNames: %.80q is not a valid lower-case DNS name", name)
		}
	}
	for _, service := range services {
		names = append(names, service+"."+c.Namespace+".svc")
	}
	c.DNSNames = collect.Distinct(names)
	if len(c.DNSNames) > maxIstiodNames {
		return nil, fmt.Errorf("publishing.istio: revisions and dnsNames give %d names; the limit is %d",
			len(c.DNSNames), maxIstiodNames)
	}
	return &c, nil
}

// neededByIstio reports whether a namespace gets the ConfigMaps even if namespaceSelector leaves it out.
func (p *Settings) neededByIstio(name string, l labels.Set) bool {
	ambient := l["istio.io/dataplane-mode"] == "ambient"
	if p.istio == nil {
		return p.maps != nil && p.maps.Istio && (ambient || name == istioSystem)
	}
	return ambient || name == p.istio.Namespace || name == p.istio.ZtunnelNamespace ||
		l["istio-injection"] == "enabled" || l.Has("istio.io/rev")
}
