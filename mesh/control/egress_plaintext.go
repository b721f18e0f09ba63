package control

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
)

// A proxy can start TLS only to a host that an entry opens. Where a DestinationRule requires TLS for another host, the
// plaintext would pass through. This file derives the destinations that refuse it.

// maxRefusals limits the refusals of one namespace other than the root namespace. Each lookup of a host's rules counts
// towards the bytes, and so does each copy of a rule.
var maxRefusals = quota.Cost{Count: 500, Bytes: 1 << 20}

// lookupBytes is what one lookup counts.
const lookupBytes = 100

// maxReported limits the findings and notes of one rule.
const maxReported = 50

// dialedHost is a host as its clients dial it.
type dialedHost struct {
	scope
	host string // whose rules apply
	// names are what HTTP clients send.
	names []string
	ports []registry.ServicePort
	// addresses are an entry's. Their clients need not send a name.
	addresses []netip.Prefix
	// quiet is set if nothing suggests that clients use the ports.
	quiet bool
}

// plaintextRefuser holds the state of refusePlaintext. Its budget and reported hide those of the egressBuilder.
type plaintextRefuser struct {
	*egressBuilder
	budget      quota.Quota[scope]
	full        map[scope]bool // the scopes that have exceeded the budget
	reported    map[finding]bool
	reportCount map[*registry.Object]int // the findings and notes of each rule
}

// refusePlaintext publishes the refusals, first for the hosts of entries and then for those of rules. It must be called
// after all entries were opened.
func (b *egressBuilder) refusePlaintext(entries []*registry.Object) {
	r := plaintextRefuser{
		b, quota.Quota[scope]{Limit: maxRefusals}, map[scope]bool{}, map[finding]bool{}, map[*registry.Object]int{},
	}
	wildcards := map[opening][]registry.ServicePort{} // the ports of wildcard hosts, by an opening without a port
	inMesh := map[string]bool{}                       // the hosts of entries that select workloads, by NAMESPACE/HOST
	for _, o := range entries {
		e := o.Value.(*registry.Entry)
		for _, host := range e.Hosts {
			host = fullHost(host)
			if e.Selected != nil {
				inMesh[o.Namespace+"/"+host] = true
			}
			if !isOutsideHost(host) {
				continue
			}
			for _, s := range r.scopesOf(o) {
				r.refuse(o, dialedHost{scope: s, host: host, names: []string{host}, ports: e.Declared, addresses: e.Addresses})
				if at := (opening{scope: s, host: host}); host[0] == '*' && len(wildcards[at]) < maxRefusals.Count {
					wildcards[at] = append(wildcards[at], e.Declared...)
				}
			}
		}
	}
	for _, d := range b.demands {
		if !inMesh[d.Namespace+"/"+d.Host] {
			r.refuseFor(d, wildcards)
		}
	}
}

// fullHost returns a host in lower case and without a final dot.
func fullHost(host string) string { return strings.TrimSuffix(strings.ToLower(host), ".") }

// isOutsideHost reports whether a host or a wildcard can be a name outside the mesh.
func isOutsideHost(host string) bool {
	if suffix, wildcard := strings.CutPrefix(host, "*"); wildcard {
		return suffix == "" || registry.IsEntryHost("x"+suffix)
	}
	return registry.IsEntryHost(host)
}

// refuseFor refuses plaintext to the host of a rule. It does so on the ports of any wildcard entry or ExternalName
// Service that has the host, on the ports that the rule lists, and on port 80.
func (r *plaintextRefuser) refuseFor(d destinationrule.Demand, wildcards map[opening][]registry.ServicePort) {
	t := dialedHost{scope: r.scopesOf(d.Object)[0], host: d.Host, names: []string{d.Host}}
	if s := d.Service; s.Name != "" {
		service := r.externalNames[s]
		if service == nil {
			return
		}
		t.ports = slices.Clone(service.Ports)
		t.names = r.settings.namesOf(s)
	} else if !isOutsideHost(strings.ReplaceAll(d.Host, "_", "x")) || r.kumaHosts[d.Host] {
		return
	}
	for i := range d.Host {
		for _, s := range t.scope.andWider() {
			t.ports = append(t.ports, wildcards[opening{scope: s, host: "*" + d.Host[i:]}]...)
		}
	}
	r.refuse(d.Object, t)

	t.quiet = r.rules[d.Key]
	t.ports = nil
	for _, port := range append(slices.Sorted(maps.Keys(ruleOf(d.Object).Ports)), 80) {
		t.ports = append(t.ports, registry.ServicePort{Number: port, Protocol: mesh.HTTP})
	}
	r.refuse(d.Object, t)
}

func ruleOf(o *registry.Object) mesh.Rule { return o.Value.(*destinationrule.Spec).Rule }

// refuse publishes the refusals that an object's target needs.
func (r *plaintextRefuser) refuse(by *registry.Object, t dialedHost) {
	if len(t.ports) == 0 || !r.afford(by, t.scope, quota.Cost{Bytes: lookupBytes + len(t.ports)}) {
		return
	}
	rules, used, _ := r.ruleIndex.ForHost(t.host, t.namespace, len(t.ports)*len(t.names))
	if !r.afford(by, t.scope, quota.Cost{Bytes: len(t.ports) * (len(used) + len(t.addresses))}) {
		return
	}
	for _, p := range t.ports {
		requires := func(rule mesh.Rule) bool { return destinationrule.RequiresTLS(rule, p.Number) }
		if !slices.ContainsFunc(rules, requires) || r.isOpen(t, p.Number) {
			continue
		}
		names := t.names
		effect := "they refuse plain HTTP for that host on that port"
		isHTTP := p.Protocol == mesh.HTTP || p.Protocol == mesh.HTTP2
		if !isHTTP || len(t.addresses) > 0 {
			names = []string{mesh.AnyHost}
			effect = "they refuse all plaintext to unknown addresses on that port, since it may be for that host"
		}
		for _, name := range names {
			if !r.add(by, t, name, p.Number, rules) {
				return
			}
		}
		cause := fmt.Sprintf("no ServiceEntry opens port %d of %s, so proxies cannot start TLS", p.Number, t.host)
		opened := r.openedFor(opening{t.scope, t.host, p.Number})
		if opened != nil {
			cause = fmt.Sprintf("on port %d, proxies recognize %s by its addresses", p.Number, t.host)
		}
		for _, o := range used {
			if r.reportCount[o] < maxReported && requires(ruleOf(o)) {
				r.reportCount[o]++
				r.report(o, t.quiet || opened != nil, cause, effect)
			}
		}
	}
}

// isOpen reports whether the host's clients already get a destination that applies its rules.
func (r *plaintextRefuser) isOpen(t dialedHost, port uint16) bool {
	closed := func(host string) bool {
		d := r.openedFor(opening{t.scope, host, port})
		return d == nil || d.Outside.Resolved() // the client may resolve it to another address than its proxy
	}
	if len(t.addresses) == 0 {
		return !closed(t.host)
	}
	return !slices.ContainsFunc(t.addresses, func(p netip.Prefix) bool {
		return closed(p.Addr().String()) && closed(p.String())
	})
}

// add publishes one refusal, and reports whether it fits.
func (r *plaintextRefuser) add(by *registry.Object, t dialedHost, name string, port uint16, rules []mesh.Rule) bool {
	at := opening{t.scope, "tls-only:" + t.host + ":" + name, port}
	if r.refused[at] != nil {
		return true
	}
	d := &mesh.Destination{
		Name: at.name(), Ports: []mesh.Port{{Number: port}},
		Outside: &mesh.Outside{
			Kind: mesh.RefusePlaintext, Name: name, By: by.Name.String(), Cluster: t.cluster, Namespace: t.namespace,
		},
	}
	for _, rule := range rules {
		tls := mesh.TLS{}
		if destinationrule.RequiresTLS(rule, port) {
			tls = mesh.ClosedTLS()
		}
		rule.TLS = tls
		rule.Ports = nil
		d.Rules = append(d.Rules, rule)
	}
	data, _ := json.Marshal(d.Rules) // strings and numbers cannot fail
	if !r.afford(by, t.scope, quota.Cost{Count: 1, Bytes: len(data)}) {
		return false
	}
	r.refused[at] = d
	r.next[d.Name] = &mesh.Resource{Destination: d}
	return true
}

// afford charges a cost to a scope's budget, and reports whether it fits. The root namespace's objects have no limit.
// The first object that does not fit gets a finding, and nothing else fits afterwards.
func (r *plaintextRefuser) afford(by *registry.Object, s scope, cost quota.Cost) bool {
	fits := by.Namespace == r.settings.config.RootNamespace || (!r.full[s] && r.budget.Take(s, cost))
	if !fits && !r.full[s] {
		r.full[s] = true
		r.found = append(r.found, findingOf(by, "the namespace has too many hosts and ports that no entry opens",
			"plaintext to the rest passes through, even if a DestinationRule requires TLS"))
	}
	return fits
}

// report gives a rule a finding or, with quiet, a note. It does not repeat one.
func (r *plaintextRefuser) report(rule *registry.Object, quiet bool, cause, effect string) {
	f := findingOf(rule, cause, effect)
	f.closed = true
	r.rules[rule.Key] = true
	switch {
	case r.reported[f]:
	case quiet:
		r.notes = append(r.notes, f)
	default:
		r.found = append(r.found, f)
	}
	r.reported[f] = true
}
