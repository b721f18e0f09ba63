package kuma

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
)

const (
	// maxNamespaceBytes bounds what one namespace's Services, or its pods, add to the compiled form of one source.
	// Every agent gets that form, so no tenant may choose its size.
	maxNamespaceBytes = 4 << 10
	// maxSelectorLabels is the most labels of a Service's selector that are worth measuring.
	maxSelectorLabels = 256
)

// selection collects selectors that come from tenants' objects. A namespace that exceeds maxNamespaceBytes is selected
// as a whole for a Deny, and not at all for an allow.
type selection struct {
	denies bool

	all      []mesh.Selector
	seen     map[string]bool     // the selectors in all, as text
	used     quota.Quota[string] // the bytes of each namespace
	exceeded map[string]bool
}

func newSelection(denies bool) *selection {
	return &selection{
		denies: denies, seen: map[string]bool{}, exceeded: map[string]bool{},
		used: quota.Quota[string]{Limit: quota.Cost{Bytes: maxNamespaceBytes}},
	}
}

// add adds a selector, unless it is known or its namespace has exceeded the limit.
func (s *selection) add(one mesh.Selector) {
	if s.exceeded[one.Namespace] {
		return
	}
	key := fmt.Sprintf("%q", one)
	if s.seen[key] {
		return
	}
	if !s.used.Add(one.Namespace, quota.Cost{Bytes: len(key)}) {
		s.exceed(one.Namespace)
		return
	}
	s.seen[key] = true
	s.all = append(s.all, one)
}

func (s *selection) exceed(namespace string) { s.exceeded[namespace] = true }

// selected returns the selectors of a selection, and records the namespaces that exceeded it.
func (m *Mesh) selected(s *selection) []mesh.Selector {
	all := slices.DeleteFunc(s.all, func(one mesh.Selector) bool { return s.exceeded[one.Namespace] })
	for _, namespace := range slices.Sorted(maps.Keys(s.exceeded)) {
		m.exceeded[namespace] = true
		if s.denies {
			all = append(all, mesh.Selector{Namespace: namespace})
		}
	}
	return all
}
