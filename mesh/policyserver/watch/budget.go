package watch

import (
	"cmp"
	"encoding/json"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
)

// maxListedBytes bounds the memory that one namespace's objects take in the lists that are being read, summed over all
// kinds. It is above the server's quota, so it affects only namespaces that exceed that quota anyway.
const maxListedBytes = 40 << 20

// budget counts the bytes of the lists that are being read.
type budget struct {
	mu    sync.Mutex
	lists map[*feed]*quota.Quota[string] // the bytes of each feed's current list, by namespace
}

// begin starts counting a feed's list. It returns the function to call for each listed object, which discards the spec
// of an object that does not fit its namespace's budget. The root namespace has no budget.
func (b *budget) begin(f *feed) func(runtime.Object) runtime.Object {
	own := &quota.Quota[string]{Limit: quota.Cost{Bytes: maxListedBytes}}
	root := cmp.Or(f.r.config.Options.RootNamespace, "istio-system")
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lists = collect.Put(b.lists, f, own)
	return func(x runtime.Object) runtime.Object {
		o, ok := x.(*object)
		if !ok || o.Namespace == root {
			return x
		}
		cost := quota.Cost{Bytes: o.size()}
		b.mu.Lock()
		defer b.mu.Unlock()
		all := cost
		for _, list := range b.lists {
			all = all.Plus(list.Used(o.Namespace))
		}
		if all.Within(own.Limit) {
			own.Add(o.Namespace, cost)
		} else {
			o.discardSpec()
			o.unread = true
		}
		return o
	}
}

// discardSpec frees an object's contents, and leaves a spec that every parser finds invalid. The object then fails
// closed, like any invalid policy whose target is unknown.
func (o *object) discardSpec() {
	o.spec = json.RawMessage(`""`)
	o.Labels = nil
	o.Annotations = nil
	o.Status = status{}
}

// end stops counting a feed's list, which is complete or abandoned.
func (b *budget) end(f *feed) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.lists, f)
}

// size returns the bytes that discardSpec would free.
func (o *object) size() int {
	size := len(o.spec)
	for _, entries := range []map[string]string{o.Labels, o.Annotations} {
		for key, value := range entries {
			size += len(key) + len(value)
		}
	}
	for _, list := range [][]json.RawMessage{o.Status.Conditions, o.Status.Messages, o.Status.Parents} {
		for _, raw := range list {
			size += len(raw)
		}
	}
	return size
}
