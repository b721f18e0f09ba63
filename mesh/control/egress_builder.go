package control

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Limits on what entries open for the clients of one namespace, or for all.
const (
	maxOutsideEndpoints = 2000
	maxOutsideRuleBytes = 4 << 20
	// A range with more host bits is one destination. A smaller one has one for each address.
	maxRangeBits = 8
)

// egressBuilder holds the state of one derivation.
type egressBuilder struct {
	*egressPlan
	objects   *clusterObjects
	ruleIndex *destinationrule.Index
	next      update
	budget    quota.Quota[scope]
	byHost    map[string][]entryHost   // the opened names, by host or wildcard
	demands   []destinationrule.Demand // the rules that require TLS for a host

	// The rest describe the object that is being processed; see begin.
	entry               *registry.Object
	reported            map[string]bool // the effects of its findings, and the causes of its notes
	usesSANs, startsTLS bool            // a rule uses its subjectAltNames; a rule starts TLS to it
	narrowed            bool            // it asks to serve other namespaces, and may not
}

// severity selects the flags of a finding.
type severity int

const (
	asError severity = iota // a conflict, or over a limit
	asWarning
	asHarmful // a warning that is also marked harmful
)

// report records the current entry's first finding with each effect.
func (b *egressBuilder) report(as severity, effect, format string, args ...any) {
	if !b.reported[effect] {
		f := findingOf(b.entry, fmt.Sprintf(format, args...), effect)
		f.warning = as != asError
		f.harmful = as == asHarmful
		b.reported[effect] = true
		b.found = append(b.found, f)
	}
}

// begin makes an object the one that findings are about.
func (b *egressBuilder) begin(o *registry.Object) {
	b.entry = o
	b.reported = map[string]bool{}
	b.usesSANs = false
	b.startsTLS = false
	b.narrowed = false
}

// rangeSize returns the number of destinations that an address range yields.
func rangeSize(p netip.Prefix) int {
	if bits := p.Addr().BitLen() - p.Bits(); bits <= maxRangeBits {
		return 1 << bits
	}
	return 1
}

// dialedIn returns each address of a small range, or the subnet itself for a large one.
func dialedIn(p netip.Prefix) (all []string) {
	if rangeSize(p) == 1 && !p.IsSingleIP() {
		return []string{p.String()}
	}
	for ip := p.Addr(); p.Contains(ip); ip = ip.Next() {
		all = append(all, ip.String())
	}
	return all
}

// addEntry opens the hosts and addresses of an entry for each namespace that it serves. It leaves out those that belong
// to a Service, a pod or an ExternalService.
func (b *egressBuilder) addEntry(o *registry.Object) {
	b.begin(o)
	x := *outsideOf(o)
	if x.Loopback && !b.settings.writtenByAdmins(b.entry) {
		b.report(asHarmful, "it opens nothing", "spec.endpoints: only an entry in %s or in mesh.files can name a "+
			"loopback address, for a CUSTOM provider", b.settings.config.RootNamespace)
		return
	}
	ips := collect.Sum(x.Ranges, rangeSize)
	// The size includes what is taken, so that no other namespace's pod can move an entry into or out of the budget.
	size := len(x.Ports) * (len(x.Hosts) + ips) * max(len(x.Endpoints), 1)
	var scopes []scope
	for _, namespace := range b.namespaces() {
		if s := (scope{b.settings.scopeOf(o.Cluster), namespace}); b.charge(s, quota.Cost{Count: size}) {
			scopes = append(scopes, s)
		}
	}
	if scopes == nil {
		return
	}
	if x.ToHost && ips > 0 && b.taken(x.Host) { // the addresses would lead to that host
		x.Ranges = nil
	}
	dialed := slices.Clone(x.Hosts)
	for _, p := range x.Ranges {
		dialed = append(dialed, dialedIn(p)...)
	}
	listed := len(x.Endpoints)
	x.Endpoints = collect.Filter(x.Endpoints, func(e registry.OutsideEndpoint) bool { return !b.taken(e.Address) })
	if listed > 0 && len(x.Endpoints) == 0 { // without endpoints, connections would go to what the client dialed
		return
	}
	dialed = slices.DeleteFunc(dialed, b.taken)
	for _, s := range scopes {
		b.open(&x, s, dialed, size)
	}
	if b.narrowed {
		b.reportNarrowed()
	}
	if len(x.SANs) > 0 && !b.usesSANs {
		b.report(asWarning, "proxies check no certificate against them",
			"spec.subjectAltNames: no DestinationRule without its own names starts TLS")
	}
}

// reportNarrowed reports an entry that asks to serve other namespaces than its own. Most entries do so only by default.
// That is harmless, unless those namespaces send plaintext where Istio would start TLS.
func (b *egressBuilder) reportNarrowed() {
	const cause = "spec.exportTo: only entries in %s can serve other namespaces"
	const effect = `it serves only its own; set exportTo: ["."], or move it`
	root := b.settings.config.RootNamespace
	switch {
	case b.startsTLS:
		b.report(asHarmful, effect, cause+", whose proxies therefore start no TLS", root)
	case outsideOf(b.entry).ExportTo != nil:
		b.report(asHarmful, effect, cause, root)
	default:
		b.report(asWarning, effect, cause, root)
	}
}

// namespaces returns the namespaces whose clients the entry serves, with "" for all.
func (b *egressBuilder) namespaces() []string {
	config := &b.settings.config
	own := b.entry.Namespace
	to := outsideOf(b.entry).ExportTo
	switch why := b.whyCannotOpen(scope{b.settings.scopeOf(b.entry.Cluster), own}); {
	case why != "":
		b.report(asHarmful, "it opens nothing", "%s", why)
		return nil
	case own == config.RootNamespace && to == nil:
		return []string{""}
	case own == config.RootNamespace || slices.Equal(to, []string{own}):
		return to
	case to != nil && !slices.Contains(to, own):
		b.report(asHarmful, "it opens nothing", "spec.exportTo: only entries in %s can serve other namespaces",
			config.RootNamespace)
		return nil
	}
	b.narrowed = true
	return []string{own}
}

// charge adds a cost to the budget of some clients if it fits, and otherwise reports the entry.
func (b *egressBuilder) charge(s scope, cost quota.Cost) bool {
	fits := b.budget.Take(s, cost)
	if !fits {
		b.report(asError, "it opens nothing there",
			"with it, the entries for %s exceed %d endpoints, or %d bytes of DestinationRules",
			cmp.Or(s.namespace, "all namespaces"), maxOutsideEndpoints, maxOutsideRuleBytes)
	}
	return fits
}

// taken reports whether a host or an address belongs to a Service, a pod or an ExternalService. If so, it records a
// finding.
func (b *egressBuilder) taken(host string) bool {
	const effect = "the entry does not open such hosts and addresses"
	switch {
	case b.kumaHosts[host]:
		b.report(asError, effect, "%s belongs to an ExternalService, whose permissions decide", host)
	case b.inCluster(host):
		b.report(asError, effect, "%s belongs to a Service or pod", host)
	default:
		return false
	}
	return true
}

// inCluster reports whether a Service or pod has a host or an address, and records the dependency. The address of a pod
// on the host network is its node's.
func (b *egressBuilder) inCluster(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		b.addresses[ip] = true
		return slices.ContainsFunc(b.objects.registry.Holders(ip), func(o *registry.Object) bool {
			pod, isPod := o.Value.(*registry.Pod)
			return shareAddressSpace(o, b.entry) && !(isPod && pod.HostNetwork)
		})
	}
	if strings.Contains(host, "/") {
		return false // agents leave a subnet's reserved addresses out
	}
	inClusterDomain := strings.HasSuffix("."+host, "."+b.settings.config.ClusterDomain)
	if inClusterDomain || !registry.IsEntryHost(strings.Replace(host, "*", "x", 1)) {
		return true
	}
	name, namespace, _ := strings.Cut(host, ".")
	if strings.Contains(namespace, ".") {
		return false
	}
	service := registry.Name{Namespace: namespace, Name: name}
	b.services[service] = true
	return slices.ContainsFunc(b.objects.registry.Service(service), func(i registry.Instance) bool {
		return shareAddressSpace(i.Object, b.entry)
	})
}

// open publishes the entry's destinations for some clients, if they fit into those clients' budget.
func (b *egressBuilder) open(x *registry.Outside, s scope, dialed []string, size int) {
	withTLS, fits := b.hostWithTLS(s)
	if !fits {
		return
	}
	// DestinationRules name hosts, so an address gets the rules of one of the entry's hosts.
	ofAddresses := cmp.Or(withTLS, x.Host)
	ruleHost := func(host string) string {
		if slices.Contains(x.Hosts, host) {
			return host
		}
		return ofAddresses
	}
	rules := map[string][]mesh.Rule{}
	bytes := map[string]int{}
	cost := quota.Cost{}
	for _, host := range dialed {
		name := ruleHost(host)
		if _, known := rules[name]; !known {
			rules[name] = b.rulesFor(name, s, size)
			data, _ := json.Marshal(rules[name]) // strings and numbers cannot fail
			bytes[name] = len(data)
		}
		if s.namespace != "" { // otherwise they are the rules of other namespaces, which have their own limits
			cost.Bytes += bytes[name] * len(x.Ports)
		}
	}
	if !b.charge(s, cost) {
		return
	}
	for _, host := range dialed {
		for _, p := range x.Ports {
			at := opening{s, host, p.Number}
			if d := b.destination(x, at, p); d != nil && b.claim(at) {
				d.Rules = b.portRules(rules[ruleHost(host)], ruleHost(host), p.Number, x.SANs)
				if x.TakesPorts && p.Opaque {
					b.takePort(at, d)
				}
				b.publish(at, d)
				b.noteBreadth(d, host)
				if d.DialedByName() {
					b.byHost[host] = append(b.byHost[host], entryHost{at, x.SANs})
				}
			}
		}
	}
}

func (b *egressBuilder) publish(at opening, d *mesh.Destination) {
	b.opened[at] = d
	b.next[d.Name] = &mesh.Resource{Destination: d}
}

// noteBreadth lists what an entry opens beyond exact names and addresses, and warns of what passthrough prevents.
func (b *egressBuilder) noteBreadth(d *mesh.Destination, host string) {
	o := d.Outside
	opens := fmt.Sprintf("it opens port %d of %s", d.Ports[0].Number, host)
	switch {
	case o.Kind == mesh.ByWildcard || o.Kind == mesh.BySubnet:
		b.note(opens, "the cluster's own addresses stay closed")
	case o.TakesPort:
		b.note(opens, "it also gets that port's refused connections")
	case o.Resolved():
		b.note(opens, "TCP clients can dial its resolved addresses")
	case !d.DialedByName() && o.Provider != "":
		b.note("it leads "+host+" to the client's own pod", "only a CUSTOM provider of that name uses it, and in a "+
			"cluster the entry must be in "+b.settings.config.RootNamespace)
	}
	if o.Kind == mesh.ByResolvedAddress && !o.AsDialed && !o.TakesPort {
		b.report(asWarning, "add spec.addresses to lead clients there", "without a name, the proxy connects only to the "+
			"address that a TCP client dials, and applies no endpoint or targetPort while that passes through")
	}
}

// note records a remark on the current entry, once for each cause.
func (b *egressBuilder) note(cause, effect string) {
	if !b.reported[cause] {
		b.reported[cause] = true
		b.notes = append(b.notes, findingOf(b.entry, cause, effect))
	}
}

// claim reports whether an opening is still free. If another entry has opened it, the current entry gets a warning.
func (b *egressBuilder) claim(at opening) bool {
	first := b.openedFor(at)
	if first != nil && first.Outside.By != b.entry.Name.String() {
		b.report(asWarning, "that entry applies", "ServiceEntry %s also opens port %d of %s",
			first.Outside.By, at.port, at.host)
	}
	return first == nil
}

// destination returns the destination for one port of a host, an address or a subnet, without its rules. It returns nil
// if proxies cannot recognize the host on that port.
func (b *egressBuilder) destination(x *registry.Outside, at opening, p registry.OutsidePort) *mesh.Destination {
	o := &mesh.Outside{By: b.entry.Name.String(), Cluster: at.cluster, Namespace: at.namespace}
	d := &mesh.Destination{Name: at.name(), Outside: o}
	isHost := slices.Contains(x.Hosts, at.host)
	wildcard := at.host[0] == '*'
	ip, _ := netip.ParseAddr(at.host)
	switch {
	case x.Loopback: // clients cannot dial it; it is only for a CUSTOM provider
	case isHost && !p.ByName && (wildcard || !p.Opaque):
		return nil
	case wildcard:
		o.Kind = mesh.ByWildcard
		o.Name = at.host
	case isHost:
		o.Name = at.host
		switch {
		case !p.ByName:
			o.Kind = mesh.ByResolvedAddress
		case p.Opaque:
			o.Kind = mesh.ByHostOrResolvedAddress
		default:
			o.Kind = mesh.ByHost
		}
	case !ip.IsValid():
		o.Kind = mesh.BySubnet
		o.Subnet = netip.MustParsePrefix(at.host) // from dialedIn
	case at.namespace == "":
		d.Addresses = map[string][]netip.Addr{at.cluster: {ip}}
	default:
		d.LocalAddresses = map[string][]netip.Addr{at.cluster: {ip}}
	}
	if isHost && b.settings.writtenByAdmins(b.entry) {
		o.Provider = at.host
	}
	to := at.host
	if x.ToHost && !isHost {
		to = x.Host
	}
	o.AsDialed = to == at.host && len(x.Endpoints) == 0 && p.Target == p.Number
	endpoints := collect.Map(x.Endpoints, func(e registry.OutsideEndpoint) mesh.Endpoint {
		return mesh.Endpoint{Address: e.Address, Port: cmp.Or(e.Ports[p.Name], p.Target)}
	})
	if endpoints == nil {
		endpoints = []mesh.Endpoint{{Address: to, Port: p.Target}}
	}
	d.Ports = []mesh.Port{
		{Number: p.Number, Protocol: p.Protocol, TLS: mesh.TLS{Mode: mesh.Disable}, Endpoints: distinct(endpoints)},
	}
	return d
}

// rulesFor returns the DestinationRules of a host for the clients of a scope, and records that they are used. copies is
// the number of times that they will be copied, which their limits take into account.
func (b *egressBuilder) rulesFor(host string, s scope, copies int) []mesh.Rule {
	rules, used, problems := b.ruleIndex.ForHost(host, s.namespace, copies)
	for _, o := range used {
		b.rules[o.Key] = true
	}
	b.found = append(b.found, collect.Filter(ruleFindings(problems), func(f finding) bool { return f.closed })...)
	return rules
}

// portRules returns the rules for one port. Those that start TLS get the entry's subjectAltNames and the host as SNI,
// unless they have their own. Automatic mTLS means plaintext here.
func (b *egressBuilder) portRules(rules []mesh.Rule, host string, port uint16, sans []string) (out []mesh.Rule) {
	for _, r := range rules {
		if own, ok := r.Ports[port]; ok {
			r.TLS = own
		}
		r.Ports = nil
		if r.TLS.Mode == mesh.Auto {
			r.TLS.Mode = mesh.Disable
		}
		b.startsTLS = b.startsTLS || r.TLS.Mode != mesh.Disable
		if r.TLS.Mode != mesh.Disable && len(r.TLS.SANs) == 0 {
			r.TLS.SANs = sans
			b.usesSANs = true
		}
		if r.TLS.Mode != mesh.Disable && r.TLS.SNI == "" && registry.IsEntryHost(host) {
			r.TLS.SNI = host
		}
		out = append(out, r)
	}
	return out
}

// hostWithTLS returns the first host of the current entry for which its own namespace or the root namespace requires
// TLS, or "". An address does not show which of the hosts a client means.
// The search counts towards the budget of the clients.
func (b *egressBuilder) hostWithTLS(s scope) (_ string, fits bool) {
	e := b.entry.Value.(*registry.Entry)
	if len(e.Addresses) == 0 {
		return "", true
	}
	for _, host := range e.Hosts {
		if !isOutsideHost(fullHost(host)) {
			continue
		}
		rules, used, _ := b.ruleIndex.ForHost(fullHost(host), b.entry.Namespace, 1)
		if !b.charge(s, quota.Cost{Bytes: len(host) + len(used)*len(e.Declared)}) {
			return "", false
		}
		for _, p := range e.Declared {
			if slices.ContainsFunc(rules, func(r mesh.Rule) bool { return destinationrule.RequiresTLS(r, p.Number) }) {
				return fullHost(host), true
			}
		}
	}
	return "", true
}

// scopesOf returns the clients that an entry or a rule may affect.
func (b *egressBuilder) scopesOf(o *registry.Object) []scope {
	namespaces := []string{o.Namespace}
	if o.Namespace == b.settings.config.RootNamespace {
		namespaces = []string{""}
		if o.Kind == registry.ServiceEntries && outsideOf(o) != nil && outsideOf(o).ExportTo != nil {
			namespaces = outsideOf(o).ExportTo
		}
	}
	return collect.Map(namespaces, func(namespace string) scope { return scope{b.settings.scopeOf(o.Cluster), namespace} })
}
