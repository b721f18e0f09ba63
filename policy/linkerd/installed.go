package linkerd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// This file carries the settings of a Linkerd installation over to its proxies. They reach the resolver among a pod's
// annotations, so that every reader of the pod, such as `policy explain`, decides as the server does. No real
// annotation can pass for one, because workloads.DescribePod keeps only Linkerd's.

// Installed holds settings of a Linkerd installation, under the keys of the server's config.
type Installed map[string]string

const (
	// The keys of Installed. Inherit also uses them as the names of annotations.
	keyPolicy          = "linkerd.defaultPolicy"
	keyClusterNetworks = "linkerd.clusterNetworks"
	keyProbeNetworks   = "linkerd.probeNetworks"
	keyLifetime        = "profile.defaultTTL"
	// injected is the prefix of the annotations in which RecordInjected stores the values that Linkerd's injector has
	// given a pod's proxy.
	injected = "injected "
)

var inheritedKeys = []string{keyPolicy, keyClusterNetworks, keyProbeNetworks}

// ParseInstalled reads the values of Linkerd's chart, as its ConfigMap has them.
func ParseInstalled(values string) (Installed, error) {
	var v struct {
		ClusterNetworks  string
		Proxy            *struct{ DefaultInboundPolicy string }
		PolicyController *struct{ ProbeNetworks []string }
		Identity         struct {
			Issuer struct{ IssuanceLifetime string }
		}
	}
	data, err := yamldoc.One([]byte(values))
	if err == nil {
		err = json.Unmarshal(data, &v)
	}
	switch {
	case err != nil:
		return nil, err
	case v.Proxy == nil || v.Proxy.DefaultInboundPolicy == "":
		return nil, errors.New("proxy.defaultInboundPolicy is missing")
	case !slices.Contains(defaultPolicies, v.Proxy.DefaultInboundPolicy):
		return nil, fmt.Errorf("proxy.defaultInboundPolicy %s", notOneOf(v.Proxy.DefaultInboundPolicy, defaultPolicies))
	}
	in := Installed{keyPolicy: v.Proxy.DefaultInboundPolicy, keyLifetime: v.Identity.Issuer.IssuanceLifetime}
	if v.ClusterNetworks != "" {
		all, err := splitNetworks("clusterNetworks", v.ClusterNetworks)
		if err != nil {
			return nil, err
		}
		in[keyClusterNetworks] = joinNetworks(all)
	}
	if c := v.PolicyController; c != nil { // to Linkerd, an empty list admits no probes
		all, err := splitNetworks("policyController.probeNetworks", strings.Join(c.ProbeNetworks, ","))
		if err != nil {
			return nil, err
		}
		in[keyProbeNetworks] = joinNetworks(all)
	}
	return in, nil
}

func splitNetworks(key, list string) ([]netip.Prefix, error) {
	return parseNetworks(key, strings.Fields(strings.ReplaceAll(list, ",", " ")))
}

// joinNetworks returns the same text for lists that differ only in their order.
func joinNetworks(all []netip.Prefix) string {
	return strings.Join(collect.Distinct(collect.Map(all, netip.Prefix.String)), ",")
}

// RecordInjected records in a pod the default policy and the cluster networks in its proxy's environment.
func RecordInjected(pod *policy.Pod, defaultPolicy, clusterNetworks string) {
	for key, value := range (Installed{keyPolicy: defaultPolicy, keyClusterNetworks: clusterNetworks}) {
		if value != "" {
			pod.Annotations = collect.Put(pod.Annotations, injected+key, value)
		}
	}
}

// Inherit returns a pod as its Linkerd proxy sees it: with the installation's value for each setting that the server's
// config leaves unset. If the installation is unknown, and so nil, the values are those that the proxy started with.
func (s Settings) Inherit(pod policy.Pod, in Installed) *policy.Pod {
	annotations := map[string]string{}
	maps.Copy(annotations, pod.Annotations)
	for _, key := range inheritedKeys {
		value, known := in[key]
		if in == nil {
			value, known = annotations[injected+key]
		}
		if known && s.given[key] == "" {
			annotations[key] = value
		}
	}
	pod.Annotations = annotations
	return &pod
}

// Inherits reports whether the server's config leaves any setting to the installation.
func (s Settings) Inherits() bool {
	return slices.ContainsFunc(inheritedKeys, func(key string) bool { return s.given[key] == "" })
}

// Differences describes the settings in which the server's config overrides an installation. ttl is the lifetime of the
// proxies' certificates.
func (s Settings) Differences(in Installed, ttl time.Duration) (all []string) {
	differs := func(key, ours, theirs string) {
		all = append(all, fmt.Sprintf("%s is %s, but Linkerd has %s", key, clip(ours), clip(cmp.Or(theirs, "none"))))
	}
	for _, key := range inheritedKeys {
		if theirs, known := in[key]; known && s.given[key] != "" && s.given[key] != theirs {
			differs(key, s.given[key], theirs)
		}
	}
	const chartDefault = 24 * time.Hour // nobody has chosen it as a limit
	if theirs, err := time.ParseDuration(in[keyLifetime]); err == nil && theirs < ttl && theirs != chartDefault {
		differs(keyLifetime, ttl.String(), theirs.String())
	}
	return all
}

// inheritNetworks gives a pod's ports the networks that it has inherited, in place of those of the settings.
func (r *Resolver) inheritNetworks(pod *policy.Pod, ports []policy.PortPolicy) {
	networks := map[string][]policy.Subnet{}
	for _, key := range []string{keyClusterNetworks, keyProbeNetworks} {
		if list, inherited := pod.Annotations[key]; inherited {
			all, _ := splitNetworks(key, list) // an invalid list admits nobody
			networks[key] = subnets(all)
		}
	}
	if len(networks) == 0 {
		return
	}
	done := map[**policy.Grant][]*policy.Grant{} // ports share lists, so each is replaced once
	replace := func(grants []*policy.Grant) (out []*policy.Grant) {
		if len(grants) == 0 {
			return grants
		}
		if out, ok := done[&grants[0]]; ok {
			return out
		}
		for _, g := range grants {
			if own, inherited := networks[r.networksKey(g.Ref)]; !inherited {
				out = append(out, g)
			} else if len(own) > 0 { // a grant without networks would admit all
				changed := *g
				changed.Networks = own
				out = append(out, &changed)
			}
		}
		done[&grants[0]] = out
		return out
	}
	for i := range ports {
		p := &ports[i]
		p.Grants = replace(p.Grants)
		if last := len(p.Routes) - 1; last > 0 && p.Routes[last].Ref == policy.Default(policy.DefaultProbe) {
			p.Routes[last].Grants = replace(r.probe) // defaultRoutes has made that route for this port
		}
	}
}

// networksKey returns the setting that a grant has its networks from, or "".
func (r *Resolver) networksKey(grant policy.Ref) string {
	switch grant {
	case policy.Default(policy.DefaultProbe):
		return keyProbeNetworks
	case policy.Default(clusterAuthenticated), policy.Default(clusterUnauthenticated):
		return keyClusterNetworks
	}
	if a, ok := r.spec(grant).(*ServerAuthorization); ok && a.clusterWide {
		return keyClusterNetworks
	}
	return ""
}
