package linkerd

import (
	"net/netip"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Authentication is the Spec of a MeshTLSAuthentication or a NetworkAuthentication.
type Authentication struct {
	// Identities are *, DNS names with an optional leading "*.", and SPIFFE IDs.
	Identities []string
	Networks   []policy.Subnet
	// Invalid marks an authentication that nothing satisfies.
	Invalid bool

	// clients is what Identities admit. The grants of all policies that require them share its lists.
	clients policy.Grant
}

// meshTLS parses a MeshTLSAuthentication. It turns references to service accounts and Namespaces into DNS identities.
func (p *parser) meshTLS() *Authentication {
	var spec struct {
		Identities []string    `json:"identities"`
		Refs       []reference `json:"identityRefs"`
	}
	if p.decode("spec", p.Spec, &spec) && (len(spec.Identities) == 0) == (len(spec.Refs) == 0) {
		p.fail("spec", "should have either identities or identityRefs, with at least one entry")
	}
	a := &Authentication{Identities: p.identities("spec.identities", spec.Identities)}
	for i, r := range spec.Refs {
		field := index("spec.identityRefs", i)
		switch ref, _ := p.resolve(field, r, kindServiceAccount, kindNamespace); kindOf(ref) {
		case kindServiceAccount:
			a.Identities = append(a.Identities, p.settings.Name(ref.Namespace, ref.Name))
		case kindNamespace:
			if r.Namespace != "" {
				p.fail(field+".namespace", "is not allowed, because a Namespace is cluster-scoped")
			}
			p.namespace(field+".name", ref.Name)
			a.Identities = append(a.Identities, p.settings.Name(ref.Name, "*"))
		}
	}
	a.Invalid = len(p.out.Errors) > 0
	p.settings.admit(&a.clients, a.Identities)
	return a
}

// identities validates a list of identities, and returns it unchanged.
func (p *parser) identities(field string, all []string) []string {
	for i, id := range all {
		if strings.HasPrefix(id, spiffeScheme) {
			if _, err := spiffeid.FromString(id); err != nil {
				p.fail(index(field, i), "invalid SPIFFE ID %q: %v", clip(id), err)
			}
		} else if id != "*" && len(validation.IsDNS1123Subdomain(strings.TrimPrefix(id, "*."))) > 0 {
			p.fail(index(field, i), "invalid identity %q; it should be *, a lower-case DNS name with an optional "+
				"leading \"*.\", or a SPIFFE ID", clip(id))
		}
	}
	return all
}

const spiffeScheme = "spiffe://"

// admit makes a grant require one of the identities. A local service account has both a DNS name and a SPIFFE ID, so a
// name that covers such accounts is also added to g.Accounts, which matches their SPIFFE IDs. For example,
// *.shop.serviceaccount.identity.linkerd.cluster.local adds shop/*.
func (s Settings) admit(g *policy.Grant, identities []string) {
	g.Clients = policy.ClientsListed
	for _, id := range identities {
		if id == "*" {
			g.Clients = policy.ClientsAuthenticated
			g.Names = nil
			g.IDs = nil
			g.Accounts = nil
			return
		}
		if strings.HasPrefix(id, spiffeScheme) {
			g.IDs = append(g.IDs, id)
			continue
		}
		g.Names = append(g.Names, id)
		if end, wild := strings.CutPrefix(id, "*"); wild && strings.HasSuffix(s.suffix(), end) {
			g.Accounts = append(g.Accounts, "*/*")
		} else if namespace, account, ok := s.Account(id); ok && (account == "*" || !wild) {
			g.Accounts = append(g.Accounts, namespace+"/"+account)
		}
	}
}

type network struct {
	CIDR   string   `json:"cidr"`
	Except []string `json:"except"`
}

func (p *parser) networkAuthentication() *Authentication {
	var spec struct {
		Networks []network `json:"networks"`
	}
	if p.decode("spec", p.Spec, &spec) && len(spec.Networks) == 0 {
		p.fail("spec.networks", "should have at least one network")
	}
	networks := p.networks("spec.networks", spec.Networks)
	return &Authentication{Networks: networks, Invalid: len(p.out.Errors) > 0}
}

// networks parses networks with their exceptions. Each exception must be a proper part of its network.
func (p *parser) networks(field string, all []network) (out []policy.Subnet) {
	for i, n := range all {
		net, err := parseNetwork(n.CIDR)
		if err != nil {
			p.fail(index(field, i)+".cidr", "%v", err)
			continue
		}
		subnet := policy.Subnet{Net: net}
		for j, text := range n.Except {
			at := index(index(field, i)+".except", j)
			switch x, err := parseNetwork(text); {
			case err != nil:
				p.fail(at, "%v", err)
			case !x.Overlaps(net):
				p.fail(at, "%s is not within %s", x, net)
			case x.Bits() <= net.Bits():
				p.fail(at, "%s excludes all of %s", x, net)
			default:
				subnet.Except = append(subnet.Except, x)
			}
		}
		out = append(out, subnet)
	}
	return out
}

func subnets(all []netip.Prefix) []policy.Subnet {
	return collect.Map(all, func(n netip.Prefix) policy.Subnet { return policy.Subnet{Net: n} })
}
