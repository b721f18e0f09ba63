package clusters

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
)

// Config is one cluster whose tokens are accepted.
type Config struct {
	// Name is what callers send as clusterid, which they may omit if there is one cluster. Required. After a rename,
	// workloads must present a token again.
	Name string `json:"name"`
	// Issuer is the exact iss of tokens; see `kubectl get --raw /.well-known/openid-configuration`. Required, except
	// that `inCluster` defaults to the issuer of the server's own token.
	Issuer string `json:"issuer"`
	// AdditionalIssuers are other accepted iss values. With `discovery` each has its own keys. Not needed with
	// `tokenReview`.
	AdditionalIssuers []string `json:"additionalIssuers,omitempty"`
	// Audiences are the accepted aud values. Required. Never the issuer, which is the audience of every pod's default
	// token.
	Audiences []string `json:"audiences"`
	// JWKSFile holds the token signing keys, and overrides other key sources. It is reloaded on change; keep it
	// current, since clusters rotate keys. Not allowed with `tokenReview: always`. Write access allows impersonating
	// any workload.
	JWKSFile string `json:"jwksFile,omitempty"`
	// Discovery fetches the keys by OpenID Connect discovery, every 5 minutes and on an unknown key ID.
	Discovery bool `json:"discovery,omitempty"`
	// DiscoveryCAFile holds the roots that verify the issuer's HTTPS server. Default: system roots.
	DiscoveryCAFile string `json:"discoveryCAFile,omitempty"`
	// Kubeconfig gives API server access, for keys, pods and TokenReview. Write access allows impersonating any
	// workload.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// InCluster uses the pod's service account instead of `kubeconfig`.
	InCluster bool `json:"inCluster,omitempty"`
	// TokenReview is when to ask the API server about a token: never (default), fallback (unknown keys or issuers) or
	// always. Needs API server access.
	TokenReview string `json:"tokenReview,omitempty"`
	// NodeAgents lists the service accounts (NAMESPACE/NAME) that may request the identities of pods on their node.
	// Needs API server access.
	NodeAgents []string `json:"nodeAgents,omitempty"`
	// ClusterSPIFFEIDs gives pods the further IDs that SPIRE's ClusterSPIFFEID objects describe. Whoever can write
	// those objects can give a pod any ID that is not refused (docs/move-in/spire.md#move-pods). Needs `nodeAgents`.
	ClusterSPIFFEIDs *SPIFFEIDsConfig `json:"clusterSPIFFEIDs,omitempty"`
	// DownstreamAccount is the service account (NAMESPACE/NAME) of this cluster's own CA, which `issuers` must list. Only
	// its tokens are then accepted, and the cluster gets no SVIDs from this server.
	DownstreamAccount string `json:"downstreamAccount,omitempty"`
	// AllowUnboundTokens accepts tokens not bound to a pod (VMs) although pods are watched. Such workloads renew while
	// their ServiceAccount exists.
	AllowUnboundTokens bool `json:"allowUnboundTokens,omitempty"`
	// MaxRenewalAge is how long after its last token a workload may renew by certificate. Default 24h.
	MaxRenewalAge string `json:"maxRenewalAge,omitempty"`
	// MaxOutage is how long into an API server outage the pods that this server knew still get certificates, even with
	// tokens that expired meanwhile. A pod deleted in that time may get them too. Default 24h, minimum 1m.
	MaxOutage string `json:"maxOutage,omitempty"`
}

// Paths are the fields that name files.
func (c *Config) Paths() []*string { return []*string{&c.JWKSFile, &c.Kubeconfig, &c.DiscoveryCAFile} }

// checkDownstream validates DownstreamAccount.
func (c *Config) checkDownstream() error {
	if c.DownstreamAccount == "" {
		return nil
	}
	namespace, account, _ := strings.Cut(c.DownstreamAccount, "/")
	if namespace == "" || account == "" || strings.Contains(account, "/") {
		return fmt.Errorf("%.200q is not of the form NAMESPACE/NAME", c.DownstreamAccount)
	} else if len(c.NodeAgents) > 0 {
		return errors.New("a cluster with its own CA gets no SVIDs from this server; remove nodeAgents")
	}
	return nil
}

// readable reports whether this server may act on the cluster's objects: it has access to the API server, and the
// cluster does not have a CA of its own.
func (c *Config) readable() bool {
	return (c.Kubeconfig != "" || c.InCluster) && c.DownstreamAccount == ""
}

// Clusters holds the validated cluster configs.
type Clusters struct {
	survives    bool // an invalid file stops only its own cluster; set by SurviveFiles
	configs     []Config
	reviews     []podauth.Mode  // parallel to configs
	renewalAges []time.Duration // likewise; 0 = the default
	outages     []time.Duration // likewise
}

// Parse checks what concerns the config file alone; Open checks each cluster as a whole.
func Parse(configs []Config) (*Clusters, error) {
	all := &Clusters{configs: configs}
	seen := map[string]int{}
	for i, c := range configs {
		field := fmt.Sprintf("clusters[%d]", i)
		if first, twice := seen[c.Name]; twice {
			return nil, fmt.Errorf("%s.name: %q is already the name of clusters[%d]; names must be unique",
				field, c.Name, first)
		}
		if c.Name == csr.MachineCluster {
			return nil, fmt.Errorf("%s.name: %s is reserved for machines outside Kubernetes", field, c.Name)
		}
		seen[c.Name] = i
		if c.Kubeconfig != "" && c.InCluster {
			return nil, fmt.Errorf("%s: kubeconfig and inCluster are both set; set one", field)
		}
		if err := c.checkDownstream(); err != nil {
			return nil, fmt.Errorf("%s.downstreamAccount: %w", field, err)
		}
		if err := c.checkSPIFFEIDs(); err != nil {
			return nil, fmt.Errorf("%s.clusterSPIFFEIDs: %w", field, err)
		}
		mode, err := podauth.ParseMode(c.TokenReview)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", field, err)
		}
		age, err := config.Duration(field+".maxRenewalAge", c.MaxRenewalAge)
		if err != nil {
			return nil, err
		}
		outage, err := config.Duration(field+".maxOutage", c.MaxOutage)
		if err != nil {
			return nil, err
		}
		if c.MaxOutage != "" && outage < podauth.MinMaxOutage {
			return nil, fmt.Errorf("%s.maxOutage: %s is below the minimum, 1m", field, c.MaxOutage)
		}
		all.outages = append(all.outages, outage)
		all.reviews = append(all.reviews, mode)
		all.renewalAges = append(all.renewalAges, age)
	}
	return all, nil
}

// issuers returns the issuers that any cluster lists.
func (cs *Clusters) issuers() (all []string) {
	for _, c := range cs.configs {
		all = append(append(all, c.Issuer), c.AdditionalIssuers...)
	}
	return all
}

// WithServer returns the named cluster, which must have API server access, or the only such cluster if name is empty.
// field is the config key, for errors.
func (cs *Clusters) WithServer(field, name string) (Config, error) {
	found := collect.Filter(cs.configs, func(c Config) bool {
		return (name != "" && c.Name == name) || (name == "" && c.readable())
	})
	switch {
	case len(found) == 0 && name == "":
		return Config{}, fmt.Errorf(
			"%s: API server access is required, but no entry of clusters has kubeconfig or inCluster", field)
	case len(found) == 0:
		return Config{}, fmt.Errorf("%s: %q is not in clusters", field, name)
	case len(found) > 1:
		return Config{}, fmt.Errorf("%s is missing: %d entries of clusters have kubeconfig or inCluster; name one",
			field, len(found))
	case found[0].DownstreamAccount != "":
		return Config{}, fmt.Errorf("%s: cluster %q has downstreamAccount, so this server does not serve it", field, name)
	case found[0].Kubeconfig == "" && !found[0].InCluster:
		return Config{}, fmt.Errorf(
			"%s: cluster %q has neither kubeconfig nor inCluster, but API server access is required", field, name)
	}
	return found[0], nil
}

// Others returns the named clusters, which must have API server access and differ from each other and from first.
func (cs *Clusters) Others(field string, names []string, first Config) (all []Config, _ error) {
	for i, name := range names {
		at := fmt.Sprintf("%s[%d]", field, i)
		if name == "" || name == first.Name || slices.Contains(names[:i], name) {
			return nil, fmt.Errorf("%s: %q is empty or named twice", at, name)
		}
		c, err := cs.WithServer(at, name)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

// Besides returns the clusters with API server access, except one.
func (cs *Clusters) Besides(one Config) []Config {
	return collect.Filter(cs.configs, func(c Config) bool { return c.Name != one.Name && c.readable() })
}

// Own returns the name of the cluster in which the server runs, or "".
func (cs *Clusters) Own() string {
	return collect.Find(cs.configs, func(c Config) bool { return c.InCluster }).Name
}
