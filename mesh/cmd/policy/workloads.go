package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// workloadSet holds the workloads that a command has read.
type workloadSet struct {
	all      []*workloads.Workload
	services workloads.Services // they supply the workloads' port protocols and waypoints

	unresolved     []*workloads.Workload // all as it was read, before resolve
	indexed        *workloads.Index      // cached by index
	skippedEntries []skippedEntry
}

// resolve merges the pods of each workload into one entry, unless they differ in one of the volatile labels, and
// applies the Services to the result. It may be called again with more labels.
func (set *workloadSet) resolve(volatile []string) (notes []string) {
	if set.unresolved == nil {
		set.unresolved = set.all
	}
	set.all = workloads.Distinguish(set.unresolved, volatile)
	set.indexed = nil
	return set.services.Apply(set.all)
}

// hasLabel reports whether some workload has a value for a label.
func (set *workloadSet) hasLabel(key string) bool {
	return slices.ContainsFunc(set.all, func(one *workloads.Workload) bool { return one.Labels[key] != "" })
}

// index finds the workloads by name.
func (set *workloadSet) index() *workloads.Index {
	if set.indexed == nil {
		set.indexed = workloads.NewIndex(set.all)
	}
	return set.indexed
}

// peers returns the identities of the workloads.
func (set *workloadSet) peers(own trust.Domain) []trust.ID {
	var out []trust.ID
	seen := map[trust.ID]bool{}
	for _, one := range set.all {
		if one.ServiceAccount == "" {
			continue
		}
		if id, err := trust.WorkloadID(own, one.Namespace, one.ServiceAccount); err == nil && !seen[id] {
			seen[id] = true
			out = append(out, id)
		}
	}
	return out
}

// skippedEntry is a WorkloadEntry that did not become a workload.
type skippedEntry struct {
	name string // NAMESPACE/NAME
	why  string
}

// addEntry adds a workload if a document is a valid WorkloadEntry with a service account, and reports whether it did.
func (set *workloadSet) addEntry(d yamldoc.Document, source, namespace string, said *remarks) bool {
	if registry.KindOf([]*registry.Kind{registry.WorkloadEntries}, d) == nil {
		return false
	}
	o := registry.DecodeDocument(registry.Files, registry.WorkloadEntries, d, namespace)
	e, ok := o.Value.(*registry.Entry)
	if !ok || e.Unreadable || len(o.Errors) > 0 {
		problems := collect.Map(slices.Concat(o.Errors, o.Warnings), policy.Problem.String)
		why := set.skipEntry(o, source, "is invalid: "+strings.Join(problems, "; "))
		if !said.checking { // check reports each problem itself
			said.notes = append(said.notes, why)
		}
		return false
	}
	if e.Workload.Account == "" {
		set.skipEntry(o, source, "has no spec.serviceAccount")
		return false
	}
	set.all = append(set.all, workloads.OfPod(policy.Workload{
		Namespace: o.Namespace, Name: o.Name.Name, ServiceAccount: e.Workload.Account, Labels: e.Labels,
	}, source))
	return true
}

// skipEntry records why a WorkloadEntry did not become a workload, and returns that message.
func (set *workloadSet) skipEntry(o *registry.Object, source, problem string) string {
	name := o.Namespace + "/" + o.Name.Name
	why := fmt.Sprintf("%s: WorkloadEntry %s is skipped, because it %s", source, name, problem)
	set.skippedEntries = append(set.skippedEntries, skippedEntry{name, why})
	return why
}

// explainMissing adds the likely cause to an error about a workload that was not found: the skipped WorkloadEntry of
// that name, or else the first one.
func (set *workloadSet) explainMissing(name string, err error) error {
	if err == nil || len(set.skippedEntries) == 0 {
		return err
	}
	if i := slices.IndexFunc(set.skippedEntries, func(e skippedEntry) bool { return e.name == name }); i >= 0 {
		return errors.New(set.skippedEntries[i].why)
	}
	return fmt.Errorf("%w (%s)", err, set.skippedEntries[0].why)
}
