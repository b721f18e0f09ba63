package rbac

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/xds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

const maxPorts = 100 // limit of ports that one workload's policies are compiled for

// policies is one policy set of a workload, compiled on demand for each requested port.
type policies struct {
	number    uint64
	effective *policy.Effective // nil if no policies are known

	mu    sync.Mutex // guards all below
	ports map[uint16]map[string]*resource
	// kept reserves slots for the ports in use under the previous set, so that their proxies get updates even if other
	// clients request more ports.
	kept map[uint16]bool
}

// resource is the configuration of one filter.
type resource = xds.Resource

// unknown returns the deny-all filters that are served while no policies are known. New checks the error.
var unknown = sync.OnceValues(func() (map[string]*corev3.TypedExtensionConfig, error) { return envoy.Nothing().ECDS() })

func nothing() map[string]*corev3.TypedExtensionConfig {
	all, _ := unknown()
	return all
}

// parse splits a resource name into a filter and a port. Port 0 means the listener's port.
func parse(name string) (filter string, port uint16, ok bool) {
	filter, text, has := strings.Cut(name, "@")
	if has {
		n, err := strconv.ParseUint(text, 10, 16)
		if err != nil || n == 0 || strconv.FormatUint(n, 10) != text {
			return "", 0, false
		}
		port = uint16(n)
	}
	_, ok = nothing()[filter]
	return filter, port, ok
}

// resourceOf returns the resource for a valid name. On an error it also returns a deny-all resource.
func (p *policies) resourceOf(name string) (*resource, error) {
	filter, port, _ := parse(name)
	r, err := p.get(filter, port)
	if err == nil {
		return r, nil
	}
	r, _ = deny(filter, port)
	return r, err
}

// get returns one filter of a port.
func (p *policies) get(filter string, port uint16) (*resource, error) {
	all, err := p.chain(port)
	return all[filter], err
}

// chain returns all filters of a port.
func (p *policies) chain(port uint16) (map[string]*resource, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.ports[port]
	if all == nil {
		if !p.kept[port] && len(p.ports)+len(p.kept) >= maxPorts {
			return nil, fmt.Errorf("policies are already compiled for %d ports, which is the limit", maxPorts)
		}
		var err error
		if all, err = p.compile(port); err != nil {
			return nil, err
		}
		if p.ports == nil {
			p.ports = map[uint16]map[string]*resource{}
		}
		p.ports[port] = all
		delete(p.kept, port)
	}
	return all, nil
}

// keep reserves slots for the previous set's ports that are still requested. It is called before p is shared.
func (p *policies) keep(before *policies, asked map[uint16]bool) {
	before.mu.Lock()
	defer before.mu.Unlock()
	p.kept = map[uint16]bool{}
	for port := range asked {
		if (before.ports[port] != nil || before.kept[port]) && p.ports[port] == nil {
			p.kept[port] = true
		}
	}
}

// compile builds the resources of a port.
func (p *policies) compile(port uint16) (map[string]*resource, error) {
	filters := nothing()
	if p.effective != nil {
		c, err := envoy.Compile(p.effective, envoy.Options{Port: port, PeerInRBAC: true})
		if err != nil {
			return nil, err
		}
		if filters, err = c.ECDS(); err != nil {
			return nil, err
		}
	}
	out := make(map[string]*resource, len(filters))
	for filter, f := range filters {
		r, err := pack(filter, port, f)
		if err != nil {
			return nil, err
		}
		out[filter] = r
	}
	return out, nil
}

// pack builds one resource. Its version is a hash of its content, so an agent restart changes nothing for proxies.
func pack(filter string, port uint16, f *corev3.TypedExtensionConfig) (*resource, error) {
	name := filter
	if port != 0 {
		name += "@" + strconv.Itoa(int(port))
	}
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
func deny(filter string, port uint16) (*resource, error) {
	return pack(filter, port, nothing()[filter])
}
