package workloads

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// maxNamed is how many workloads an error names.
const maxNamed = 8

// ParsePort splits NAMESPACE/NAME:PORT.
func ParsePort(s string) (name string, port uint16, err error) {
	name, digits, err := net.SplitHostPort(s)
	if err == nil {
		var n uint64
		if n, err = strconv.ParseUint(digits, 10, 16); err == nil && n > 0 && strings.Count(name, "/") == 1 {
			return name, uint16(n), nil
		}
	}
	return "", 0, fmt.Errorf(
		"%q should be NAMESPACE/NAME:PORT, such as shop/cart:8080, where PORT is the port that the workload "+
			"listens on", s)
}

// Find returns the workload for NAMESPACE/NAME. It matches by name, or else by owner, pod name, service account or app
// label, if that is unique or all matches are equivalent.
func Find(all []*Workload, name string) (*Workload, error) {
	namespace, short, ok := strings.Cut(name, "/")
	if !ok || namespace == "" || short == "" || strings.Contains(short, "/") {
		return nil, fmt.Errorf("workload %q should be NAMESPACE/NAME, such as shop/cart", name)
	}
	for _, by := range []func(*Workload) bool{
		func(w *Workload) bool { return w.Name == short },
		func(w *Workload) bool { return w.owner == short },
		func(w *Workload) bool {
			return slices.ContainsFunc(w.pods, func(p instance) bool { return p.name == short })
		},
		func(w *Workload) bool { return w.ServiceAccount == short },
		func(w *Workload) bool { return w.Labels["app"] == short },
	} {
		found := collect.Filter(all, func(w *Workload) bool { return w.Namespace == namespace && by(w) })
		switch {
		case len(found) > 0 && !slices.ContainsFunc(found, func(w *Workload) bool { return !w.same(found[0]) }):
			return found[0], nil // policies cannot distinguish it from the others
		case len(found) > 1:
			return nil, fmt.Errorf("workload %s is ambiguous: it matches %s; give a name, pod, service account or "+
				"app label that only one of them has", name, describe(found))
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("unknown workload %s: no workloads were loaded; give files with Pods, Deployments or "+
			"Workloads", name)
	}
	near := collect.Filter(all, func(w *Workload) bool { return w.Namespace == namespace })
	if near == nil {
		near = all
	}
	return nil, fmt.Errorf("unknown workload %s; known workloads are %s", name, describe(near))
}

func describe(all []*Workload) string {
	namesakes := map[string]int{} // the agents of one host all have its name
	for _, w := range all {
		namesakes[w.String()]++
	}
	var names []string
	for _, w := range all {
		s := w.String()
		if namesakes[s] > 1 {
			s += " with service account " + w.ServiceAccount
			if app := w.Labels["app"]; app != "" {
				s += " and app=" + app
			}
		}
		if w.Source != "" {
			s += " (" + w.Source + ")"
		}
		names = append(names, s)
	}
	return strings.Join(text.First(names, maxNamed), ", ")
}

// MayMatch reports whether Find would consider a pod's workload for a name, so that other pods need not be loaded.
func MayMatch(p *policy.Workload, name string) bool {
	namespace, short, _ := strings.Cut(name, "/")
	return p.Namespace == namespace &&
		(short == p.Name || short == controllerOf(p) || short == p.ServiceAccount ||
			(short != "" && short == p.Labels["app"]))
}
