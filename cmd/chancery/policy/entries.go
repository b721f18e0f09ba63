package policy

import (
	"github.com/chancery-project/chancery/internal/mesh/registry"
	"github.com/chancery-project/chancery/internal/yamldoc"
	model "github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// addEntry adds the workload of a document, and reports whether that is a readable WorkloadEntry with an identity.
func (w *World) addEntry(d yamldoc.Document, source, namespace string) bool {
	if registry.KindOf([]*registry.Kind{registry.WorkloadEntries}, d) == nil {
		return false
	}
	o := registry.DecodeDocument(registry.Files, registry.WorkloadEntries, d, namespace)
	e, ok := o.Value.(*registry.Entry)
	if !ok || e.Unreadable || e.Workload.Account == "" {
		return false
	}
	w.Workloads = append(w.Workloads, workloads.OfPod(model.Workload{
		Namespace: o.Namespace, Name: o.Name.Name, ServiceAccount: e.Workload.Account, Labels: e.Labels,
	}, source))
	return true
}
