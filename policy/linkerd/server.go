package linkerd

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/policy"
)

// Server is the Spec of a Server: a port of some pods.
type Server struct {
	Ref     policy.Ref
	Created time.Time
	Labels  map[string]string
	Pods    labels.Selector
	// Port or PortName is set, unless the Server is broken and may mean any port.
	Port         uint16
	PortName     string
	Protocol     policy.Protocol
	AccessPolicy string
	// Broken is set for an invalid Server, which closes its port.
	Broken string
}

var protocols = []string{"unknown", "HTTP/1", "HTTP/2", "gRPC", "opaque", "TLS"}

// server parses a Server. If its selector is missing or invalid, it selects every pod of the namespace, so that it
// closes its port on all that it could mean.
func (p *parser) server() *Server {
	var spec struct {
		Pods          *metav1.LabelSelector `json:"podSelector"`
		External      *metav1.LabelSelector `json:"externalWorkloadSelector"`
		Port          jsontext.Value        `json:"port"`
		ProxyProtocol string                `json:"proxyProtocol"`
		AccessPolicy  string                `json:"accessPolicy"`
	}
	p.decode("spec", p.Spec, &spec)
	s := &Server{
		Ref: p.out.Ref, Created: p.created, Labels: p.Metadata.Labels, Pods: labels.Everything(),
		AccessPolicy: cmp.Or(spec.AccessPolicy, deny),
	}
	switch {
	case spec.Pods == nil && spec.External == nil:
		p.fail("spec.podSelector", "is missing; use {} to select every pod of the namespace")
	case spec.Pods == nil:
		s.Pods = labels.Nothing()
		p.warn("spec.externalWorkloadSelector", "ExternalWorkloads are not supported, so it selects nothing")
	default:
		s.Pods = p.selector("spec.podSelector", spec.Pods)
		if spec.External != nil {
			p.fail("spec.externalWorkloadSelector", "cannot be set together with podSelector")
		}
	}
	s.Port, s.PortName = p.port(spec.Port)
	if spec.ProxyProtocol != "" && !slices.Contains(protocols, spec.ProxyProtocol) {
		p.fail("spec.proxyProtocol", "%s", notOneOf(spec.ProxyProtocol, protocols))
	} else if spec.ProxyProtocol != "unknown" {
		s.Protocol = policy.Protocol(spec.ProxyProtocol)
	}
	if !slices.Contains(defaultPolicies, s.AccessPolicy) {
		p.fail("spec.accessPolicy", "%s", notOneOf(s.AccessPolicy, defaultPolicies))
	}
	s.Broken = p.broken()
	return s
}

// port parses spec.port, which is a number or a name. If both results are zero, the port is unknown.
func (p *parser) port(value jsontext.Value) (number uint16, name string) {
	switch {
	case len(value) == 0 || value.Kind() == 'n':
		p.fail("spec.port", "is missing; it should be a number or a container port's name")
	case json.Unmarshal(value, &number) == nil && number != 0:
	case json.Unmarshal(value, &name) != nil:
		p.fail("spec.port", "is %s; it should be 1 to 65535, or a container port's name", clip(string(value)))
	case name != "" && strings.Trim(name, "0123456789") == "":
		p.fail("spec.port", "is the string %q; write a number without quotes", clip(name))
		_ = json.Unmarshal([]byte(name), &number) // the port to close; 0 closes all
		return number, ""
	case len(validation.IsValidPortName(name)) > 0:
		p.fail("spec.port", "invalid port name %q; it should have at most 15 lower-case letters, digits and -",
			clip(name))
		return 0, ""
	}
	return number, name
}

// selector returns a label selector. An invalid one selects everything.
func (p *parser) selector(field string, s *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		p.fail(field, "invalid selector: %.300s", err)
		return labels.Everything()
	}
	return selector
}
