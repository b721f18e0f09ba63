// Package fields checks that every field of an upstream type has a decision, so that a new upstream release cannot
// add a restriction that is silently dropped.
//
// A path names a field by its JSON names, joined with dots: "trafficPolicy.tls.mode". Lists and maps add no segment.
package fields

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Class is the decision about a field, label or annotation.
type Class int

const (
	// Enforced has its upstream effect.
	Enforced Class = iota + 1
	// Irrelevant is accepted and has no effect, which cannot give more access or weaker transport security.
	Irrelevant
	// Unsupported restricts something upstream. An object that sets it closes its targets, or grants nothing.
	Unsupported
	// Reported restricts something upstream and has no effect here, which is a finding.
	Reported
)

// Table classifies paths. A key that ends in ".*" stands for the field and everything below it. Use that only for
// groups that cannot gain a restriction, or that are unsupported as a whole. The most specific key counts.
type Table map[string]Class

// Class returns the class of a path, or 0.
func (t Table) Class(path string) Class { return t[t.key(path)] }

func (t Table) key(path string) string {
	if t[path] != 0 {
		return path
	}
	for {
		if t[path+".*"] != 0 {
			return path + ".*"
		}
		i := strings.LastIndexByte(path, '.')
		if i < 0 {
			return ""
		}
		path = path[:i]
	}
}

// Check fails the test for each path that has no class, and for each key that matches no path.
func (t Table) Check(tb testing.TB, paths []string) {
	tb.Helper()
	for _, problem := range t.problems(paths) {
		tb.Error(problem)
	}
}

func (t Table) problems(paths []string) (all []string) {
	if len(paths) == 0 {
		return []string{"there are no upstream fields"}
	}
	unused := maps.Clone(t)
	for _, path := range paths {
		key := t.key(path)
		if key == "" {
			all = append(all, fmt.Sprintf("%s is not classified as enforced, irrelevant or unsupported", path))
		}
		delete(unused, key)
	}
	for _, key := range slices.Sorted(maps.Keys(unused)) {
		all = append(all, fmt.Sprintf("%s is classified, but upstream has no such field", key))
	}
	return all
}

// Proto returns the paths of a message's leaves: scalars, well-known types, empty messages and recursive fields.
func Proto(m protoreflect.MessageDescriptor) []string { return leaves(m, "", nil) }

func leaves(m protoreflect.MessageDescriptor, prefix string, above []protoreflect.FullName) (paths []string) {
	above = append(slices.Clip(above), m.FullName())
	for i := range m.Fields().Len() {
		field := m.Fields().Get(i)
		path := prefix + field.JSONName()
		inner := field.Message()
		if field.IsMap() {
			inner = field.MapValue().Message()
		}
		if inner == nil || inner.Fields().Len() == 0 || inner.ParentFile().Package() == "google.protobuf" ||
			slices.Contains(above, inner.FullName()) {
			paths = append(paths, path)
		} else {
			paths = append(paths, leaves(inner, path+".", above)...)
		}
	}
	return paths
}

// File returns the paths in a file, one on each line, for types that are not Go dependencies. Lines that start with #
// are comments, and should name the upstream release.
func File(tb testing.TB, name string) (paths []string) {
	tb.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		tb.Fatal(err)
	}
	for line := range strings.Lines(string(data)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			paths = append(paths, line)
		}
	}
	return paths
}
