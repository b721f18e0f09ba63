// Package parse parses policy objects of every supported API group. The commands, the server's sources and the
// admission webhook all use it, so they accept the same objects.
package parse

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// Frontend reads one policy language.
type Frontend interface {
	Kinds() []policy.APIKind
	// Claims reports whether a document is meant to be in the language, even if it is invalid.
	Claims(yamldoc.Document) bool
	// Parse parses a claimed document. Its errors are in the object.
	Parse(p Parser, data []byte, source string) policy.Object
}

// frontends are asked in this order. Istio's is last, because it claims an AuthorizationPolicy of any group.
var frontends = []Frontend{linkerdFrontend{}, istioFrontend{}}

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
func Kinds() (all []policy.APIKind) {
	for _, f := range slices.Backward(frontends) {
		all = append(all, f.Kinds()...)
	}
	return all
}

// Known reports whether a document is meant as a policy object. A route is one only if a Server is its parent, so an
// update can turn it into another object.
func Known(d yamldoc.Document) bool { return claiming(d) != nil }

func claiming(d yamldoc.Document) Frontend {
	return collect.Find(frontends, func(f Frontend) bool { return f.Claims(d) })
}

// KnownJSON is Known for one object in JSON.
func KnownJSON(data []byte) bool { return Known(documentOf(data)) }

func documentOf(data []byte) yamldoc.Document {
	var head struct{ APIVersion, Kind string }
	_ = json.Unmarshal(data, &head) // the front end reports what is wrong
	return yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}
}

// ParseJSON parses one object. Its errors are in its Errors, and one that is not Known has some.
func (p Parser) ParseJSON(data []byte, source string) policy.Object {
	return cmp.Or[Frontend](claiming(documentOf(data)), istioFrontend{}).Parse(p, data, source)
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

type istioFrontend struct{}

func (istioFrontend) Kinds() []policy.APIKind {
	versions := []string{"v1", "v1beta1"}
	return []policy.APIKind{
		{Group: istio.Group, Kind: istio.KindAuthorization, Resource: "authorizationpolicies", Versions: versions},
		{Group: istio.Group, Kind: istio.KindPeer, Resource: "peerauthentications", Versions: versions},
		{Group: istio.Group, Kind: istio.KindRequest, Resource: "requestauthentications", Versions: versions},
	}
}

func (istioFrontend) Claims(d yamldoc.Document) bool { return istio.Known(d) }

func (istioFrontend) Parse(p Parser, data []byte, source string) policy.Object {
	return istio.Options{DefaultNamespace: p.DefaultNamespace, RootNamespace: p.RootNamespace}.ParseJSON(data, source)
}

type linkerdFrontend struct{}

func (linkerdFrontend) Kinds() []policy.APIKind { return linkerd.Kinds }

func (linkerdFrontend) Claims(d yamldoc.Document) bool { return linkerd.Claims(d) }

func (linkerdFrontend) Parse(p Parser, data []byte, source string) policy.Object {
	return p.LinkerdSettings().Parse(data, source, cmp.Or(p.DefaultNamespace, "default"))
}
