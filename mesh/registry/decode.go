package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/namingwatch"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/policy"
)

const (
	// maxMetadata bounds the labels and mesh annotations of a cluster's object, as metadataSize counts them.
	maxMetadata = podwatch.MaxMetadata
	// maxClosedMetadata bounds the labels, and separately the annotations, that are kept of an object that is too large
	// or over its quota.
	maxClosedMetadata = 1 << 10
	// maxProblems and maxProblemText bound what is kept of an object's errors, and of its warnings.
	maxProblems    = 20
	maxProblemText = 512
)

// Decode parses an object. namespace is the default namespace. A document in Kuma's universal format, with its name at
// the top, gets its mesh as namespace.
func Decode(cluster string, kind *Kind, data []byte, namespace string) *Object {
	if !slices.Contains(builtIn, kind) {
		data = knownFields(kind, data, cluster != Files)
	}
	var head struct {
		Metadata struct {
			Name, Namespace, UID string
			Labels, Annotations  map[string]string
			CreationTimestamp    time.Time
		}
		Name, Mesh string
	}
	err := json.Unmarshal(data, &head)
	m := &head.Metadata
	o := &Object{
		Key: Key{cluster, kind, Name{cmp.Or(m.Namespace, namespace), m.Name}}, UID: m.UID, Created: m.CreationTimestamp,
		Labels: m.Labels, Annotations: podwatch.MeshEntries(m.Annotations),
	}
	if m.Name == "" {
		o.Name = Name{cmp.Or(head.Mesh, "default"), head.Name}
	} else if kind.ClusterScoped {
		o.Namespace = ""
	}
	if err == nil && kind.Parse != nil {
		err = kube.Survive(func() { o.Value, o.Errors = kind.Parse(o, data) })
	}
	if err != nil {
		o.Errors = Problems(err)
	}
	if kind.Persist || kind.Close != nil {
		o.data = data
	}
	if as, ok := namingKinds[kind]; ok && len(o.Errors) == 0 {
		panicked := kube.Survive(func() { o.named, err = namingwatch.Decode(as, data, o.Namespace) })
		if err = cmp.Or(panicked, err); err != nil {
			o.Errors = Problems(err)
		}
	}
	return o.finish(data)
}

// finish applies the limits to a parsed object, and measures it.
func (o *Object) finish(data []byte) *Object {
	o.Warnings = bounded(o.Warnings)
	// Dropping only some labels could take a pod out of a policy's selector, so the object is refused as a whole.
	if size := o.metadataSize(); size > maxMetadata && o.Cluster != Files && !o.Kind.ClusterScoped {
		o = o.shrunk(data, tooMuchMetadata(size))
	} else if len(o.Errors) > 0 {
		o.invalidate(data, o.Errors)
	}
	o.size = o.measure(data)
	o.compactNaming()
	return o
}

func tooMuchMetadata(size int) policy.Problem {
	return policy.Problem{Field: "metadata", Message: fmt.Sprintf(
		"its labels and mesh annotations take %d KiB; the limit is %d KiB", size>>10, maxMetadata>>10)}
}

// topFields are the top-level fields that custom kinds have.
var topFields = []string{"apiVersion", "kind", "metadata", "mesh", "spec", "status"}

// knownFields returns the JSON of a custom kind's object without the top-level fields that could mislead a parser.
// Parsers ignore case, and a CRD may keep a stray "Metadata" or "Spec" beside the real field. In a file, such a
// spelling is accepted if the exact one is absent.
//
// An object from a cluster also loses the values that nothing reads, because they would count against its quota. The
// names of unknown fields stay, because such a field may be a restriction with the wrong indentation.
func knownFields(kind *Kind, data []byte, fromCluster bool) []byte {
	var fields map[string]json.RawMessage
	if json.Unmarshal(data, &fields) != nil || fields["metadata"] == nil {
		return data // an error for the caller to report, or Kuma's universal format
	}
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
		i := slices.IndexFunc(topFields, func(known string) bool { return strings.EqualFold(known, name) })
		if i < 0 && fromCluster {
			fields[name] = json.RawMessage("null")
		}
		misspelled := i >= 0 && name != topFields[i]
		return misspelled && (fromCluster || fields[topFields[i]] != nil)
	})
	if fromCluster {
		fields["metadata"] = knownMetadata(fields["metadata"])
		if kind.Group != "kuma.io" {
			delete(fields, "mesh")
		}
		if kind.Persist { // these kinds are configuration, and any controller may write their status
			delete(fields, "status")
		}
	}
	out, _ := json.Marshal(fields) // every part was decoded from JSON
	return out
}

// knownMetadata returns metadata without managedFields, kubectl's copy of the object, and the like.
func knownMetadata(data json.RawMessage) json.RawMessage {
	var m struct {
		Name        string            `json:"name,omitempty"`
		Namespace   string            `json:"namespace,omitempty"`
		UID         string            `json:"uid,omitempty"`
		Created     json.RawMessage   `json:"creationTimestamp,omitempty"`
		Labels      map[string]string `json:"labels,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	}
	if json.Unmarshal(data, &m) != nil {
		return data
	}
	m.Annotations = podwatch.MeshEntries(m.Annotations)
	out, _ := json.Marshal(m)
	return out
}

// invalidate records an object's errors, and replaces its Value with the result of Kind.Close, or with nil if the kind
// has no Close.
func (o *Object) invalidate(data []byte, errors []policy.Problem) {
	o.Errors = bounded(errors)
	o.Value = nil
	o.data = nil
	o.named = nil
	if o.Kind.Close != nil {
		o.Value = o.Kind.Close(o, data)
	}
	o.Closed = o.Value != nil
}

// bounded returns a copy of the first problems, shortened.
func bounded(all []policy.Problem) (kept []policy.Problem) {
	clip := func(s string) string { return strings.Clone(text.Shorten(s, maxProblemText)) }
	for _, p := range all[:min(len(all), maxProblems)] {
		kept = append(kept, policy.Problem{Field: clip(p.Field), Message: clip(p.Message)})
	}
	if len(all) > maxProblems {
		kept = append(kept, policy.Problem{Message: fmt.Sprintf("and %d more", len(all)-maxProblems)})
	}
	return kept
}

// Problems converts an error of encoding/json, keeping the field.
func Problems(err error) []policy.Problem {
	if e, ok := err.(*json.UnmarshalTypeError); ok {
		return []policy.Problem{{Field: e.Field, Message: fmt.Sprintf("invalid value: %.80s", e.Value)}}
	}
	return []policy.Problem{{Message: fmt.Sprintf("%.300s", err)}}
}
