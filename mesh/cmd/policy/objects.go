package policy

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
)

// policyObjects holds the policies that a command has read.
type policyObjects struct {
	objects []policy.Object
	// inherited are the objects of all of a server's clusters. It is nil unless the workloads inherit from them.
	inherited []policy.Object
	first     map[policy.Ref]string // where each object was first defined
	volatile  []string              // labels that Kubernetes sets on pods, and that policies mention
}

// add adds an object. A duplicate is an error, because an API server holds only one.
func (set *policyObjects) add(o policy.Object) {
	if before, twice := set.first[o.Ref]; twice && o.Ref.Name != "" {
		same := func(first policy.Object) bool { return first.Ref == o.Ref && reflect.DeepEqual(first.Spec, o.Spec) }
		if o.Ref.Kind == "Namespace" && o.Errors == nil && slices.ContainsFunc(set.objects, same) {
			return // manifests often repeat their Namespace
		}
		o.Errors = append(o.Errors, policy.Problem{Field: "metadata.name", Message: fmt.Sprintf(
			"duplicate %s, first defined at %s", o.Ref, before)})
		o.Authorization = nil
		o.Peer = nil
		o.Request = nil
	} else {
		set.first = collect.Put(set.first, o.Ref, o.Source)
	}
	set.objects = append(set.objects, o)
}

// addExisting adds an object from a cluster or server, unless a file overrides it.
func (set *policyObjects) addExisting(p parse.Parser, data []byte, source string, said *remarks) {
	o := p.ParseJSON(data, source)
	switch first, has := set.first[o.Ref]; {
	case has && first == source:
		said.notes = append(said.notes, fmt.Sprintf("%s is in several sources of %s; the first is used", o.Ref, source))
	case has:
		said.notes = append(said.notes, fmt.Sprintf("%s from %s overrides the one from %s", o.Ref, first, source))
	default:
		set.mentions(data)
		set.add(o)
	}
}

// inheritFrom takes the objects of all of the server's clusters, from which one cluster's workloads inherit
// restrictions. The objects that were read so far come first, and override them.
func (set *policyObjects) inheritFrom(p parse.Parser, exported [][]byte) {
	if len(exported) == 0 {
		return
	}
	set.inherited = slices.Clone(set.objects)
	for _, data := range exported {
		set.mentions(data)
		set.inherited = append(set.inherited, p.ParseJSON(data, sourceServer))
	}
}

// mentions records the volatile labels that a policy mentions. Kubernetes sets those on pods, so they may differ
// between the pods of one workload.
func (set *policyObjects) mentions(object []byte) {
	set.volatile = collect.AppendNew(set.volatile, workloads.VolatileIn(object)...)
}
