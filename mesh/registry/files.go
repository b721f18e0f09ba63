package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// ReadDocuments returns the objects of the registry's kinds in a file, and skips its other documents. namespace is the
// default namespace. An error means that the file's previous contents should stay in effect.
func (r *Registry) ReadDocuments(path, namespace string, docs []yamldoc.Document) (all []*Object, _ error) {
	for _, d := range docs {
		if d = Typed(d); d.Kind == "" {
			return nil, fmt.Errorf("%s: kind is missing", d.At(path))
		}
		kind := KindOf(r.kinds, d)
		if kind == nil {
			continue
		}
		o := DecodeDocument(Files, kind, d, namespace)
		o.Source = d.At(path)
		if o.Name.Name == "" {
			return nil, fmt.Errorf("%s: the %s has no name", o.Source, kind.Kind)
		}
		all = append(all, o)
	}
	return all, nil
}

// Typed fills in the group, kind and name of a document in Kuma's universal format, and returns others unchanged.
func Typed(d yamldoc.Document) yamldoc.Document {
	var universal struct {
		Type string `json:"type,case:ignore"`
		Name any    `json:"name"`
	}
	if d.Kind == "" && d.DecodePart(&universal) == nil && universal.Type != "" {
		d.APIVersion = "kuma.io/"
		d.Kind = universal.Type
		d.Name, _ = universal.Name.(string)
	}
	return d
}

// KindOf returns the kind that a document means, even with a typo in its case or a missing group, or nil.
func KindOf(kinds []*Kind, d yamldoc.Document) *Kind {
	return collect.Find(kinds, func(k *Kind) bool {
		return strings.EqualFold(k.Kind, d.Kind) && cmp.Or(d.Group(), k.Group) == k.Group
	})
}

// DecodeDocument decodes a document of the kind that KindOf returned for it. Unlike Decode, it makes the object invalid
// if the document misspells its kind or group, or has no name.
func DecodeDocument(cluster string, kind *Kind, d yamldoc.Document, namespace string) *Object {
	o := Decode(cluster, kind, d.JSON, namespace)
	switch {
	case kind.Kind != d.Kind || kind.Group != d.Group():
		o.invalidate(d.JSON, []policy.Problem{{Field: "kind", Message: fmt.Sprintf("%.80q of %.80q should be %s of %s",
			d.Kind, d.APIVersion, kind.Kind, strings.TrimPrefix(kind.Group+"/"+kind.Versions[0], "/"))}})
	case o.Name.Name == "" && o.Errors == nil:
		o.invalidate(d.JSON, []policy.Problem{{Field: "metadata.name", Message: "is missing"}})
	}
	return o
}

// Restorable reports whether Restore can use an object of a saved file, so that the file's reader can discard the other
// objects at once.
func (r *Registry) Restorable(s Saved) bool {
	return slices.ContainsFunc(r.Persistent(), func(kind *Kind) bool {
		return kind.Kind == s.Kind && len(Decode(s.Cluster, kind, s.Object, s.Namespace).Errors) == 0
	})
}

// ReplaceFiles sets all objects of the cluster Files. If two have the same kind and name, the first applies, and the
// result has a message about the second.
func (r *Registry) ReplaceFiles(all []*Object) (duplicates []string) {
	byKind := map[*Kind][]*Object{}
	first := map[Key]*Object{}
	for _, o := range all {
		if earlier := first[o.Key]; earlier != nil {
			duplicates = append(duplicates, fmt.Sprintf("%s: %s %s is also defined at %s, which takes precedence",
				o.Source, o.Kind.Kind, o.Name, earlier.Source))
			continue
		}
		first[o.Key] = o
		byKind[o.Kind] = append(byKind[o.Kind], o)
	}
	r.mu.Lock() // one change, so that consumers never see half of an edit
	defer r.mu.Unlock()
	for _, kind := range r.kinds {
		r.replace(Files, kind, byKind[kind])
	}
	return duplicates
}
