package publish

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/trust"
)

// Config selects where the roots are published in Kubernetes.
type Config struct {
	// Cluster is an entry of `clusters` with API server access. Default: the only one.
	Cluster string `json:"cluster,omitempty"`
	// AllClusters also publishes `configMaps` in every other cluster with API server access. A root rotation waits for
	// each.
	AllClusters bool `json:"allClusters,omitempty"`
	// ClusterTrustBundle publishes two ClusterTrustBundles, live and canary.
	ClusterTrustBundle *BundleConfig `json:"clusterTrustBundle,omitempty"`
	// ConfigMaps publishes a ConfigMap in each namespace.
	ConfigMaps *MapsConfig `json:"configMaps,omitempty"`
	// Istio replaces istiod's CA (docs/move-in/istio.md). Implies `configMaps`.
	Istio *IstioConfig `json:"istio,omitempty"`
	// Linkerd publishes the roots to the ConfigMap linkerd-identity-trust-roots in `linkerd.controlNamespace`, replacing
	// its contents (docs/move-in/linkerd.md).
	Linkerd bool `json:"linkerd,omitempty"`
	// FieldManager is the server-side apply manager; two CAs in one cluster need different ones. Default
	// chancery-TRUSTDOMAIN.
	FieldManager string `json:"fieldManager,omitempty"`
	// Force takes over keys owned by another manager, such as istiod. Otherwise conflicts are reported.
	Force bool `json:"force,omitempty"`
	// KubeletSync is the kubelets' syncFrequency: 1s to 1h. Default 1m.
	KubeletSync string `json:"kubeletSync,omitempty"`
	// Reread is how long applications take to reload the files. At most 168h. Default 1m.
	Reread string `json:"reread,omitempty"`
}

// BundleConfig configures the ClusterTrustBundles.
type BundleConfig struct {
	// SignerName is DOMAIN/NAME, from which the objects' names derive. Required.
	SignerName string `json:"signerName"`
	// CanaryLead is how much earlier the canary gets new roots; rotations wait for it. At most 168h. Default 1m.
	CanaryLead string `json:"canaryLead,omitempty"`
}

// MapsConfig configures the ConfigMaps.
type MapsConfig struct {
	// NamespaceSelector is a label selector, such as istio-injection=enabled. Default: all namespaces.
	NamespaceSelector string `json:"namespaceSelector,omitempty"`
	// Name is the ConfigMap with roots.pem, its copy ca.crt, and bundle.json (a SPIFFE bundle). Default chancery-roots.
	Name string `json:"name,omitempty"`
	// Istio also publishes istio-ca-root-cert, and always selects istio-system and ambient namespaces.
	Istio bool `json:"istio,omitempty"`
}

// IstioName is the ConfigMap that Istio's proxies mount.
const IstioName = "istio-ca-root-cert"

const longest = 7 * 24 * time.Hour // of each time; a rotation waits for all of them

// Settings is a validated Config. It is nil if nothing is published.
type Settings struct {
	cluster  clusters.Config
	others   []clusters.Config // the further clusters of allClusters
	signer   string            // empty for none
	lead     time.Duration     // canaryLead
	maps     *MapsConfig       // nil for none; with defaults
	istio    *IstioConfig      // nil for none; with defaults
	linkerd  bool
	selector labels.Selector
	manager  string
	domain   trust.Domain // from which manager derives; zero if the config sets that
	isFormer func(manager string, data map[string]string) bool
	admins   *clusters.Config // the cluster of kubernetesAdmins, or nil
	force    bool
	floor    time.Duration // how long readers take to get published roots
	hint     time.Duration // kubeletSync, which is also the refresh hint of the published bundle
}

// Floor is how long readers take to get published roots: twice the kubelet's sync period plus their reload time.
// It excludes the canary's lead, which is over by then.
func (p *Settings) Floor() time.Duration {
	return p.floor
}

// MapIn returns the name of the ConfigMap with the roots in a cluster, or "" if that gets none.
func (p *Settings) MapIn(cluster string) string {
	isIt := func(c clusters.Config) bool { return c.Name == cluster }
	if p.maps == nil || !(isIt(p.cluster) || slices.ContainsFunc(p.others, isIt)) {
		return ""
	}
	return p.maps.Name
}

// Parse checks a config; nil gives nil.
func Parse(c *Config, td trust.Domain, all *clusters.Clusters) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	if c.ClusterTrustBundle == nil && c.ConfigMaps == nil && c.Istio == nil && !c.Linkerd {
		return nil, fmt.Errorf("publishing: none of clusterTrustBundle, configMaps, istio and linkerd is set; " +
			"set one, or remove publishing")
	}
	p := &Settings{force: c.Force, manager: c.FieldManager, linkerd: c.Linkerd, selector: labels.Nothing()}
	if p.manager == "" {
		p.manager = defaultManager(td)
		p.domain = td
	}
	var err error
	p.cluster, err = all.WithServer("publishing.cluster", c.Cluster)
	if err != nil {
		return nil, err
	}
	if c.AllClusters && c.ConfigMaps == nil && c.Istio == nil {
		return nil, fmt.Errorf("publishing.allClusters: other clusters get only ConfigMaps; set publishing.configMaps")
	} else if c.AllClusters {
		p.others = all.Besides(p.cluster)
	}
	if len(p.manager) > 128 || strings.ContainsFunc(p.manager, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, fmt.Errorf("publishing.fieldManager: %.140q must be at most 128 printable characters", p.manager)
	}
	sync, err := within("publishing.kubeletSync", c.KubeletSync, time.Minute, time.Second, time.Hour)
	if err != nil {
		return nil, err
	}
	reread, err := within("publishing.reread", c.Reread, time.Minute, 0, longest)
	if err != nil {
		return nil, err
	}
	p.hint = sync
	p.floor = 2*sync + reread
	if b := c.ClusterTrustBundle; b != nil {
		if err := signer.CheckSigner("publishing.clusterTrustBundle.signerName", b.SignerName); err != nil {
			return nil, err
		}
		p.signer = b.SignerName
		p.lead, err = within("publishing.clusterTrustBundle.canaryLead", b.CanaryLead, time.Minute, 0,
			longest)
		if err != nil {
			return nil, err
		}
	}
	if c.Istio == nil {
		return p, p.parseMaps(c.ConfigMaps)
	}
	p.istio, err = parseIstio(*c.Istio)
	if err != nil {
		return nil, err
	}
	return p, p.parseMaps(cmp.Or(c.ConfigMaps, &MapsConfig{}))
}

// within parses a duration between least and most. An empty string gives def.
func within(field, s string, def, least, most time.Duration) (time.Duration, error) {
	if s == "" {
		return def, nil
	}
	d, err := config.Duration(field, s)
	if err == nil && (d < least || d > most) {
		err = fmt.Errorf("%s: %s must be between %s and %s",
			field, text.FlagValue(d), text.FlagValue(least), text.FlagValue(most))
	}
	return d, err
}

func (p *Settings) parseMaps(c *MapsConfig) (err error) {
	if c == nil {
		return nil
	}
	own := *c
	config.SetDefault(&own.Name, "chancery-roots")
	p.maps = &own
	p.selector, err = labels.Parse(c.NamespaceSelector)
	if err != nil {
		return fmt.Errorf("publishing.configMaps.namespaceSelector: %.200q is not a valid label selector, such as "+
			"istio-injection=enabled: %w", c.NamespaceSelector, err)
	}
	if len(validation.IsDNS1123Subdomain(own.Name)) > 0 ||
		slices.Contains([]string{IstioName, "istio-ca-crl", names.LinkerdConfigMap}, own.Name) {
		return fmt.Errorf(
			"publishing.configMaps.name: %.80q must be a valid name for Chancery's own ConfigMap, such as "+
				"chancery-roots; istio: true publishes %s", own.Name, IstioName)
	}
	return nil
}
