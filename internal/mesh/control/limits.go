package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/lib/lazymap"
	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/lib/quota"
	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/mesh/registry"
)

// An agent may need every destination, so each namespace has a budget of its own. There is no shared total.
const (
	// maxListeners limits a namespace's Service ports and the ports of its headless endpoints, but only for proxies
	// that get the whole mesh. There, each is a listener and a cluster.
	maxListeners = 5000
	// maxClosedListeners is a further allowance for the Services that are closed. Agents that do not know
	// Destination.Blocked close only these.
	maxClosedListeners = 1000
	// maxNamespaceBytes limits what agents derive from a namespace's endpoints, identities and rules.
	maxNamespaceBytes = 16 << 20
	// maxServiceBytes leaves room for the rules of other namespaces within maxEncodedBytes.
	maxServiceBytes = 3 << 20
	// maxEncodedBytes is what fits into one update of a Sync stream.
	maxEncodedBytes = 4<<20 - 1024
	// maxBlocked limits the blocked addresses of a Service in one cluster.
	maxBlocked = 10_000

	// Upper bounds on the JSON of a port and of an endpoint, without the names of its cluster and node.
	portBytes, endpointBytes = 64, 128
	// addressBytes bounds the JSON of an address, and claimBytes is what an agent keeps for each address and port.
	addressBytes, claimBytes = 42, 128

	serviceClosed = "connections to it are closed"
	closedForOld  = "proxies that 0.2.0 injected, and those of agents before 0.4.0, close such connections"
)

var (
	serviceTooLarge   = fmt.Sprintf("its endpoints, identities and rules exceed %d bytes", maxServiceBytes)
	namespaceTooLarge = fmt.Sprintf("the namespace's endpoints, identities and rules exceed %d bytes",
		maxNamespaceBytes)
	tooManyListeners = fmt.Sprintf("the namespace has more than %d Service ports and ports of headless endpoints",
		maxListeners)
)

// cost is what a Service takes of its namespace's budget.
type cost struct {
	listeners        int
	encoded, derived int // bytes
	// The rest is for proxies that get destinations on demand.
	ports    int
	onDemand int // like derived
	withBoth int // like encoded, together with the closed form
}

// The quotas of a namespace, for proxies that get the whole mesh and for those that get destinations on demand.
var (
	wholeMeshLimit = quota.Cost{Count: maxListeners, Bytes: maxNamespaceBytes}
	onDemandLimit  = quota.Cost{Bytes: maxNamespaceBytes}
)

func (c cost) forWholeMesh() quota.Cost { return quota.Cost{Count: c.listeners, Bytes: c.derived} }
func (c cost) forOnDemand() quota.Cost  { return quota.Cost{Bytes: c.onDemand} }

// allowance is what a Service gets.
type allowance struct {
	closed    string // the limit that it exceeds; empty if it is open
	listeners int    // if it is closed
	onDemand  bool   // it is closed only for proxies that get the whole mesh
}

// account is a Service's entry in a budget.
type account struct {
	created time.Time
	cost    cost
	tcp     bool // it declares a port as TCP
	allowance
}

// accountOf computes a Service's cost without building its destination. It returns nil if there is none.
func (c *Controller) accountOf(in *input) *account {
	if len(in.instances) == 0 {
		return nil
	}
	a := &account{created: in.instances[0].Created}
	rules := c.derived.rules.Load().Cost(in.name)
	names := lists.Sum(in.identities, func(id string) int { return len(id) + 4 })
	// a proxy has the listeners of the files and of one cluster
	shared := 0
	most := 0
	endpoints := 0
	ports := map[uint16]bool{}
	closedForm := 0
	for _, i := range in.instances {
		for _, p := range i.Ports {
			ports[p.Number] = true
			a.tcp = a.tcp || p.Protocol == mesh.TCP
		}
		closedForm += min(len(i.Ports), maxClosedListeners)*portBytes + 2*len(i.Addresses)*addressBytes
		if in.headless {
			closedForm += min(len(i.Ports)*len(i.Endpoints), maxClosedListeners)*(endpointBytes+len(i.Cluster)) +
				min(len(i.Endpoints), maxBlocked)*addressBytes
		}
		if n := len(i.Ports) * listenersPerPort(i, in.headless); i.Cluster == registry.Files {
			shared = n
		} else {
			most = max(most, n)
		}
		endpoints += len(i.Ports) * (portBytes + len(i.Endpoints)*(endpointBytes+len(c.scopeOf(i.Cluster))))
		for _, e := range i.Endpoints {
			if node := nodeOf(i, e); node != "" {
				endpoints += len(i.Ports) * (len(`,"node":""`) + len(node))
			}
		}
	}
	views := max(rules.Views, 1) // a node agent holds the resources of each
	a.cost.listeners = (shared + most) * views
	a.cost.encoded = endpoints + names + rules.Bytes
	a.cost.derived = rules.Bytes + names + endpoints*views + a.cost.listeners*(names+rules.Largest)
	a.cost.ports = len(ports) * views
	a.cost.withBoth = a.cost.encoded + closedForm
	a.cost.onDemand = rules.Bytes + names + endpoints*views + a.cost.ports*(names+rules.Largest) +
		(shared+most)*claimBytes
	return a
}

func listenersPerPort(i registry.Instance, headless bool) int {
	if headless {
		return max(len(i.Addresses), 1) + len(i.Endpoints)
	}
	return max(len(i.Addresses), 1)
}

// budget holds the accounts of one namespace.
type budget struct {
	services map[string]*account
	total    cost
	// oversized counts the Services that exceed maxServiceBytes. limited is set while any Service is closed.
	oversized int
	limited   bool
	tcp       int // Services that declare a port as TCP
}

// set replaces or, with nil, removes an account.
func (b *budget) set(name string, a *account) {
	count := func(a *account, sign int) {
		b.total.listeners += sign * a.cost.listeners
		b.total.derived += sign * a.cost.derived
		b.total.onDemand += sign * a.cost.onDemand
		if a.cost.encoded > maxServiceBytes {
			b.oversized += sign
		}
		if a.tcp {
			b.tcp += sign
		}
	}
	if before := b.services[name]; before != nil {
		count(before, -1)
		delete(b.services, name)
	}
	if a != nil {
		count(a, 1)
		b.services[name] = a
	}
}

// assign sets the allowances, oldest Service first, and returns the Services whose allowance has changed. Those that
// are closed for proxies that get the whole mesh then share what is left for the others.
//
// Unlike a quota.Ledger, it continues after a Service that does not fit. A single Service can exceed a whole quota, and
// would otherwise close all newer ones.
func (b *budget) assign() (changed []string) {
	if !b.limited && b.oversized == 0 && b.total.forWholeMesh().Within(wholeMeshLimit) {
		return nil
	}
	names := slices.SortedFunc(maps.Keys(b.services), func(x, y string) int {
		return cmp.Or(b.services[x].created.Compare(b.services[y].created), cmp.Compare(x, y))
	})
	const namespace = "" // these quotas hold no other
	wholeMesh := quota.Quota[string]{Limit: wholeMeshLimit}
	onDemand := quota.Quota[string]{Limit: onDemandLimit}
	var closed []string
	next := map[string]allowance{}
	for _, name := range names {
		var why string
		switch c := b.services[name].cost; {
		case c.encoded > maxServiceBytes:
			why = serviceTooLarge
		case wholeMesh.Take(namespace, c.forWholeMesh()):
			onDemand.Add(namespace, c.forOnDemand())
			continue
		case wholeMesh.Fits(namespace, quota.Cost{Count: c.listeners}):
			why = namespaceTooLarge
		default:
			why = tooManyListeners
		}
		next[name] = allowance{closed: why}
		closed = append(closed, name)
	}
	for _, name := range closed {
		switch c := b.services[name].cost; {
		case c.withBoth > maxServiceBytes:
			next[name] = allowance{closed: serviceTooLarge}
		case !onDemand.Take(namespace, c.forOnDemand()):
			next[name] = allowance{closed: namespaceTooLarge}
		default:
			next[name] = allowance{closed: next[name].closed, onDemand: true}
		}
	}
	slices.SortStableFunc(closed, func(x, y string) int { // so that as many as possible get all their listeners
		return b.services[x].cost.listeners - b.services[y].cost.listeners
	})
	room := maxClosedListeners
	for _, name := range closed {
		n := min(room, b.services[name].cost.listeners)
		next[name] = allowance{next[name].closed, n, next[name].onDemand}
		room -= n
	}
	for name, a := range b.services {
		if a.allowance != next[name] {
			a.allowance = next[name]
			changed = append(changed, name)
		}
	}
	b.limited = len(closed) > 0
	return changed
}

// buildClosed completes the destination of a Service that is over a limit. It must stay in the table, or connections
// to its addresses would pass through as plaintext.
func (c *Controller) buildClosed(d *mesh.Destination, in *input, a allowance) {
	var kept []registry.Instance
	for _, whole := range in.instances {
		i := whole
		service := *whole.Service
		each := max(len(whole.Addresses), 1)
		service.Ports = service.Ports[:min(len(service.Ports), a.listeners/each)]
		i.Service = &service
		i.Endpoints = nil
		if in.headless && len(service.Ports) > 0 {
			i.Endpoints = whole.Endpoints[:min(len(whole.Endpoints), a.listeners/len(service.Ports)-each)]
		}
		kept = append(kept, i)
		if len(i.Ports) < len(whole.Ports) || (in.headless && len(i.Endpoints) < len(whole.Endpoints)) {
			cluster := c.scopeOf(i.Cluster)
			d.Blocked = lazymap.With(d.Blocked, cluster, append(d.Blocked[cluster], c.ownedAddresses(in, whole)...))
		}
	}
	c.addInstances(d, in, kept)
	for i := range d.Ports {
		d.Ports[i].TLS = mesh.ClosedTLS()
	}
	f := findingOf(in.instances[0].Object, a.closed, serviceClosed)
	f.closed = true
	if a.onDemand {
		f.effect = closedForOld
		f.closed = false
		f.warning = true
	}
	in.found = append(in.found, f)
}

// closeEncoded returns the closed form of a destination that no Sync update could hold, and reports it. The limits
// above keep those of Services smaller.
func (c *Controller) closeEncoded(d *mesh.Destination, size int) *mesh.Resource {
	c.derived.unsent.Store(d.Name, fmt.Sprintf("it has %d bytes; the limit is %d", size, maxEncodedBytes))
	out := &mesh.Destination{
		Name: d.Name, Hosts: d.Hosts, Addresses: d.Addresses, Yields: d.Yields, Headless: d.Headless,
		LocalAddresses: d.LocalAddresses,
	}
	if x := d.External; x != nil {
		out.External = &mesh.External{TrustDomain: x.TrustDomain, ByAddress: x.ByAddress}
	}
	for _, p := range d.Ports[:min(len(d.Ports), maxListeners)] {
		p.TLS = mesh.ClosedTLS()
		if !d.Headless {
			p.Endpoints = nil
		}
		out.Ports = append(out.Ports, p)
	}
	return &mesh.Resource{Destination: out}
}
