package publish

import (
	"encoding/json"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ownership says who manages the published fields of an object.
type ownership struct {
	ours   bool     // we have applied some field, under the current name or a former one
	other  string   // another manager of a published field; a former one only if it does not share that with us
	former []string // our former managers that still have a published field
}

// unclaimed reports whether the object has yet to be taken over from a former manager.
func (o ownership) unclaimed() bool { return slices.Contains(o.former, o.other) }

// owners returns the ownership of the fields at paths, whose parts are separated by NUL, as in "f:data\x00f:roots.pem".
// data is the object's content, by which isFormer recognizes it.
func (p *Writer) owners(all []metav1.ManagedFieldsEntry, data map[string]string, paths ...string) (o ownership) {
	for _, e := range all {
		applied := e.Operation == metav1.ManagedFieldsOperationApply
		if applied && e.Manager == p.config.Manager {
			o.ours = true
			continue
		}
		held := slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return !hasField(e, path) })
		if len(held) > 0 && applied && p.isFormer != nil && p.isFormer(e.Manager, data) {
			o.ours = true
			o.former = append(o.former, strings.Clone(e.Manager))
			held = slices.DeleteFunc(held, func(path string) bool { return manages(all, p.config.Manager, path) })
		}
		if len(held) > 0 && o.other == "" {
			o.other = strings.Clone(e.Manager)
		}
	}
	return o
}

// manages reports whether this field manager still owns a field. Anyone who changes a field takes it over.
func manages(all []metav1.ManagedFieldsEntry, manager, path string) bool {
	return slices.ContainsFunc(all, func(e metav1.ManagedFieldsEntry) bool {
		return e.Manager == manager && e.Operation == metav1.ManagedFieldsOperationApply && hasField(e, path)
	})
}

// hasField reports whether an entry of managedFields lists the field at a path.
func hasField(e metav1.ManagedFieldsEntry, path string) bool {
	var tree map[string]any
	if e.FieldsV1 == nil || json.Unmarshal(e.FieldsV1.GetRawBytes(), &tree) != nil {
		return false
	}
	for name := range strings.SplitSeq(path, "\x00") {
		tree, _ = tree[name].(map[string]any)
	}
	return tree != nil
}
