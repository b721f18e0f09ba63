package istio

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// Group is the API group of the policies.
const Group = "security.istio.io"

// Kinds of policies.
const (
	KindAuthorization = "AuthorizationPolicy"
	KindPeer          = "PeerAuthentication"
	KindRequest       = "RequestAuthentication"
)

// Bounds of what is read.
const (
	// MaxObject limits one object, in bytes of JSON. An API server accepts no larger ones.
	MaxObject = 3 << 20 / 2
	maxText   = 8 << 10
	maxList   = 4096 // entries of a list that Istio does not limit
)

// DefaultRootNamespace is Istio's.
const DefaultRootNamespace = "istio-system"

// Options configures parsing. The zero value is usable.
type Options struct {
	// DefaultNamespace is that of objects that name none. Default "default".
	DefaultNamespace string
	// RootNamespace holds the objects that apply to all namespaces; their Target has no namespace. Default
	// istio-system.
	RootNamespace string
}

func (o Options) withDefaults() Options {
	o.DefaultNamespace = cmp.Or(o.DefaultNamespace, "default")
	o.RootNamespace = cmp.Or(o.RootNamespace, DefaultRootNamespace)
	return o
}

// ParseYAML parses the policies in a multi-document file, including those in lists. Each object's errors are in its
// Errors, and others lists the skipped objects that are not policies. An error means that the file could not be split
// into documents; a caller that read it before should keep that content.
func (o Options) ParseYAML(data []byte, source string) (objects []policy.Object, others []string, err error) {
	o = o.withDefaults()
	docs, err := yamldoc.Read(data)
	if err != nil {
		return nil, nil, fmt.Errorf("reading %s: %w", source, err)
	}
	first := map[policy.Ref]string{}
	for _, d := range docs {
		at := d.At(source)
		if d.Kind != "" && !Known(d) {
			others = append(others, fmt.Sprintf("%s: %s %s is not a policy; skipped", at, d.Kind, d.Name))
			continue
		}
		object := o.ParseJSON(d.JSON, at)
		if before, twice := first[object.Ref]; twice && object.Ref.Name != "" {
			object.Errors = append(object.Errors, policy.Problem{Field: "metadata.name", Message: fmt.Sprintf(
				"duplicate %s, first defined at %s", object.Ref, before)})
			object.Authorization = nil
			object.Peer = nil
			object.Request = nil
		} else {
			first[object.Ref] = at
		}
		objects = append(objects, object)
	}
	return objects, others, nil
}

// Known reports whether a document is meant as an Istio policy. Either its group or its kind is enough, so that a typo
// in the other is an error rather than a silently skipped DENY.
func Known(d yamldoc.Document) bool { return d.Group() == Group || isKind(d.Kind) }

func isKind(kind string) bool {
	return kind == KindAuthorization || kind == KindPeer || kind == KindRequest
}

// ParseJSON parses one object from an API server or a file. Its errors are in its Errors.
func (o Options) ParseJSON(data []byte, source string) policy.Object {
	o = o.withDefaults()
	// Until the head is read, the object may mean any workload or gateway of its namespace.
	out := policy.Object{Source: source, Target: policy.Target{Labels: map[string]string{}, Refs: unknownRefs}}
	r := &reader{}
	if len(data) > MaxObject {
		r.fail("", "it has %d bytes; at most %d are allowed", len(data), MaxObject)
	} else {
		o.read(r, r.tree(data), &out)
	}
	out.Errors = r.errors
	out.Warnings = r.warnings
	if len(out.Errors) > 0 {
		out.Authorization = nil
		out.Peer = nil
		out.Request = nil
	}
	return out
}

// head is what the three kinds have in common.
type head struct {
	ref         policy.Ref
	created     time.Time
	annotations map[string]string
	root        bool // the object is in the root namespace
}

// read parses an object's head, and then its spec according to its kind.
func (o Options) read(r *reader, n node, out *policy.Object) {
	if n.fields == nil {
		return
	}
	n.known("apiVersion", "kind", "metadata", "spec", "status")
	h := o.head(n, out)
	spec, _ := n.object("spec")
	out.Advisory, _ = strconv.ParseBool(h.annotations[dryRunAnnotation]) // an invalid value counts as false
	switch h.ref.Kind {
	case KindAuthorization:
		out.Authorization = authorization(spec, h)
		out.Target = out.Authorization.Target
		out.Advisory = out.Advisory || out.Authorization.Action == policy.Audit
	case KindPeer:
		out.Peer = peer(spec, h)
		out.Target = out.Peer.Target
	case KindRequest:
		out.Request = request(spec, h)
		out.Target = out.Request.Target
	}
}

// head validates an object's type and metadata. It sets out.Ref, and a target that covers the object's whole namespace,
// or the whole mesh for the root namespace.
func (o Options) head(n node, out *policy.Object) head {
	version, _ := n.text("apiVersion")
	kind, _ := n.text("kind")
	switch group, v, _ := strings.Cut(version, "/"); {
	case group != Group || (v != "v1" && v != "v1beta1"):
		n.r.fail("apiVersion", "is %q; it should be %s/v1, or %s/v1beta1", clip(version), Group, Group)
	case !isKind(kind):
		n.r.fail("kind", "is %q; it should be %s, %s or %s", clip(kind), KindAuthorization, KindPeer, KindRequest)
	}
	h := head{ref: policy.Ref{Kind: kind, Namespace: o.DefaultNamespace}}
	meta, ok := n.object("metadata")
	if !ok && !n.has("metadata") {
		n.r.fail("metadata", "is missing; it should have a name")
	}
	if ok {
		o.metadata(meta, &h, out)
	}
	h.root = h.ref.Namespace == o.RootNamespace
	out.Ref = h.ref
	out.Target = policy.Target{Namespace: h.ref.Namespace}
	if h.root {
		out.Target.Namespace = ""
	}
	return h
}

var (
	// subdomain and label match a DNS subdomain (a.b-c) and a DNS label (b-c), as Kubernetes defines them.
	subdomain = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
	label     = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?$`)
)

func (o Options) metadata(n node, h *head, out *policy.Object) {
	maps.DeleteFunc(n.fields, func(_ string, v any) bool { return v == nil }) // tools write "creationTimestamp: null"
	n.known("name", "namespace", "labels", "annotations", "creationTimestamp", "resourceVersion", "uid", "generation",
		"generateName", "managedFields", "ownerReferences", "finalizers", "deletionTimestamp",
		"deletionGracePeriodSeconds", "selfLink")
	name, _ := n.text("name")
	h.ref.Name = name
	if name == "" {
		n.r.fail("metadata.name", "is missing")
	} else if len(name) > 253 || !subdomain.MatchString(name) {
		n.r.fail("metadata.name", "invalid name %q; it should have at most 253 lower-case letters, digits, - and .",
			clip(name))
	}
	if ns, _ := n.text("namespace"); ns != "" {
		h.ref.Namespace = ns
		if len(ns) > 63 || !label.MatchString(ns) {
			n.r.fail("metadata.namespace",
				"invalid namespace %q; it should have at most 63 lower-case letters, digits and -", clip(ns))
		}
	}
	if s, ok := n.text("creationTimestamp"); ok {
		t, err := time.Parse(time.RFC3339, s)
		if err != nil {
			n.r.fail("metadata.creationTimestamp", "invalid time %q; it should be like 2026-01-31T12:00:00Z", clip(s))
		}
		h.created = t
	}
	out.Resource, _ = n.text("resourceVersion")
	n.labels("labels")
	h.annotations = n.labels("annotations")
}

const dryRunAnnotation = "istio.io/dry-run"

// noDryRun rejects the dry-run annotation on the kinds and actions where Istio does, rather than enforcing what was
// meant as a trial.
func (h head) noDryRun(r *reader, what string) {
	if _, ok := h.annotations[dryRunAnnotation]; ok {
		r.fail(fmt.Sprintf("metadata.annotations[%s]", dryRunAnnotation),
			"is not supported with %s; it should be on an %s with action ALLOW or DENY", what, KindAuthorization)
	}
}
