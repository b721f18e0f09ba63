package policy

import (
	"fmt"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/policy/workloads"
)

// attached finds the policies of an Input that apply to each workload. It indexes them once. Workloads that no policy
// can tell apart form a class, and share one policy.Effective.
type attached struct {
	own       *attach.Fixed   // the input's objects
	inherited *attach.Fixed   // the objects of all clusters; nil unless the workloads inherit from them
	portNames map[string]bool // the port names that Linkerd's Servers select
	annotated map[string]bool // the namespaces whose Namespace object the server exported
	byClass   map[string]*policy.Effective
}

func newAttached(settings *meshSettings, policies *policyObjects) *attached {
	a := &attached{
		own:       attach.NewFixed(settings.Parser().Resolver(), settings.Mesh, policies.objects),
		portNames: map[string]bool{}, annotated: map[string]bool{}, byClass: map[string]*policy.Effective{},
	}
	if policies.inherited != nil {
		a.inherited = attach.NewFixed(settings.Parser().Resolver(), settings.Mesh, policies.inherited)
	}
	for _, o := range policies.objects {
		if s, ok := o.Spec.(*linkerd.Server); ok {
			a.portNames[s.PortName] = true
		}
		if o.Ref.Kind == linkerd.KindNamespace && o.Source == sourceServer {
			a.annotated[o.Ref.Name] = true
		}
	}
	return a
}

// effective returns the policies that apply to a workload. Its Set may name another workload of the same class.
func (a *attached) effective(one *workloads.Workload) (*policy.Effective, error) {
	w := one.Injected(a.portNames)
	class, shared := a.class(w)
	if e := a.byClass[class]; shared && e != nil {
		return e, nil
	}
	set := a.own.Set(w)
	if a.inherited != nil {
		set, _ = percluster.Inherit(set, a.inherited.Set(w), a.annotated[w.Namespace])
	}
	e, err := policy.NewEffective(set)
	if err != nil {
		return nil, fmt.Errorf("policies of %s: %w", one, err)
	}
	if shared {
		a.byClass[class] = e
	}
	return e, nil
}

// class returns the key of a workload's class, with regard to both the own and the inherited objects. ok is false if
// the workload cannot share its policies with others.
func (a *attached) class(w policy.Workload) (key string, ok bool) {
	key, ok = a.own.Class(w)
	if !ok || a.inherited == nil {
		return key, ok
	}
	inherited, ok := a.inherited.Class(w)
	return key + inherited, ok
}

// effectives returns the policies that apply to each workload, and the status of each object.
func (a *attached) effectives(of []*workloads.Workload) ([]*policy.Effective, []policy.Status, error) {
	all := make([]*policy.Effective, len(of))
	for i, one := range of {
		e, err := a.effective(one)
		if err != nil {
			return nil, nil, err
		}
		all[i] = e
	}
	injected := collect.Map(of, func(one *workloads.Workload) policy.Workload { return one.Injected(a.portNames) })
	return all, a.own.Statuses(injected), nil
}
