package isolation

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// tenants sort before and after the victims, because names break ties.
var tenants = []string{"a-tenant", "z-tenant"}

// largest is roughly the maximum object size that an API server stores.
const largest = 900_000

// tenant writes random objects into the tenants' namespaces.
type tenant struct {
	*cluster
	*rand.Rand
	in        []string // the namespaces that it writes to
	words     object
	templates []object
	pods      int
	written   map[kind]int // that the API server has stored
}

func newTenant(c *cluster, seed uint64) *tenant {
	all := load("tenant.yaml")
	return &tenant{
		cluster: c, Rand: rand.New(rand.NewPCG(seed, 0)), words: all[0], templates: all[1:], written: map[kind]int{},
		in: tenants,
	}
}

func TestEveryKindHasATemplate(t *testing.T) {
	templates := load("tenant.yaml")[1:]
	for _, k := range kinds() {
		if !k.clusterScoped && !slices.ContainsFunc(templates, k.has) {
			t.Errorf("testdata/tenant.yaml has no %s of %s", k.kind, k.apiVersion())
		}
	}
}

func pick[T any](r *tenant, all []T) T { return all[r.IntN(len(all))] }

// fill returns a copy of a template with its choices made.
func (r *tenant) fill(v any) any {
	switch v := v.(type) {
	case string:
		if word, ok := strings.CutPrefix(v, "$"); ok {
			return r.fill(pick(r, r.words[word].([]any)))
		}
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = r.fill(v[i])
		}
		return out
	case object:
		out := object{}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if name, optional := strings.CutSuffix(key, "_"); !optional || r.IntN(2) == 0 {
				out[name] = r.fill(v[key])
			}
		}
		return out
	}
	return v
}

func (r *tenant) object(template object, namespace, name string) object {
	o := r.fill(template).(object)
	metadata := r.fill(object{"labels_": "$labels", "annotations_": "$annotations"}).(object)
	if own, ok := o["metadata"].(object); ok {
		maps.Copy(metadata, own)
	}
	o["metadata"] = metadata
	metadata["namespace"] = namespace
	metadata["name"] = name
	if o["kind"] == "Pod" {
		r.pods++
		address := fmt.Sprintf("10.2.%d.%d", r.pods/250, r.pods%250+1)
		r.check(unstructured.SetNestedField(o, address, "metadata", "annotations", "test/ip"))
	}
	return o
}

// place is a value within an object.
type place struct {
	value any
	set   func(any)
}

func places(v any) (all []place) {
	switch v := v.(type) {
	case []any:
		for i := range v {
			all = append(append(all, place{v[i], func(x any) { v[i] = x }}), places(v[i])...)
		}
	case object:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			all = append(append(all, place{v[key], func(x any) { v[key] = x }}), places(v[key])...)
		}
	}
	return all
}

// damage makes a custom object invalid or misleading.
func (r *tenant) damage(o object) {
	switch r.IntN(3) {
	case 0: // decoders that ignore case take these for the real fields
		key := pick(r, []string{"Metadata", "METADATA", "metadatA", "metadaTa", "Kind", "ApiVersion", "Spec", "ſpec", "Status"})
		o[key] = r.fill(pick(r, []any{"x", 1.0, []any{}, object{"name": "$name", "namespace": "$namespace"}}))
	case 1:
		pick(r, places(object{"spec": o["spec"]})[1:]).set(pick(r, []any{
			nil, true, -1.0, 1e30, "", "\x00\n\"", strings.Repeat("x", 300), []any{nil}, object{"unknown": "field"},
		}))
	case 2:
		o["spec"] = pick(r, []any{nil, "text", []any{}, object{}})
	}
}

// inflate repeats a list of an object, or pads another value, to about what an API server allows.
func (r *tenant) inflate(o object) {
	at := pick(r, places(o["spec"]))
	if list, ok := at.value.([]any); ok && len(list) > 0 {
		at.set(slices.Repeat(list, largest/(2*len(fmt.Sprint(list))+8)))
	} else {
		at.set(fmt.Sprint(at.value) + strings.Repeat("x", largest))
	}
}

// write creates objects with different names. The API server may refuse some.
func (r *tenant) write(all []object) {
	var g errgroup.Group
	g.SetLimit(4)
	stored := make([]bool, len(all))
	for i, o := range all {
		g.Go(func() error {
			err := r.replace(kindOf(o), text(o, "metadata", "namespace"), text(o, "metadata", "name"), o)
			if stored[i] = err == nil; apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) {
				return nil
			}
			return err
		})
	}
	r.check(g.Wait())
	for i, o := range all {
		if stored[i] {
			r.written[kindOf(o)]++
		}
	}
}

// scatter writes a few objects from each template. They replace earlier ones, and a quarter are damaged.
func (r *tenant) scatter() {
	for _, template := range r.templates {
		var all []object
		names := r.words["name"].([]any)
		for _, i := range r.Perm(len(names))[:3] {
			o := r.object(template, pick(r, r.in), names[i].(string))
			if kindOf(o).custom() && r.IntN(4) == 0 {
				r.damage(o)
			}
			all = append(all, o)
		}
		r.write(all)
	}
	// Some clusters let tenants label their namespaces.
	r.check(r.patch(r.t.Context(), "/api/v1/namespaces/"+pick(r, r.in),
		object{"metadata": r.fill(object{"labels": "$labels", "annotations": "$annotations"})}))
}

// flood writes n objects from a template into one namespace.
func (r *tenant) flood(template object, n int, large bool) {
	var all []object
	namespace := pick(r, r.in)
	for i := range n {
		o := r.object(template, namespace, fmt.Sprintf("flood-%t-%d", large, i))
		if large {
			r.inflate(o)
		}
		all = append(all, o)
	}
	r.write(all)
}
