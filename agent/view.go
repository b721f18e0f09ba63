package agent

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// viewsConfig has what a view contains besides the identity. All fields are optional.
type viewsConfig struct {
	naming        map[string][]trust.ID // from the agent's config
	evicted       <-chan struct{}       // closed when a pool's member is gone
	pod           *sds.Pod
	registrations *notify.Signal // a change of the pod's registrations, which views.current passes on
}

func newViews(k *IdentityManager, c viewsConfig) *views {
	v := &views{
		viewsConfig: c, manager: k, logged: map[string]string{},
		view: &sds.View{Naming: c.naming, LoadsNaming: k.config.Client.Naming != nil, Pod: c.pod},
	}
	if k.jwt != nil {
		v.view.JWTKeys = k.jwt
	}
	return v
}

// views builds the sds.View of one identity, which is all that its callers are served: the SVID, the local and
// federated roots, and secure naming. It builds a new view only when one of these inputs has changed.
type views struct {
	manager *IdentityManager
	viewsConfig

	mu      sync.Mutex // guards all below
	of      inputs     // from which view was built
	view    *sds.View
	changed chan struct{}     // closed when an input changes; nil before the first call
	logged  map[string]string // the omitted identities that warn last logged, by service
}

// inputs are the sources of a view. Each change replaces a channel, so comparing channels detects changes.
type inputs struct {
	id                      *trust.Identity
	federated               []*trust.Bundle
	synced                  bool                  // federated is from a server
	known                   map[string][]trust.ID // secure naming from a server, by service
	federatedChanged, named <-chan struct{}
}

func (i *inputs) same(o *inputs) bool {
	return i.id == o.id && i.federatedChanged == o.federatedChanged && i.named == o.named
}

// current returns the current view, and a channel that is closed when it may have changed. After an eviction, the view
// has no identity and the channel is nil.
func (v *views) current() (*sds.View, <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	select {
	case <-v.evicted:
		if v.view.Pod == nil {
			return &sds.View{}, nil
		}
		return &sds.View{Pod: &sds.Pod{Name: v.view.Pod.Name}}, nil
	default:
	}
	k := v.manager
	var in inputs
	var renewed <-chan struct{}
	in.id, renewed = k.Current() // under the lock, so that generations follow the order of identities
	// The SVID is the only input, so its own channel will do.
	if k.config.Client.Federation == nil && k.config.Client.Naming == nil && v.registrations == nil {
		return v.build(in), renewed
	}
	if k.config.Client.Federation != nil {
		in.federated, in.synced, in.federatedChanged = k.config.Client.Federation.Current()
	}
	if k.revoked() {
		in.known = v.of.known // a revoked identity learns nothing new about services
	} else if k.config.Client.Naming != nil {
		in.known, in.named = k.config.Client.Naming.Known()
	}
	// One goroutine merges the inputs' channels into v.changed. After it has closed that, the next call starts another.
	select {
	case <-v.changed:
		v.changed = nil
	default:
	}
	if v.changed == nil {
		v.changed = make(chan struct{})
		var registered <-chan struct{}
		if v.registrations != nil {
			registered = v.registrations.Next()
		}
		go func(changed chan struct{}) { // runs until the next change
			select {
			case <-k.config.stopped:
				return
			case <-v.evicted:
			case <-renewed:
			case <-in.federatedChanged:
			case <-in.named:
			case <-registered:
			}
			close(changed)
		}(v.changed)
	}
	return v.build(in), v.changed
}

// build returns the view for in, reusing the last one if nothing changed. mu is held.
func (v *views) build(in inputs) *sds.View {
	if in.same(&v.of) {
		return v.view
	}
	next := &sds.View{
		Naming: v.naming, LoadsNaming: v.view.LoadsNaming, Pod: v.view.Pod, JWTKeys: v.view.JWTKeys,
		Generation: v.view.Generation + 1, Synced: in.synced,
	}
	if len(in.known) > 0 && len(v.naming) == 0 {
		next.Naming = in.known // immutable, and shared by all pods
	} else if len(in.known) > 0 {
		next.Naming = maps.Clone(in.known)
		maps.Copy(next.Naming, v.naming)
	}
	if id := in.id; id != nil {
		next.Identities = []*trust.Identity{id}
		next.Bundles = []*trust.Bundle{id.Bundle.ForPeers()}
		if next.JWTKeys != nil {
			next.JWT = []sds.JWTSource{v.manager.jwt}
		}
		for _, b := range in.federated {
			if id.Bundle.Of(b.Domain()) == nil { // a trust domain that became local is verified by local roots only
				next.Bundles = append(next.Bundles, b)
			}
		}
	}
	v.of = in
	v.view = next
	v.warn(next)
	return next
}

// warn logs, once per change, the identities omitted from a service's validation context. mu is held.
func (v *views) warn(next *sds.View) {
	for service := range next.Naming {
		left := strings.Join(next.LeftOut(service), " ")
		if v.logged[service] == left {
			continue
		}
		v.logged[service] = left
		if left != "" {
			v.manager.logger.Warn(
				"federated identities omitted from a service's validation context: their trust domain is unknown, or "+
					"the service also has local identities, whose roots must not validate federated ones",
				"service", service, "left_out", left)
		}
	}
	maps.DeleteFunc(v.logged, func(service, left string) bool { return left == "" || next.Naming[service] == nil })
}

// services forwards service subscriptions to the server, except for services defined in the config.
type services struct {
	table  *client.NamingTable
	config map[string][]trust.ID
}

// Subscribe implements sds.Services.
func (s services) Subscribe(service string) error {
	if _, own := s.config[service]; own {
		return nil
	}
	return s.table.Subscribe(service)
}

// Unsubscribe implements sds.Services.
func (s services) Unsubscribe(service string) {
	if _, own := s.config[service]; !own {
		s.table.Unsubscribe(service)
	}
}

// Limits of the names reported to a server.
const (
	maxNames     = 20
	maxNameBytes = 300
)

// namesOf returns the trust domains whose roots were requested but are unknown, and the requested names in trust
// domains that the CA has left or is migrating between. The agent sees no handshakes, so requested names are its only
// sign of which trust domains are in use.
func namesOf(streams []sds.StreamStatus, own *trust.Bundle) (unknown, former []string) {
	if own == nil {
		return nil, nil
	}
	migrating := slices.ContainsFunc(own.MigrationBundles(), func(b *trust.Bundle) bool { return len(b.Roots()) > 0 })
	// rank orders the names in this CA's trust domains: former domains first, and during a migration then the current
	// domain and the other one. Names of rank -1 are not reported.
	rank := func(d trust.Domain) int {
		switch b := own.Of(d); {
		case len(b.Roots()) == 0:
			return 0
		case !migrating:
			return -1
		case d == own.Domain():
			return 1
		}
		return 2
	}
	ranked := map[string]int{}
	for _, st := range streams {
		for _, r := range st.Resources {
			rest, is := strings.CutPrefix(r.Name, "spiffe://")
			host, _, isID := strings.Cut(rest, "/")
			d, err := trust.ParseDomain(host)
			switch {
			case !is || err != nil: // the name has no trust domain
			case own.Of(d) == nil: // a federated or unknown trust domain
				if r.Unknown && !isID {
					unknown = append(unknown, host)
				}
			case rank(d) >= 0:
				ranked[text.Clip(r.Name, maxNameBytes)] = rank(d)
			}
		}
	}
	slices.Sort(unknown)
	unknown = slices.Compact(unknown)
	former = slices.SortedFunc(maps.Keys(ranked), func(a, b string) int {
		if ranked[a] != ranked[b] {
			return ranked[a] - ranked[b]
		}
		return strings.Compare(a, b)
	})
	return unknown[:min(len(unknown), maxNames)], former[:min(len(former), maxNames)]
}
