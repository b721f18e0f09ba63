// Package parse parses policy objects of every supported API group. The commands, the server's sources and the
// admission webhook all use it, so they accept the same objects.
package parse

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// Parser holds the settings that parsing depends on. The zero value has the defaults.
type Parser struct {
	// DefaultNamespace is that of objects that name none. Default "default".
	DefaultNamespace string
	// RootNamespace holds Istio's mesh-wide objects. Default istio-system.
	RootNamespace string
	// Linkerd is nil for the default settings.
	Linkerd *linkerd.Settings
}

// Kinds returns all kinds of policy objects.
func Kinds() []policy.APIKind {
	versions := []string{"v1", "v1beta1"}
	return append([]policy.APIKind{
		{Group: istio.Group, Kind: istio.KindAuthorization, Resource: "authorizationpolicies", Versions: versions},
		{Group: istio.Group, Kind: istio.KindPeer, Resource: "peerauthentications", Versions: versions},
		{Group: istio.Group, Kind: istio.KindRequest, Resource: "requestauthentications", Versions: versions},
	}, linkerd.Kinds...)
}

// Known reports whether a document is meant as a policy object. A route is one only if a Server is its parent, so an
// update can turn it into another object.
func Known(d yamldoc.Document) bool { return linkerd.Claims(d) || istio.Known(d) }

// KnownJSON is Known for one object in JSON.
func KnownJSON(data []byte) bool { return Known(documentOf(data)) }

func documentOf(data []byte) yamldoc.Document {
	var head struct{ APIVersion, Kind string }
	_ = json.Unmarshal(data, &head) // the parser reports what is wrong
	return yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}
}

// ParseJSON parses one object. Its errors are in its Errors, and one that is not Known has some.
func (p Parser) ParseJSON(data []byte, source string) policy.Object {
	if linkerd.Claims(documentOf(data)) { // first, because Istio's parser claims an AuthorizationPolicy of any group
		return p.LinkerdSettings().Parse(data, source, cmp.Or(p.DefaultNamespace, "default"))
	}
	return istio.Options{DefaultNamespace: p.DefaultNamespace, RootNamespace: p.RootNamespace}.ParseJSON(data, source)
}

// Resolver returns an empty resolver for the objects that p parses.
func (p Parser) Resolver() *linkerd.Resolver { return linkerd.NewResolver(p.LinkerdSettings()) }

// LinkerdSettings returns Linkerd, or the defaults.
func (p Parser) LinkerdSettings() linkerd.Settings {
	if p.Linkerd == nil {
		return linkerd.Defaults()
	}
	return *p.Linkerd
}

// ParseYAML parses the policy objects of a file, and skips its other documents.
func (p Parser) ParseYAML(data []byte, source string) (objects []policy.Object, err error) {
	docs, err := yamldoc.Read(data)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", source, err)
	}
	for _, d := range docs {
		if d.Kind == "" || Known(d) {
			objects = append(objects, p.ParseJSON(d.JSON, d.At(source)))
		}
	}
	return objects, nil
}
