package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// update holds the resources that one pass has derived, by key. A nil resource is removed.
type update map[string]*mesh.Resource

// maxSharedPods bounds the distinct values of pods that a table remembers for sharing.
const maxSharedPods = 30_000

// table holds the published resources. It keeps only the JSON that agents get, which is a third of their size.
type table struct {
	encoded notify.Table[[]byte]
	pods    map[string][]byte // interns the JSON of pods; owned by apply
	unsent  sync.Map          // a message by the name of each destination that closeEncoded replaced
}

// Has reports whether a resource is published.
func (t *table) Has(key string) bool {
	_, ok := t.encoded.Get(key)
	return ok
}

// Get decodes a published resource.
func (t *table) Get(key string) (r *mesh.Resource, ok bool) {
	data, ok := t.encoded.Get(key)
	if !ok || json.Unmarshal(data, &r) != nil {
		return nil, false
	}
	return r, true
}

// mayDeclareTCP reports whether a published resource may have a port that is declared as TCP. It searches the JSON
// instead of decoding it, so it can wrongly return true.
func (t *table) mayDeclareTCP(key string) bool {
	data, _ := t.encoded.Get(key)
	return bytes.Contains(data, []byte(`"`+mesh.TCP+`"`))
}

// eachDestination visits the published destinations, and reports whether anything has been published.
func (t *table) eachDestination(visit func(*mesh.Destination)) (known bool) {
	all, _ := t.encoded.SinceWhere(0, func(key string) bool {
		_, pod := mesh.ParsePodKey(key)
		return !pod
	})
	for _, data := range all.Put {
		var r mesh.Resource
		if json.Unmarshal(data, &r) == nil && r.Destination != nil {
			visit(r.Destination)
		}
	}
	return all.Version != 0
}

// sharedPod returns an earlier copy of the same JSON if there is one, so that the pods of a workload share its memory.
func (t *table) sharedPod(data []byte) []byte {
	if same, ok := t.pods[string(data)]; ok {
		return same
	}
	if t.pods == nil || len(t.pods) >= maxSharedPods {
		t.pods = map[string][]byte{}
	}
	t.pods[string(data)] = data
	return data
}

// apply publishes the resources that differ from the current ones. A nil resource is removed.
func (t *table) apply(next update) error {
	var removed []string
	put := map[string][]byte{}
	for key, r := range next {
		t.unsent.Delete(key)
		current, published := t.encoded.Get(key)
		if r == nil {
			if published {
				removed = append(removed, key)
			}
			continue
		}
		data, err := json.Marshal(r)
		if r.Pod != nil {
			data = t.sharedPod(data)
		} else if len(data) > maxEncodedBytes {
			data, err = json.Marshal(t.closeEncoded(r.Destination, len(data)))
		}
		if err != nil {
			return err
		}
		if !bytes.Equal(data, current) {
			put[key] = data
		}
	}
	t.encoded.Apply(put, removed)
	return nil
}

// closeEncoded returns the closed form of a destination that no Sync update could hold, and reports it. The limits
// of budgets keep those of Services smaller.
func (t *table) closeEncoded(d *mesh.Destination, size int) *mesh.Resource {
	t.unsent.Store(d.Name, fmt.Sprintf("it has %d bytes; the limit is %d", size, maxEncodedBytes))
	out := &mesh.Destination{
		Name: d.Name, Hosts: d.Hosts, Addresses: d.Addresses, Yields: d.Yields, Headless: d.Headless,
		LocalAddresses: d.LocalAddresses,
	}
	if x := d.External; x != nil {
		out.External = &mesh.External{TrustDomain: x.TrustDomain, ByAddress: x.ByAddress}
	}
	for _, p := range d.Ports[:min(len(d.Ports), maxClosedPorts)] {
		p.TLS = mesh.ClosedTLS()
		if !d.Headless {
			p.Endpoints = nil
		}
		out.Ports = append(out.Ports, p)
	}
	return &mesh.Resource{Destination: out}
}

// published reports whether the first pass has completed. Every pass publishes the settings.
func (t *table) published() bool { return t.Has(mesh.SettingsKey) }
