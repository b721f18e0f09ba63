package linkerd

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// API groups.
const (
	Group        = "policy.linkerd.io"
	GatewayGroup = "gateway.networking.k8s.io"
)

// Kinds of objects.
const (
	KindServer              = "Server"
	KindAuthorization       = "AuthorizationPolicy"
	KindMeshTLS             = "MeshTLSAuthentication"
	KindNetwork             = "NetworkAuthentication"
	KindServerAuthorization = "ServerAuthorization"
	KindHTTPRoute           = "HTTPRoute"
	KindGRPCRoute           = "GRPCRoute"
)

// Kinds are the kinds that this package reads.
var Kinds = []policy.APIKind{
	{Group: Group, Kind: KindServer, Resource: "servers",
		Versions: []string{"v1beta3", "v1beta2", "v1beta1", "v1alpha1"}},
	{Group: Group, Kind: KindAuthorization, Resource: "authorizationpolicies", Versions: []string{"v1alpha1"}},
	{Group: Group, Kind: KindMeshTLS, Resource: "meshtlsauthentications", Versions: []string{"v1alpha1"}},
	{Group: Group, Kind: KindNetwork, Resource: "networkauthentications", Versions: []string{"v1alpha1"}},
	{Group: Group, Kind: KindServerAuthorization, Resource: "serverauthorizations",
		Versions: []string{"v1beta1", "v1alpha1"}},
	{Group: Group, Kind: KindHTTPRoute, Resource: "httproutes",
		Versions: []string{"v1beta3", "v1beta2", "v1beta1", "v1alpha1"}},
	{Group: GatewayGroup, Kind: KindHTTPRoute, Resource: "httproutes",
		Versions: []string{"v1", "v1beta1", "v1alpha2"}},
	{Group: GatewayGroup, Kind: KindGRPCRoute, Resource: "grpcroutes", Versions: []string{"v1", "v1alpha2"}},
}

// otherKinds are Linkerd's kinds that do not authorize inbound traffic.
var otherKinds = []string{"HTTPLocalRateLimitPolicy", "EgressNetwork"}

// Limits on one object.
const (
	maxObject   = 3 << 20 / 2 // bytes of JSON; an API server accepts no more
	maxProblems = 100
)

// Claims reports whether this package should parse a document, because it is meant as an inbound policy object, even
// with a typo in its group or kind. A route is one only if it names a Server as a parent, and a Namespace only if its
// annotations set defaults.
func Claims(d yamldoc.Document) bool {
	group := strings.ToLower(d.Group())
	switch {
	case isNamespace(d):
		_, defaults := readNamespace(d.JSON)
		return len(defaults) > 0
	case strings.EqualFold(d.Kind, KindHTTPRoute), strings.EqualFold(d.Kind, KindGRPCRoute):
		return hasServerParent(d.JSON)
	case group == Group:
		return !slices.Contains(otherKinds, d.Kind)
	case d.Kind == KindServer, d.Kind == KindAuthorization:
		return strings.Contains(strings.ToLower(d.APIVersion), "linkerd")
	}
	return d.Kind == KindMeshTLS || d.Kind == KindNetwork || d.Kind == KindServerAuthorization
}

// envelope is what all kinds have in common.
type envelope struct {
	APIVersion string         `json:"apiVersion"`
	Kind       string         `json:"kind"`
	Metadata   metadata       `json:"metadata"`
	Spec       jsontext.Value `json:"spec"`
	Status     jsontext.Value `json:"status"`
}

// metadata lists every field of Kubernetes' object metadata, because unknown fields are errors. The raw ones are not
// read.
type metadata struct {
	Name        string            `json:"name"`
	Namespace   string            `json:"namespace"`
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
	Created     string            `json:"creationTimestamp"`
	Resource    string            `json:"resourceVersion"`
	UID         string            `json:"uid"`

	Generation      jsontext.Value `json:"generation"`
	GenerateName    jsontext.Value `json:"generateName"`
	ManagedFields   jsontext.Value `json:"managedFields"`
	OwnerReferences jsontext.Value `json:"ownerReferences"`
	Finalizers      jsontext.Value `json:"finalizers"`
	Deletion        jsontext.Value `json:"deletionTimestamp"`
	DeletionGrace   jsontext.Value `json:"deletionGracePeriodSeconds"`
	SelfLink        jsontext.Value `json:"selfLink"`
}

// parser reads one object. It continues after an error, to report them all and to learn what the object targets.
type parser struct {
	settings Settings
	envelope
	created time.Time
	out     policy.Object
}

// Parse parses an object that Claims accepts. namespace is the default namespace. The result always has a Spec, and its
// errors are in Errors.
func (s Settings) Parse(data []byte, source, namespace string) policy.Object {
	p := &parser{settings: s, out: policy.Object{Source: source, Spec: unknownKind{}}}
	if name, defaults := readNamespace(data); defaults != nil {
		p.namespaceDefaults(name, defaults)
		return p.out
	}
	p.decode("", data, &p.envelope)
	if len(data) > maxObject {
		p.fail("", "the object has %d bytes; at most %d are allowed", len(data), maxObject)
		p.Spec = onlyParents(p.Spec)
	}
	p.head(namespace)
	switch p.out.Ref.Kind {
	case KindServer:
		p.out.Spec = p.server()
	case KindHTTPRoute, KindGRPCRoute:
		p.out.Spec = p.route()
	case KindAuthorization:
		p.out.Spec = p.authorization()
		p.out.NoFallback = true
	case KindMeshTLS:
		p.out.Spec = p.meshTLS()
		p.out.NoFallback = true
	case KindNetwork:
		p.out.Spec = p.networkAuthentication()
		p.out.NoFallback = true
	case KindServerAuthorization:
		p.out.Spec = p.serverAuthorization()
		p.out.NoFallback = true
	}
	return p.out
}

// unknownKind is the Spec of an object whose kind is invalid.
type unknownKind struct{}

func (p *parser) fail(field, format string, args ...any) {
	if len(p.out.Errors) < maxProblems {
		p.out.Errors = append(p.out.Errors, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

func (p *parser) warn(field, format string, args ...any) {
	if len(p.out.Warnings) < maxProblems {
		p.out.Warnings = append(p.out.Warnings, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

// decode reads the value at a field strictly. After an error it reads as much as it can, and returns false.
func (p *parser) decode(field string, data []byte, into any) bool {
	if len(data) == 0 || string(data) == "null" {
		p.fail(field, "is missing")
		return false
	}
	err := json.Unmarshal(data, into, json.RejectUnknownMembers(true))
	if err == nil {
		return true
	}
	message := yamldoc.DecodingError(err).Error()
	inner := ""
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		inner = yamldoc.FieldPath(e.JSONPointer)
		message = strings.TrimPrefix(message, inner+" ")
		message = strings.Replace(message, fmt.Sprintf("unknown field %q", inner), "is an unknown field", 1)
	}
	p.fail(clip(strings.Trim(field+"."+inner, ".")), "%s", message)
	_ = jsonv1.Unmarshal(data, into) // unlike v2, it continues after an error
	return false
}

// head validates the type and the metadata, and sets the reference. An object with a mistyped kind or group still gets
// the reference that it most likely means, so that an invalid Server closes its port.
func (p *parser) head(namespace string) {
	group, version, _ := strings.Cut(p.APIVersion, "/")
	ref := policy.Ref{Group: Group, Kind: p.Kind, Namespace: namespace, Name: p.Metadata.Name}
	var meant *policy.APIKind
	var names []string
	for i, k := range Kinds {
		if strings.EqualFold(k.Kind, p.Kind) && (meant == nil || k.Group == group) {
			meant = &Kinds[i]
		}
		if k.Group == Group {
			names = append(names, k.Kind)
		}
	}
	switch {
	case meant == nil:
		p.fail("kind", "%s", notOneOf(p.Kind, names))
	case meant.Kind != p.Kind:
		p.fail("kind", "is %q; did you mean %s?", clip(p.Kind), meant.Kind)
	case meant.Group != group || !slices.Contains(meant.Versions, version):
		p.fail("apiVersion", "is %q; it should be %s/%s", clip(p.APIVersion), meant.Group, meant.Versions[0])
	}
	if meant != nil {
		ref.Group = meant.Group
		ref.Kind = meant.Kind
	}
	p.name("metadata.name", ref.Name)
	if ns := p.Metadata.Namespace; ns != "" {
		ref.Namespace = ns
		p.namespace("metadata.namespace", ns)
	}
	if p.Metadata.Created != "" {
		var err error
		p.created, err = time.Parse(time.RFC3339, p.Metadata.Created)
		if err != nil {
			p.fail("metadata.creationTimestamp", "invalid time %q; it should be like 2026-01-31T12:00:00Z",
				clip(p.Metadata.Created))
		}
	}
	p.out.Ref = ref
	p.out.Resource = p.Metadata.Resource
	p.out.Target.Namespace = ref.Namespace
}

// name reports an error unless name is a valid name of an object.
func (p *parser) name(field, name string) {
	if name == "" {
		p.fail(field, "is missing")
	} else if len(validation.IsDNS1123Subdomain(name)) > 0 {
		p.fail(field, "invalid name %q; it should have at most 253 lower-case letters, digits, - and .", clip(name))
	}
}

// namespace reports an error unless name is a valid name of a namespace.
func (p *parser) namespace(field, name string) {
	if len(validation.IsDNS1123Label(name)) > 0 {
		p.fail(field, "invalid namespace %q; it should have at most 63 lower-case letters, digits and -", clip(name))
	}
}

// broken describes the object's first error, or is empty if it is valid.
func (p *parser) broken() string {
	if len(p.out.Errors) == 0 {
		return ""
	}
	return fmt.Sprintf("%s is invalid: %s", p.out.Ref, p.out.Errors[0])
}

// reference is a reference to another object, as written.
type reference struct {
	Group     string `json:"group"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// Kubernetes' own kinds that can be referred to.
var (
	kindNamespace      = policy.Ref{Kind: KindNamespace}
	kindServiceAccount = policy.Ref{Kind: "ServiceAccount"}
	kindReplicaSet     = policy.Ref{Group: "apps", Kind: "ReplicaSet"}

	// extendedKinds are the targets that select pods. A pod names its Job but not its CronJob.
	extendedKinds = []policy.Ref{
		kindServiceAccount, {Group: "apps", Kind: "Deployment"}, {Group: "apps", Kind: "StatefulSet"},
		{Group: "apps", Kind: "DaemonSet"}, kindReplicaSet, {Group: "batch", Kind: "Job"},
	}
)

// kind returns a reference that has only a kind of Linkerd's group, to compare with the result of kindOf.
func kind(name string) policy.Ref { return policy.Ref{Group: Group, Kind: name} }

// kindOf returns a reference without its namespace and name.
func kindOf(r policy.Ref) policy.Ref { return policy.Ref{Group: r.Group, Kind: r.Kind} }

// resolve returns the reference in canonical form, or false if it is not of one of the kinds. As in Linkerd, group and
// kind ignore case.
func (p *parser) resolve(field string, r reference, kinds ...policy.Ref) (policy.Ref, bool) {
	group := strings.ToLower(r.Group)
	if group == "core" {
		group = ""
	}
	var groups []string
	for _, k := range kinds {
		if !strings.EqualFold(k.Kind, r.Kind) {
			continue
		}
		if k.Group != group {
			groups = append(groups, fmt.Sprintf("%q", k.Group))
			continue
		}
		p.name(field+".name", r.Name)
		k.Name = r.Name
		k.Namespace = p.out.Ref.Namespace
		if r.Namespace != "" {
			k.Namespace = r.Namespace
			p.namespace(field+".namespace", r.Namespace)
		}
		return k, true
	}
	if len(groups) > 0 {
		p.fail(field+".group", "is %q; for kind %s it should be %s", clip(r.Group), r.Kind,
			strings.Join(groups, " or "))
	} else {
		p.fail(field+".kind", "%s", notOneOf(r.Kind, collect.Map(kinds, policy.Ref.GroupKind)))
	}
	return policy.Ref{}, false
}

func index(field string, i int) string { return fmt.Sprintf("%s[%d]", field, i) }
