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
)

// skippedEntry is a WorkloadEntry that did not become a workload.
type skippedEntry struct {
	name string // NAMESPACE/NAME
	why  string
}

// addEntry adds a workload if a document is a valid WorkloadEntry with a service account, and reports whether it did.
func (w *World) addEntry(d yamldoc.Document, source, namespace string) bool {
	if registry.KindOf([]*registry.Kind{registry.WorkloadEntries}, d) == nil {
		return false
	}
	o := registry.DecodeDocument(registry.Files, registry.WorkloadEntries, d, namespace)
	e, ok := o.Value.(*registry.Entry)
	if !ok || e.Unreadable || len(o.Errors) > 0 {
		problems := collect.Map(slices.Concat(o.Errors, o.Warnings), policy.Problem.String)
		why := w.skipEntry(o, source, "is invalid: "+strings.Join(problems, "; "))
		if !w.registry.wanted { // check reports each problem itself
			w.Notes = append(w.Notes, why)
		}
		return false
	}
	if e.Workload.Account == "" {
		w.skipEntry(o, source, "has no spec.serviceAccount")
		return false
	}
	w.Workloads = append(w.Workloads, workloads.OfPod(policy.Workload{
		Namespace: o.Namespace, Name: o.Name.Name, ServiceAccount: e.Workload.Account, Labels: e.Labels,
	}, source))
	return true
}

// skipEntry records why a WorkloadEntry did not become a workload, and returns that message.
func (w *World) skipEntry(o *registry.Object, source, problem string) string {
	name := o.Namespace + "/" + o.Name.Name
	why := fmt.Sprintf("%s: WorkloadEntry %s is skipped, because it %s", source, name, problem)
	w.skippedEntries = append(w.skippedEntries, skippedEntry{name, why})
	return why
}

// missingWorkload adds the likely cause to an error about a workload that was not found: the skipped WorkloadEntry of
// that name, or else the first one.
func (w *World) missingWorkload(name string, err error) error {
	if err == nil || len(w.skippedEntries) == 0 {
		return err
	}
	if i := slices.IndexFunc(w.skippedEntries, func(e skippedEntry) bool { return e.name == name }); i >= 0 {
		return errors.New(w.skippedEntries[i].why)
	}
	return fmt.Errorf("%w (%s)", err, w.skippedEntries[0].why)
}
