package workloads

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// maxNamed is how many workloads an error names.
const maxNamed = 8

// HasPort reports whether NAMESPACE/NAME[:PORT] is meant to have a port. The colon in the name of a machine's workload,
// such as shop/machine:vm1, starts none.
func HasPort(s string) bool {
	_, _, err := ParsePort(s)
	return err == nil || strings.Contains(strings.Replace(s, "/machine:", "/", 1), ":")
}

// ParsePort splits NAMESPACE/NAME:PORT. The name may have a colon.
func ParsePort(s string) (name string, port uint16, err error) {
	name, digits, _ := strings.CutLast(s, ":")
	if n, err := strconv.ParseUint(digits, 10, 16); err == nil && n > 0 && strings.Count(name, "/") == 1 {
		return name, uint16(n), nil
	}
	return "", 0, fmt.Errorf(
		"%q should be NAMESPACE/NAME:PORT, such as shop/cart:8080, where PORT is the port that the workload "+
			"listens on", s)
}

// Index finds workloads by name. It is not safe for concurrent use.
type Index struct {
	all         []*Workload
	byName      map[indexKey][]*Workload
	byNamespace map[string][]*Workload
	described   map[string]string // caches the list in an error, by namespace; "" is for all workloads
}

type indexKey struct {
	by              nameKind
	namespace, name string
}

// nameKind is one of the names that a workload goes by.
type nameKind int

// In order of precedence.
const (
	byName nameKind = iota
	byOwner
	byPod
	byAccount
	byApp
	byController // not indexed
	nameKinds
)

// NewIndex indexes the workloads.
func NewIndex(all []*Workload) *Index {
	x := &Index{
		all: all, byName: map[indexKey][]*Workload{}, byNamespace: map[string][]*Workload{},
		described: map[string]string{},
	}
	for _, w := range all {
		x.byNamespace[w.Namespace] = append(x.byNamespace[w.Namespace], w)
		x.add(w, byName, w.Name)
		x.add(w, byOwner, w.owner)
		for _, pod := range w.pods {
			x.add(w, byPod, pod.name)
		}
		x.add(w, byAccount, w.ServiceAccount)
		x.add(w, byApp, w.Labels["app"])
	}
	return x
}

// add indexes a workload under a name, once, and ignores an empty name.
func (x *Index) add(w *Workload, by nameKind, name string) {
	key := indexKey{by, w.Namespace, name}
	if list := x.byName[key]; name != "" && (len(list) == 0 || list[len(list)-1] != w) {
		x.byName[key] = append(list, w)
	}
}

// Find returns the workload for NAMESPACE/NAME. It matches by name, or else by owner, pod name, service account or app
// label, or last as the controller of a pod with that name. The match must be unique, or all matches equivalent.
func (x *Index) Find(name string) (*Workload, error) {
	namespace, short, ok := strings.Cut(name, "/")
	if !ok || namespace == "" || short == "" || strings.Contains(short, "/") {
		return nil, fmt.Errorf("workload %q should be NAMESPACE/NAME, such as shop/cart", name)
	}
	for by := range nameKinds {
		found := x.byName[indexKey{by, namespace, short}]
		if by == byController {
			found = x.controllersOf(namespace, short)
		}
		switch {
		case len(found) > 0 && !slices.ContainsFunc(found, func(w *Workload) bool { return !w.same(found[0]) }):
			return found[0], nil // policies cannot distinguish it from the others
		case len(found) > 1:
			return nil, fmt.Errorf("workload %s is ambiguous: it matches %s; give a name, pod, service account or "+
				"app label that only one of them has", name, describe(found))
		}
	}
	if len(x.all) == 0 {
		return nil, fmt.Errorf("unknown workload %s: no workloads were loaded; give files with Pods, Deployments or "+
			"Workloads", name)
	}
	near := x.byNamespace[namespace]
	if near == nil {
		namespace = ""
		near = x.all
	}
	if x.described[namespace] == "" {
		x.described[namespace] = describe(near)
	}
	return nil, fmt.Errorf("unknown workload %s; known workloads are %s", name, x.described[namespace])
}

// describe lists the first few workloads for an error, with enough detail to tell equal names apart.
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
