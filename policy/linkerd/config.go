package linkerd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/text"
)

// Config holds the mesh-wide settings of Linkerd's identities and policies.
type Config struct {
	// ControlNamespace is the namespace of Linkerd's control plane, which is part of every identity. Default linkerd.
	ControlNamespace string `json:"controlNamespace,omitempty"`
	// IdentityDomain is the DNS suffix of identities (Linkerd's identityTrustDomain). Default cluster.local.
	IdentityDomain string `json:"identityDomain,omitempty"`
	// DefaultPolicy applies to ports that no Server selects, on every kind of proxy: all-unauthenticated (default),
	// all-authenticated, cluster-unauthenticated, cluster-authenticated, deny or audit. For Linkerd's own proxies,
	// this key and the next two default to the values in Linkerd's ConfigMap linkerd-config.
	DefaultPolicy string `json:"defaultPolicy,omitempty"`
	// ClusterNetworks are the CIDRs of the cluster-* policies, and of a ServerAuthorization without networks. Default:
	// 10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16 and fd00::/8.
	ClusterNetworks []string `json:"clusterNetworks,omitempty"`
	// ProbeNetworks are the CIDRs from which a pod's HTTP probes are allowed. Default: all.
	ProbeNetworks []string `json:"probeNetworks,omitempty"`
	// ExtendedTargets lets an AuthorizationPolicy target a ServiceAccount, Deployment, ReplicaSet, StatefulSet,
	// DaemonSet or Job. Such a policy covers all ports of its pods, and replaces the default policy on those without
	// a Server.
	ExtendedTargets bool `json:"extendedTargets,omitempty"`
	// NamespaceWide makes a policy that targets a Namespace also cover the ports without a Server, where it replaces
	// the default policy.
	NamespaceWide bool `json:"namespaceWide,omitempty"`
}

// Settings is a validated Config. The zero value is not usable; see Defaults.
type Settings struct {
	ControlNamespace, IdentityDomain string
	DefaultPolicy                    string
	ClusterNetworks, ProbeNetworks   []netip.Prefix
	ExtendedTargets, NamespaceWide   bool
	// ProxyEnv is what the server's webhook sets in Linkerd's proxies.
	ProxyEnv map[string]string `json:"-"`

	given Installed // what the config sets itself; see Inherit
}

// Names of the default policies.
const (
	allUnauthenticated     = "all-unauthenticated"
	allAuthenticated       = "all-authenticated"
	clusterUnauthenticated = "cluster-unauthenticated"
	clusterAuthenticated   = "cluster-authenticated"
	deny                   = "deny"
	audit                  = "audit"
)

var defaultPolicies = []string{
	allUnauthenticated, allAuthenticated, clusterUnauthenticated, clusterAuthenticated, deny, audit,
}

// Defaults returns the settings of an empty Config.
func Defaults() Settings {
	s := Settings{ControlNamespace: "linkerd", IdentityDomain: "cluster.local", DefaultPolicy: allUnauthenticated}
	for _, n := range []string{"10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16", "fd00::/8"} {
		s.ClusterNetworks = append(s.ClusterNetworks, netip.MustParsePrefix(n))
	}
	return s
}

// Settings validates the config. An error starts with the key. A nil Config has the defaults.
func (c *Config) Settings() (Settings, error) {
	s := Defaults()
	if c == nil {
		return s, nil
	}
	s.ControlNamespace = cmp.Or(c.ControlNamespace, s.ControlNamespace)
	s.IdentityDomain = cmp.Or(c.IdentityDomain, s.IdentityDomain)
	s.DefaultPolicy = cmp.Or(c.DefaultPolicy, s.DefaultPolicy)
	s.ExtendedTargets = c.ExtendedTargets
	s.NamespaceWide = c.NamespaceWide
	switch {
	case len(validation.IsDNS1123Label(s.ControlNamespace)) > 0:
		return s, fmt.Errorf("controlNamespace: invalid namespace %q", clip(s.ControlNamespace))
	case len(validation.IsDNS1123Subdomain(s.IdentityDomain)) > 0:
		return s, fmt.Errorf("identityDomain: invalid DNS name %q", clip(s.IdentityDomain))
	case !slices.Contains(defaultPolicies, s.DefaultPolicy):
		return s, fmt.Errorf("defaultPolicy: %s", notOneOf(s.DefaultPolicy, defaultPolicies))
	}
	var err error
	if len(c.ClusterNetworks) > 0 {
		s.ClusterNetworks, err = parseNetworks("clusterNetworks", c.ClusterNetworks)
		if err != nil {
			return s, err
		}
	}
	s.ProbeNetworks, err = parseNetworks("probeNetworks", c.ProbeNetworks)
	s.given = Installed{keyPolicy: c.DefaultPolicy, keyProbeNetworks: joinNetworks(s.ProbeNetworks)}
	if len(c.ClusterNetworks) > 0 {
		s.given[keyClusterNetworks] = joinNetworks(s.ClusterNetworks)
	}
	return s, err
}

func parseNetworks(key string, texts []string) (all []netip.Prefix, err error) {
	for i, t := range texts {
		n, err := parseNetwork(t)
		if err != nil {
			return nil, fmt.Errorf("%s[%d]: %w", key, i, err)
		}
		all = append(all, n)
	}
	return all, nil
}

// parseNetwork accepts a CIDR or a single address.
func parseNetwork(s string) (netip.Prefix, error) {
	n, err := netip.ParsePrefix(s)
	if a, notAddr := netip.ParseAddr(s); notAddr == nil && a.Zone() == "" {
		n = netip.PrefixFrom(a, a.BitLen())
		err = nil
	}
	switch {
	case err != nil:
		return n, fmt.Errorf("invalid network %q; it should be like 10.0.0.0/8, fd00::/8 or 10.1.2.3", clip(s))
	case n.Addr().Is4In6():
		return n, fmt.Errorf("%q is an IPv4-mapped address; write it as IPv4", clip(s))
	}
	return n.Masked(), nil
}

// Name returns the DNS identity of a service account, such as web.shop.serviceaccount.identity.linkerd.cluster.local.
func (s Settings) Name(namespace, account string) string {
	return account + "." + namespace + s.suffix()
}

// Account is the inverse of Name. It returns false for a name that is not a local service account's.
func (s Settings) Account(name string) (namespace, account string, ok bool) {
	rest, ok := strings.CutSuffix(name, s.suffix())
	dot := strings.LastIndexByte(rest, '.')
	if !ok || dot <= 0 {
		return "", "", false
	}
	return rest[dot+1:], rest[:dot], true
}

func (s Settings) suffix() string {
	return ".serviceaccount.identity." + s.ControlNamespace + "." + s.IdentityDomain
}

func notOneOf(value string, valid []string) string {
	return fmt.Sprintf("is %q; it should be one of %s", clip(value), strings.Join(valid, ", "))
}

// clip shortens user input that is quoted in a message.
func clip(s string) string { return text.Shorten(s, 100) }
