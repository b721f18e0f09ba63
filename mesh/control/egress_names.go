package control

import (
	"cmp"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// This file derives the names that follow from an entry's hosts: those below a wildcard that need settings of their
// own, and those of ExternalName Services.

// entryHost is a name that an entry opens, with the entry's subjectAltNames.
type entryHost struct {
	opening
	sans []string
}

// covering yields the opened names and wildcards that match a host and serve some of a scope's clients. Each comes with
// the scope of those clients.
func (b *egressBuilder) covering(host string, s scope) iter.Seq2[entryHost, scope] {
	return func(yield func(entryHost, scope) bool) {
		for _, pattern := range patternsOf(host) {
			for _, from := range b.byHost[pattern] {
				both := scope{cmp.Or(s.cluster, from.cluster), cmp.Or(s.namespace, from.namespace)}
				if slices.Contains(both.andWider(), from.scope) && !yield(from, both) {
					return
				}
			}
		}
	}
}

// derive opens a further name for the clients of a scope, by copying the destination of from. Connections to the name
// go to host, and the given rules come before those of host. It returns nil if the name is open already, or does not
// fit.
func (b *egressBuilder) derive(from entryHost, s scope, name, host string, rules []mesh.Rule) *mesh.Destination {
	at := opening{s, name, from.port}
	d := *b.opened[from.opening]
	p := d.Ports[0]
	if open := b.openedFor(at); open != nil || !b.charge(s, quota.Cost{Count: len(p.Endpoints)}) {
		return nil
	}
	o := &mesh.Outside{
		Kind: mesh.ByHost, Name: name,
		By: d.Outside.By, Cluster: s.cluster, Namespace: s.namespace, AsDialed: d.Outside.AsDialed,
	}
	if d.Outside.Kind == mesh.ByWildcard {
		o.Kind = mesh.ByWildcard
	}
	if len(p.Endpoints) == 1 && p.Endpoints[0].Address == from.host {
		p.Endpoints = []mesh.Endpoint{{Address: host, Port: p.Endpoints[0].Port}}
	}
	d = mesh.Destination{Name: at.name(), Outside: o, Ports: []mesh.Port{p}}
	d.Rules = b.portRules(slices.Concat(rules, b.rulesFor(host, s, 1)), host, from.port, from.sans)
	data, _ := json.Marshal(d.Rules) // strings and numbers cannot fail
	if s.namespace != "" && !b.charge(s, quota.Cost{Bytes: len(data)}) {
		d.Rules = []mesh.Rule{{TLS: mesh.ClosedTLS()}}
	}
	b.publish(at, &d)
	return &d
}

// narrowWildcards keeps a wildcard from opening an ExternalService's host, and from sending plaintext to a host whose
// DestinationRule requires TLS. If that exceeds the limits of a wildcard's own clients, the wildcard closes.
func (b *egressBuilder) narrowWildcards() {
	// narrow gives a host its own destination wherever a wildcard matches it. An ExternalService's host gets no
	// endpoints.
	narrow := func(host string, clients scope) {
		for from, s := range b.covering(host, clients) {
			if from.host == host {
				continue
			}
			d := b.derive(from, s, host, host, nil)
			if open := b.openedFor(opening{s, host, from.port}); open == nil && s == from.scope {
				b.opened[from.opening].Rules = []mesh.Rule{{TLS: mesh.ClosedTLS()}}
			} else if d != nil && b.kumaHosts[host] {
				d.Ports[0].Endpoints = nil
			}
		}
	}
	for _, host := range slices.Sorted(maps.Keys(b.kumaHosts)) {
		b.begin(&registry.Object{Key: registry.Key{Kind: destinationKind, Name: registry.Name{Name: host}}})
		narrow(host, scope{})
	}
	for _, d := range b.demands {
		if d.Service.Name == "" {
			b.begin(d.Object)
			narrow(d.Host, b.scopesOf(d.Object)[0])
		}
	}
}

// openExternalNames lets the clients of each ExternalName Service's namespace reach an open host by the Service's
// names.
func (b *egressBuilder) openExternalNames(services []*registry.Object) {
	withTLS := map[string]bool{} // by NAMESPACE/HOST
	for _, d := range b.demands {
		withTLS[b.scopesOf(d.Object)[0].namespace+"/"+d.Host] = true
	}
	for _, o := range services {
		service := o.Value.(*registry.Service)
		if !service.External {
			continue
		}
		b.externalNames[o.Name] = b.objects.externalName(o.Name)
		host := fullHost(service.ExternalName)
		if !registry.IsEntryHost(host) || b.kumaHosts[host] {
			continue
		}
		b.begin(o)
		clients := scope{b.settings.scopeOf(o.Cluster), o.Namespace}
		names := b.settings.namesOf(o.Name)
		var rules []mesh.Rule
		hasRules := withTLS["/"+names[0]] || withTLS[o.Namespace+"/"+names[0]]
		for from, s := range b.covering(host, clients) {
			if hasRules && rules == nil {
				rules = b.rulesFor(names[0], clients, len(names))
			}
			for _, name := range names {
				if d := b.derive(from, s, name, host, rules); d != nil {
					b.note("ServiceEntry "+d.Outside.By+" opens "+host, "clients can also use this Service's names")
				}
			}
		}
	}
}

// takePort gives a destination the refused connections to its port, unless some of its clients have another for them.
func (b *egressBuilder) takePort(at opening, d *mesh.Destination) {
	if first := b.takerOf(at); first != nil {
		b.report(asHarmful, "that entry gets the refused connections", "ServiceEntry %s also has %s for port %d",
			first.Outside.By, registry.TakesPortsAnnotation, at.port)
		return
	}
	d.Outside.TakesPort = true
	b.takers[opening{scope: at.scope, port: at.port}] = d
}

// reportKumaHosts finds the rules that require TLS for the host of a Kuma ExternalService, to which no rule applies.
func (b *egressBuilder) reportKumaHosts() {
	hosts := slices.Sorted(maps.Keys(b.kumaHosts))
	for _, d := range b.demands {
		host := d.Host
		if strings.HasPrefix(host, "*") {
			host = collect.Find(hosts, func(h string) bool { return mesh.MatchesHost(d.Host, h) })
		}
		if b.kumaHosts[host] {
			f := warningOf(d.Object, host+" is the host of a Kuma ExternalService, to which no rule applies",
				"proxies start TLS only as that object's networking.tls says")
			f.harmful = true
			b.found = append(b.found, f)
			b.rules[d.Key] = true
		}
	}
}
