package dnsnames

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/hostname"
)

// privateDomains are top-level domains outside the public DNS, and the labels that end Kubernetes' own short names.
var privateDomains = strings.Fields(`alt corp example home internal intranet invalid lan local localdomain localhost
	onion private test consul global mesh cluster pod svc`)

// Tenant decides on the names that one namespace asks for. It may have these:
//
//   - Every name under NAMESPACE.svc, with or without the cluster's domain, and whether or not the Service exists.
//   - NAME.NAMESPACE and POD.NAME.NAMESPACE, unless they may also name something else. That is so if the namespace is
//     called like a top-level domain, such as com or prod, or if another namespace has a grant for the name.
//   - The names that are granted to it. Those of other namespaces' Services never are.
//
// It never gets the names of the servers, of istiod or of an API server, and `allow` and `deny` apply.
//
// Many charts list every abbreviation of their Service's name, and localhost. A bare name is the same in every
// namespace, so a certificate with it could pose as another namespace's Service. Such names are left out instead of
// refused. The chart then works, as long as its clients verify one of the longer names.
type Tenant struct {
	guard     *Guard
	cluster   *cluster
	namespace string
	domain    string
	grants    Grants
}

// Tenant returns the rules for a namespace. clusterDomain may be empty, for that of the group dnsNames.
func (g *Guard) Tenant(cluster, clusterDomain, namespace string, grants Grants) Tenant {
	return Tenant{g, g.cluster(cluster), namespace, cmp.Or(clusterDomain, g.settings.clusterDomain), grants}
}

// Names sorts the requested DNS names into those to issue and those to leave out, or denies the request. A denial with
// the code Unavailable is transient.
func (t Tenant) Names(asked []string) (issued, omitted []string, _ *csr.Denial) {
	asked = collect.Map(asked, normalize)
	var unknown *csr.Denial
	for _, name := range asked {
		switch d := t.refuses(name); {
		case d == nil:
			issued = collect.AppendNew(issued, name)
		case d.Code == codes.Unavailable:
			unknown = d // a final denial of another name comes first
		case t.isShort(name, asked):
			omitted = collect.AppendNew(omitted, name)
		default:
			return nil, nil, d
		}
	}
	switch {
	case unknown != nil:
		return nil, nil, unknown
	case len(issued) > hostname.MaxNames:
		return nil, nil, deny(csr.ReasonNameNotAllowed, issued[hostname.MaxNames],
			fmt.Sprintf("exceeds the limit of %d names; use a wildcard, or several Certificates", hostname.MaxNames))
	case len(issued) == 0 && len(omitted) > 0:
		return nil, nil, t.refusesShort(omitted[0])
	}
	return issued, omitted, nil
}

// refusesShort denies a request that has only names to leave out. It suggests the long form of the first.
func (t Tenant) refusesShort(name string) *csr.Denial {
	long := strings.TrimSuffix(name, "."+t.namespace) + "." + t.namespace + ".svc"
	if t.reservedFor(name) != "" || hostname.IsLoopback(name) || t.refuses(long) != nil {
		return t.refuses(name)
	}
	return deny(csr.ReasonNameNotAllowed, name, "could also name another host, and is left out, so no name remains; "+
		"add "+long+" to dnsNames, or ask an admin to add the short name to certManager.grants")
}

// CommonName returns nil if the namespace may have a common name as it is written. Programs take a common name as a
// login, so it must be under NAMESPACE.svc or granted. A wildcard grants only host names.
func (t Tenant) CommonName(name string) *csr.Denial {
	_, notHost := hostname.Parse(name)
	switch {
	case hostname.CheckCommonName(name) != nil || name != normalize(name):
	case t.grantedExactly(name):
		return t.refusesGranted(name)
	case notHost == nil && strings.Contains(name, ".") && (t.owns(name) || t.granted(name)):
		return t.refuses(name)
	}
	return deny(csr.ReasonNameNotAllowed, name, "may be another's login")
}

// refuses applies all rules to a normalized DNS name.
func (t Tenant) refuses(name string) *csr.Denial {
	if _, err := hostname.Parse(name); err != nil {
		return &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonNameNotAllowed, Detail: err.Error()}
	}
	own := "use names under " + t.namespace + ".svc"
	switch {
	case t.owns(name):
		return t.refusesOwn(name)
	case isServiceName(name) && strings.Contains(name+".", "."+t.namespace+".svc."):
		return deny(csr.ReasonNameNotAllowed, name, "does not end in the cluster's domain, "+t.domain+
			"; correct it, or ask an admin to set certManager.clusterDomain")
	case isServiceName(name):
		return deny(csr.ReasonNameNotAllowed, name, "belongs to another namespace; "+own)
	case t.granted(name):
		return t.refusesGranted(name)
	case t.ownsShort(name):
		return cmp.Or(t.refusesOwn(name+".svc"), t.refusesOwn(name))
	}
	if owner := t.reservedFor(name); owner != "" {
		return t.guard.refusesFor(owner, name)
	}
	return deny(csr.ReasonNameNotAllowed, name, "is not a name of namespace "+t.namespace+"; "+own+
		", or ask an admin to add it to certManager.grants")
}

// owns reports whether a name is under NAMESPACE.svc. Charts often assume the default domain, so that counts too.
func (t Tenant) owns(name string) bool {
	return slices.ContainsFunc([]string{"", "." + t.domain, ".cluster.local"}, func(domain string) bool {
		return strings.HasSuffix(name, "."+t.namespace+".svc"+domain)
	})
}

// ownsShort reports whether a name is NAME.NAMESPACE or POD.NAME.NAMESPACE, and names nothing else.
func (t Tenant) ownsShort(name string) bool {
	if !strings.HasSuffix(name, "."+t.namespace) || strings.Count(name, ".") > 2 {
		return false
	}
	_, public := publicsuffix.PublicSuffix("any-name." + t.namespace)
	if public || slices.Contains(privateDomains, t.namespace) || strings.HasSuffix("."+t.domain, "."+t.namespace) {
		return false
	}
	for _, patterns := range t.grants {
		if slices.ContainsFunc(patterns, func(p pattern) bool { return p != "**" && p.overlaps(name) }) {
			return false
		}
	}
	return true
}

// isShort reports whether a name has one label, is the local host's, is in the namespace without ".svc", or abbreviates
// another name that the request has and the namespace owns.
func (t Tenant) isShort(name string, asked []string) bool {
	abbreviates := func(long string) bool { return strings.HasPrefix(long, name+".") && t.owns(long) }
	inNamespace := strings.HasSuffix(name, "."+t.namespace) && !isServiceName(name)
	return !t.owns(name) && (!strings.Contains(name, ".") || inNamespace ||
		hostname.IsLoopback(name) || name == "localhost.localdomain" || slices.ContainsFunc(asked, abbreviates))
}

func (t Tenant) granted(name string) bool {
	return slices.ContainsFunc(t.grants[t.namespace], func(p pattern) bool { return p.matches(name) })
}

func (t Tenant) grantedExactly(name string) bool {
	return !strings.HasPrefix(name, "*") && slices.Contains(t.grants[t.namespace], pattern(name))
}

// reservedFor returns the part of the control plane that has a name, or "". It ignores webhooks.
func (t Tenant) reservedFor(name string) string {
	return cmp.Or(t.guard.serverNames.owner(name), t.guard.apiServers.owner(name), builtIn(name))
}

// refusesOwn checks a name in the namespace. Only the wildcard for all its Services depends on the clusters' objects.
func (t Tenant) refusesOwn(name string) *csr.Denial {
	var unknown *csr.Denial
	if t.guard.historyErr != nil {
		unknown = unavailable(t.guard.historyErr)
	}
	owner := t.reservedFor(name)
	if owner == allServices && strings.HasPrefix(name, "*."+t.namespace+".svc") && len(serviceKeys(name)) == 1 {
		unknown = t.guard.available(time.Now(), t.cluster)
		owner = t.controlPlane()
	}
	return cmp.Or(t.guard.refusesFor(owner, name), unknown)
}

// controlPlane returns a part of the control plane that has a Service in the namespace, or "".
func (t Tenant) controlPlane() string {
	owner := map[string]string{"default": "the Kubernetes API server", "istio-system": "istiod"}[t.namespace]
	key := "." + t.namespace // ends the key of each of its Services
	for _, names := range []reserved{t.guard.serverNames, t.guard.apiServers} {
		for name, who := range names {
			if strings.HasSuffix(name, key) {
				owner = cmp.Or(owner, who)
			}
		}
	}
	for _, c := range t.guard.clusters {
		c.mu.RLock()
		for name := range c.reserved {
			if strings.HasSuffix(name, key) && !strings.HasPrefix(name, "*") {
				owner = cmp.Or(owner, builtIn(name))
			}
		}
		c.mu.RUnlock()
	}
	return owner
}

// refusesGranted checks a granted name. A webhook's URL is released only by a grant of exactly its host. A name of two
// labels may be the short form of a webhook's Service, and is released only to that Service's namespace.
func (t Tenant) refusesGranted(name string) *csr.Denial {
	unknown := t.guard.available(time.Now(), t.cluster)
	owner := t.reservedFor(name)
	released := t.grantedExactly(name)
	if strings.Count(name, ".") == 1 {
		released = t.owns(name + ".svc")
	}
	if !released {
		owner = cmp.Or(owner, t.guard.calledBy(name))
	}
	return cmp.Or(t.guard.refusesFor(owner, name), unknown)
}
