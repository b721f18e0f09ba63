package linkerd

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Manifest is an object that Convert creates.
type Manifest struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   map[string]string `json:"metadata"`
	Spec       map[string]any    `json:"spec"`
}

// Conversion is the result for one ServerAuthorization.
type Conversion struct {
	From policy.Ref
	// Manifests together grant what the original does. There are none if Err says why it has no equivalent.
	Manifests []Manifest
	Err       error
	// BySelector is set if the original would also apply to future Servers, which the result does not.
	BySelector bool
	// ClusterNetworks is set if the result admits exactly the cluster networks of the settings.
	ClusterNetworks bool
}

// Convert expresses each ServerAuthorization among the objects as AuthorizationPolicies and authentications. Their
// names are the original's, with a suffix where one of the objects already has that name.
func (s Settings) Convert(objects []policy.Object) (out []Conversion) {
	c := converter{settings: s, taken: map[policy.Ref]bool{}, servers: map[string][]*Server{}}
	for _, o := range objects {
		c.taken[o.Ref] = true
		switch spec := o.Spec.(type) {
		case *Server:
			c.servers[o.Ref.Namespace] = append(c.servers[o.Ref.Namespace], spec)
		case *Authorization:
			for _, ref := range spec.Required { // a new object must not resolve a dangling reference
				c.taken[ref] = true
			}
		}
	}
	for _, o := range objects {
		if a, ok := o.Spec.(*ServerAuthorization); ok {
			c.from = o.Ref
			c.made = nil
			err := c.convert(a)
			out = append(out, Conversion{From: o.Ref, Manifests: c.made, Err: err, BySelector: a.Servers != nil,
				ClusterNetworks: err == nil && reflect.DeepEqual(a.Grant.Networks, subnets(s.ClusterNetworks))})
		}
	}
	return out
}

type converter struct {
	settings Settings
	taken    map[policy.Ref]bool
	servers  map[string][]*Server // by namespace
	// from is the object being converted, and made its result so far.
	from policy.Ref
	made []Manifest
}

// objectRef is a reference as Convert writes it.
type objectRef struct {
	Group     string `json:"group,omitempty"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// convert adds the objects that replace a ServerAuthorization to c.made: its authentications, and one
// AuthorizationPolicy for each combination of a Server and a MeshTLSAuthentication.
func (c *converter) convert(a *ServerAuthorization) error {
	servers := c.serversOf(a)
	switch {
	case a.Grant == nil:
		return errors.New("it is invalid")
	case a.Grant.Clients == policy.ClientsTLS:
		return errors.New("spec.client.meshTLS.unauthenticatedTLS has no equivalent in an AuthorizationPolicy; " +
			"keep the object, or require identities")
	case len(servers) == 0:
		return errors.New("spec.server.selector matches none of the given Servers; add the files that define them")
	}
	network := c.add(KindNetwork, "", networksSpec(a.Grant.Networks))
	var required [][]objectRef
	for _, spec := range c.identitySpecs(a.Grant) {
		required = append(required, []objectRef{c.add(KindMeshTLS, "", spec), network})
	}
	if required == nil {
		required = [][]objectRef{{network}}
	}
	for _, server := range servers {
		suffix := ""
		if a.Servers != nil {
			suffix = "-" + server
		}
		for _, refs := range required {
			c.add(KindAuthorization, suffix, map[string]any{
				"targetRef":                  objectRef{Group: Group, Kind: KindServer, Name: server},
				"requiredAuthenticationRefs": refs,
			})
		}
	}
	return nil
}

// serversOf returns the name of the Server that an authorization names, or those of the known Servers that it selects.
func (c *converter) serversOf(a *ServerAuthorization) (names []string) {
	if a.Servers == nil {
		return []string{a.Server}
	}
	for _, s := range c.servers[c.from.Namespace] {
		if a.Selects(s) {
			names = append(names, s.Ref.Name)
		}
	}
	return collect.Distinct(names)
}

// networksSpec lists a grant's networks. Those of a ServerAuthorization without any are the cluster networks.
func networksSpec(all []policy.Subnet) map[string]any {
	var networks []map[string]any
	for _, n := range all {
		one := map[string]any{"cidr": n.Net}
		if len(n.Except) > 0 {
			one["except"] = n.Except
		}
		networks = append(networks, one)
	}
	return map[string]any{"networks": networks}
}

// identitySpecs returns the specs of MeshTLSAuthentications of which a client must satisfy one. Service accounts become
// references, which do not depend on the identity domain. A spec cannot have both references and identities.
func (c *converter) identitySpecs(g *policy.Grant) (specs []map[string]any) {
	var identities []string
	var accounts []objectRef
	if g.Clients == policy.ClientsAuthenticated {
		identities = []string{"*"}
	}
	for _, name := range slices.Concat(g.Names, g.IDs) {
		namespace, account, ok := c.settings.Account(name)
		if ok && len(validation.IsDNS1123Subdomain(account))+len(validation.IsDNS1123Label(namespace)) == 0 {
			accounts = append(accounts, objectRef{Kind: kindServiceAccount.Kind, Namespace: namespace, Name: account})
		} else {
			identities = append(identities, name)
		}
	}
	if accounts != nil {
		specs = append(specs, map[string]any{"identityRefs": accounts})
	}
	if identities != nil {
		specs = append(specs, map[string]any{"identities": identities})
	}
	return specs
}

// add creates an object under a name that is not taken.
func (c *converter) add(kind, suffix string, spec map[string]any) objectRef {
	const maxStem = validation.DNS1123SubdomainMaxLength - 10 // leaves room for a number
	stem := c.from.Name + suffix
	stem = strings.TrimRight(stem[:min(len(stem), maxStem)], ".-")
	ref := policy.Ref{Group: Group, Kind: kind, Namespace: c.from.Namespace, Name: stem}
	for n := 2; c.taken[ref]; n++ {
		ref.Name = fmt.Sprintf("%s-%d", stem, n)
	}
	c.taken[ref] = true
	c.made = append(c.made, Manifest{APIVersion: Group + "/v1alpha1", Kind: kind,
		Metadata: map[string]string{"name": ref.Name, "namespace": ref.Namespace}, Spec: spec})
	return objectRef{Group: Group, Kind: kind, Name: ref.Name}
}
