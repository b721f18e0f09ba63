package server

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// groupOf returns the top-level key of a path.
func groupOf(path string) string { return path[:strings.IndexAny(path+".", ".[")] }

// changedKeys returns the sorted paths, such as profile.maxTTL, at which two valid configs differ.
func changedKeys(before, after []byte) []string {
	return differences("", treeOf(before), treeOf(after))
}

// treeOf decodes a valid config into maps. profile and lifetimes are always present, so that adding one of their keys
// is reported by its full path.
func treeOf(config []byte) map[string]any {
	tree := map[string]any{"profile": map[string]any{}, "lifetimes": map[string]any{}} // groups with defaults
	document, _ := yamldoc.One(config)
	_ = json.Unmarshal(document, &tree)
	return tree
}

// changedValues returns JSON with what was added and removed at each path. No reloadable key has a secret.
func changedValues(before, after []byte, paths []string) string {
	elements := func(value any, path string) []any {
		for key := range strings.SplitSeq(path, ".") {
			group, _ := value.(map[string]any)
			value = group[key]
		}
		if list, ok := value.([]any); ok || value == nil {
			return list
		}
		return []any{value}
	}
	only := func(in, notIn []byte, path string) []any {
		others := elements(treeOf(notIn), path)
		return slices.DeleteFunc(append([]any{}, elements(treeOf(in), path)...), func(a any) bool {
			return slices.ContainsFunc(others, func(b any) bool { return reflect.DeepEqual(a, b) })
		})
	}
	changes := map[string]any{}
	for _, path := range paths {
		changes[path] = map[string]any{"added": only(after, before, path), "removed": only(before, after, path)}
	}
	data, _ := json.Marshal(changes) // it was JSON before
	return string(data)
}

// differences returns the sorted paths at which two trees differ, each with a prefix. A list is compared as a whole.
func differences(prefix string, before, after map[string]any) (paths []string) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	for _, key := range collect.Distinct(keys) {
		oldGroup, wasGroup := before[key].(map[string]any)
		newGroup, isGroup := after[key].(map[string]any)
		if wasGroup && isGroup {
			paths = append(paths, differences(prefix+key+".", oldGroup, newGroup)...)
		} else if !reflect.DeepEqual(before[key], after[key]) {
			paths = append(paths, prefix+key)
		}
	}
	return paths
}
