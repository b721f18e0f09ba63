package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
)

// An agent may need every destination, so each namespace has a budget of its own. There is no shared total. A Service
// that does not fit is closed: it stays in the table, and proxies refuse connections to it. A claim is a pair of an
// address and a port that a destination has.
const (
	// maxClosedClaims is how many addresses and ports a namespace's closed Services keep. Destination.Blocked closes the
	// rest, but only at the addresses that the namespace owns.
	maxClosedClaims = 1000
	// maxClosedPorts limits the ports of a destination that closeEncoded replaces.
	maxClosedPorts = 5000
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
	// claimBytes is what an agent keeps for each address and port.
	claimBytes = 128

	serviceClosed = "connections to it are closed"
)

var (
	serviceTooLarge   = fmt.Sprintf("its endpoints, identities and rules exceed %d bytes", maxServiceBytes)
	namespaceTooLarge = fmt.Sprintf("the namespace's endpoints, identities and rules exceed %d bytes",
		maxNamespaceBytes)
)

// cost is what a Service takes of its namespace's budget.
type cost struct {
	claims  int // pairs of an address and a port that clients dial
	ports   int // Envoy clusters that a node agent builds for it
	encoded int // bytes of its JSON
	derived int // bytes that agents derive from it
}

// allowance is what a Service gets.
type allowance struct {
	closed string // the limit that it exceeds; empty if it is open
	claims int    // how many claims it keeps if it is closed
}

// account is a Service's entry in a budget.
type account struct {
	created time.Time
	cost    cost
	tcp     bool // it declares a port as TCP
	allowance
}

// accountOf computes a Service's cost without building its destination. It returns nil if there is none.
func accountOf(in *serviceInput, s *Settings, index *destinationrule.Index) *account {
	if len(in.instances) == 0 {
		return nil
	}
	a := &account{created: in.instances[0].Created}
	rules := index.Cost(in.name)
	identityBytes := collect.Sum(in.identities, func(id string) int { return len(id) + 4 })
	// A proxy has the addresses of the files and of one cluster, so only the largest cluster counts.
	fileClaims := 0
	clusterClaims := 0
	endpoints := 0
	ports := map[uint16]bool{}
	for _, i := range in.instances {
		for _, p := range i.Ports {
			ports[p.Number] = true
			a.tcp = a.tcp || p.Protocol == mesh.TCP
		}
		if n := len(i.Ports) * claimsPerPort(i, in.headless); i.Cluster == registry.Files {
			fileClaims = n
		} else {
			clusterClaims = max(clusterClaims, n)
		}
		endpoints += len(i.Ports) * (portBytes + len(i.Endpoints)*(endpointBytes+len(s.scopeOf(i.Cluster))))
		for _, e := range i.Endpoints {
			if node := nodeOf(i, e); node != "" {
				endpoints += len(i.Ports) * (len(`,"node":""`) + len(node))
			}
		}
	}
	variants := max(rules.Variants, 1) // a node agent holds the resources of each
	a.cost.claims = fileClaims + clusterClaims
	a.cost.ports = len(ports) * variants
	a.cost.encoded = endpoints + identityBytes + rules.Bytes
	// An agent holds the JSON, the endpoints once for each variant, and the identities and TLS settings once for each
	// Envoy cluster.
	a.cost.derived = rules.Bytes + identityBytes + endpoints*variants + a.cost.ports*(identityBytes+rules.Largest) +
		a.cost.claims*claimBytes
	return a
}

// claimsPerPort returns the number of addresses at which clients dial each port of an instance. It is at least 1.
func claimsPerPort(i registry.Instance, headless bool) int {
	if headless {
		return max(len(i.Addresses), 1) + len(i.Endpoints)
	}
	return max(len(i.Addresses), 1)
}

// budget holds the accounts of one namespace.
type budget struct {
	services map[string]*account
	derived  int // the sum of cost.derived
	// oversized counts the Services that exceed maxServiceBytes. limited is set while any Service is closed.
	oversized int
	limited   bool
	tcp       int // Services that declare a port as TCP
}

// set replaces or, with nil, removes an account.
func (b *budget) set(name string, a *account) {
	count := func(a *account, sign int) {
		b.derived += sign * a.cost.derived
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

// assign sets the allowances, oldest Service first, and returns the Services whose allowance has changed.
//
// Unlike a quota.Ledger, it continues after a Service that does not fit. A single Service can exceed a whole quota, and
// would otherwise close all newer ones.
func (b *budget) assign() (changed []string) {
	if !b.limited && b.oversized == 0 && b.derived <= maxNamespaceBytes {
		return nil
	}
	names := slices.SortedFunc(maps.Keys(b.services), func(x, y string) int {
		return cmp.Or(b.services[x].created.Compare(b.services[y].created), cmp.Compare(x, y))
	})
	var closed []string
	next := map[string]allowance{}
	free := maxNamespaceBytes
	for _, name := range names {
		switch c := b.services[name].cost; {
		case c.encoded > maxServiceBytes:
			next[name] = allowance{closed: serviceTooLarge}
		case c.derived > free:
			next[name] = allowance{closed: namespaceTooLarge}
		default:
			free -= c.derived
			continue
		}
		closed = append(closed, name)
	}
	slices.SortStableFunc(closed, func(x, y string) int { // so that as many as possible keep all their claims
		return b.services[x].cost.claims - b.services[y].cost.claims
	})
	room := maxClosedClaims
	for _, name := range closed {
		n := min(room, b.services[name].cost.claims)
		next[name] = allowance{next[name].closed, n}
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

// budgetUsage is the usage of each namespace, for readers outside the passes.
type budgetUsage struct {
	namespace, largestService quota.Quota[string]
}

// measure updates the usage after the given Services have changed.
func (u *budgetUsage) measure(all map[string]*budget, changed map[string][]registry.Name) {
	for namespace := range changed {
		total := 0
		largest := 0
		if b := all[namespace]; b != nil {
			total = b.derived
			for _, a := range b.services {
				largest = max(largest, a.cost.encoded)
			}
		}
		u.namespace.Set(namespace, quota.Cost{Bytes: total})
		u.largestService.Set(namespace, quota.Cost{Bytes: largest})
	}
}

func (u *budgetUsage) declare(reg prometheus.Registerer) {
	limits.DeclareCapacity(reg, "mesh_namespace_bytes",
		func() (int64, int64) { return int64(u.namespace.Fullest().Bytes), maxNamespaceBytes })
	limits.DeclareCapacity(reg, "mesh_service_bytes",
		func() (int64, int64) { return int64(u.largestService.Fullest().Bytes), maxServiceBytes })
}
