package control

import (
	"bytes"
	"encoding/json"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// maxSharedPods bounds the distinct values of pods that a table remembers for sharing.
const maxSharedPods = 30_000

// table holds the published resources. It keeps only the JSON that agents get, which is a third of their size.
type table struct {
	encoded notify.Table[[]byte]
	pods    map[string][]byte // interns the JSON of pods; owned by publish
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
func (c *Controller) apply(next map[string]*mesh.Resource) error {
	var removed []string
	put := map[string][]byte{}
	for key, r := range next {
		c.derived.unsent.Delete(key)
		current, published := c.table.encoded.Get(key)
		if r == nil {
			if published {
				removed = append(removed, key)
			}
			continue
		}
		data, err := json.Marshal(r)
		if r.Pod != nil {
			data = c.table.sharedPod(data)
		} else if len(data) > maxEncodedBytes {
			data, err = json.Marshal(c.closeEncoded(r.Destination, len(data)))
		}
		if err != nil {
			return err
		}
		if !bytes.Equal(data, current) {
			put[key] = data
		}
	}
	c.table.encoded.Apply(put, removed)
	return nil
}
