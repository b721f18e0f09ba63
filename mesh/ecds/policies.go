package ecds

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/xds"
)

// Limits of the scopes that one workload's policies are compiled for.
const (
	maxPorts    = 100
	maxServices = 1000 // pairs of a port and a Service
)

// policies is one policy set of a workload, compiled on demand for each requested scope.
type policies struct {
	number    uint64               // increases with each set of the workload
	effective *policy.Effective    // nil if no policies are known
	budget    func(size int) error // see Workload.LimitCompiled; may be nil
	history   history
	arrived   time.Time

	rehearsed  sync.Once // sets rehearsals
	rehearsals []rehearsal

	mu     sync.Mutex                     // guards all below
	scopes map[scope]map[string]*resource // the compiled filters, by scope and filter name
	// kept reserves slots for the scopes in use under the previous set, so that their proxies get updates even if other
	// clients request more scopes.
	kept map[scope]bool
	size int // bytes of scopes
	// variants are the forms of the set by which open connections are reviewed.
	variants map[variant]*policy.Effective
}

// resource is the configuration of one filter.
type resource = xds.Resource

// unknown returns the deny-all filters that are served while no policies are known. New checks the error.
var unknown = sync.OnceValues(func() (map[string]*corev3.TypedExtensionConfig, error) { return envoy.Nothing().Served() })

// nothing returns the deny-all form of each policy filter, by name.
func nothing() map[string]*corev3.TypedExtensionConfig {
	all, _ := unknown()
	return all
}

// resourceOf returns the resource for a valid name. On an error it also returns a deny-all resource.
func (p *policies) resourceOf(name string) (*resource, error) {
	filter, in, _ := parse(name)
	r, err := p.get(filter, in)
	if err == nil {
		return r, nil
	}
	r, _ = deny(filter, in)
	return r, err
}

// get returns one filter of a scope.
func (p *policies) get(filter string, in scope) (*resource, error) {
	all, err := p.chain(in)
	return all[filter], err
}

// chain returns all filters of a scope.
func (p *policies) chain(in scope) (map[string]*resource, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if all := p.scopes[in]; all != nil {
		return all, nil
	}
	if err := p.checkRoom(in); err != nil {
		return nil, err
	}
	all, err := p.compile(in)
	if err != nil {
		return nil, err
	}
	p.scopes = collect.Put(p.scopes, in, all)
	delete(p.kept, in)
	for _, r := range all {
		p.size += len(r.Packed.GetValue())
	}
	if p.budget != nil {
		_ = p.budget(p.size) // an error concerns the next scope
	}
	return all, nil
}

// checkRoom returns an error if there are too many scopes like this one. mu is held.
func (p *policies) checkRoom(in scope) error {
	limit := maxPorts
	what := "ports"
	if in.service != "" {
		limit = maxServices
		what = "Service ports"
	}
	n := 0
	for _, s := range slices.AppendSeq(slices.Collect(maps.Keys(p.scopes)), maps.Keys(p.kept)) {
		if (s.service == "") == (in.service == "") {
			n++
		}
	}
	if !p.kept[in] && n >= limit {
		return fmt.Errorf("policies are already compiled for %d %s, which is the limit", limit, what)
	}
	if p.budget != nil && in != (scope{}) { // Enforce needs the empty scope, or keeps the previous set
		return p.budget(p.size)
	}
	return nil
}

// keep reserves slots for the previous set's scopes that are still requested. It is called before p is shared.
func (p *policies) keep(before *policies, asked map[scope]bool) {
	before.mu.Lock()
	defer before.mu.Unlock()
	p.kept = map[scope]bool{}
	for in := range asked {
		if (before.scopes[in] != nil || before.kept[in]) && p.scopes[in] == nil {
			p.kept[in] = true
		}
	}
}

// compile builds the resources of a scope.
func (p *policies) compile(in scope) (map[string]*resource, error) {
	filters := nothing()
	if p.effective != nil {
		c, err := envoy.Compile(p.effective, envoy.Options{
			Port: in.port, Service: in.service, PeerInRBAC: true, BehindZtunnel: in.ztunnel,
		})
		if err != nil {
			return nil, err
		}
		if filters, err = c.Served(); err != nil {
			return nil, err
		}
	}
	out := make(map[string]*resource, len(filters))
	for filter, f := range filters {
		r, err := pack(filter, in, f)
		if err != nil {
			return nil, err
		}
		out[filter] = r
	}
	return out, nil
}

// pack builds one resource. Its version is a hash of its content, so an agent restart changes nothing for proxies.
func pack(filter string, in scope, f *corev3.TypedExtensionConfig) (*resource, error) {
	name := filter + in.suffix()
	f = &corev3.TypedExtensionConfig{Name: name, TypedConfig: f.GetTypedConfig()}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(f)
	if err != nil {
		return nil, fmt.Errorf("encoding %s: %w", name, err)
	}
	sum := sha256.Sum256(data)
	packed := &anypb.Any{TypeUrl: typeURL, Value: data}
	return &resource{Name: name, Version: hex.EncodeToString(sum[:12]), Packed: packed}, nil
}

// deny returns the deny-all form of a filter.
func deny(filter string, in scope) (*resource, error) {
	return pack(filter, in, nothing()[filter])
}
