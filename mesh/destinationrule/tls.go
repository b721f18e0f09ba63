package destinationrule

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"

	networking "istio.io/api/networking/v1alpha3"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// trafficPolicy returns the TLS settings of a policy.
func (p *parser) trafficPolicy(field string, in *networking.TrafficPolicy) (r mesh.Rule) {
	r.TLS = p.clientTLS(field+".tls", in.GetTls())
	if in.GetTunnel() != nil {
		p.fail(field+".tunnel", "is not supported")
	}
	if in.GetProxyProtocol() != nil { // without it, the application could send a header that the server trusts
		p.fail(field+".proxyProtocol", "is not supported")
	}
	for i, port := range in.GetPortLevelSettings() {
		at := fmt.Sprintf("%s.portLevelSettings[%d]", field, i)
		number := port.GetPort().GetNumber()
		tls := p.clientTLS(at+".tls", port.GetTls())
		_, repeated := r.Ports[uint16(number)]
		switch {
		case number > 65535 || (number == 0 && port.GetTls() != nil):
			p.fail(at+".port.number", "is %d; it should be 1 to 65535", number)
		case number == 0:
			p.warn(at, "has no port, so it is ignored")
		case repeated:
			p.warn(at, "is ignored: an earlier entry has port %d", number)
		default:
			if port.GetTls() == nil && restricts(r.TLS) {
				p.warn(at, "has no tls and inherits none, so port %d uses automatic mTLS", number)
			}
			r.Ports = collect.Put(r.Ports, uint16(number), tls)
		}
		p.tuning(at, port)
	}
	p.tuning(field, in)
	if in.GetRetryBudget() != nil {
		p.warn(field+".retryBudget", "is not enforced")
	}
	return r
}

// tuning warns of the settings that have no effect on security, or on Chancery's proxies.
func (p *parser) tuning(field string, in interface {
	GetLoadBalancer() *networking.LoadBalancerSettings
	GetConnectionPool() *networking.ConnectionPoolSettings
	GetOutlierDetection() *networking.OutlierDetection
}) {
	if in.GetLoadBalancer() != nil {
		p.warn(field+".loadBalancer", "is not enforced")
	}
	if in.GetConnectionPool() != nil {
		p.warn(field+".connectionPool", "is not enforced")
	}
	if in.GetOutlierDetection() != nil {
		p.warn(field+".outlierDetection", "is not enforced")
	}
}

// clientTLS returns the settings that apply in their mode. Like Istio, it accepts and ignores the others.
func (p *parser) clientTLS(field string, in *networking.ClientTLSSettings) mesh.TLS {
	if in == nil {
		return mesh.TLS{}
	}
	t := mesh.TLS{Mode: mesh.TLSMode(in.GetMode().String())}
	if !slices.Contains([]mesh.TLSMode{mesh.Disable, mesh.Simple, mesh.Mutual, mesh.MeshMutual}, t.Mode) {
		p.fail(field+".mode", "is %s; it should be DISABLE, SIMPLE, MUTUAL or ISTIO_MUTUAL", t.Mode)
		return t
	}
	// applies reports whether a field is set and has an effect in this mode. It warns of one that is set in vain.
	applies := func(name string, set bool, modes ...mesh.TLSMode) bool {
		if set && !slices.Contains(modes, t.Mode) {
			p.warn(field+"."+name, "has no effect with mode %s", t.Mode)
			return false
		}
		return set
	}
	file := func(name, path string, modes ...mesh.TLSMode) string {
		if !applies(name, path != "", modes...) {
			return ""
		}
		if err := mesh.CheckFile(path); err != nil {
			p.fail(field+"."+name, "%v", err)
		}
		return path
	}
	unsupported := func(name, value, advice string) {
		if applies(name, value != "", mesh.Simple, mesh.Mutual) {
			p.fail(field+"."+name, "is not supported%s", advice)
		}
	}
	unsupported("caCertCredentialName", in.GetCaCertCredentialName(), "; mount it and set caCertificates")
	unsupported("caCrl", in.GetCaCrl(), "")
	if applies("sni", in.GetSni() != "", mesh.Simple, mesh.Mutual, mesh.MeshMutual) {
		t.SNI = p.name(field+".sni", in.GetSni(), 255) // Envoy rejects a longer one
	}
	if applies("subjectAltNames", len(in.GetSubjectAltNames()) > 0, mesh.Simple, mesh.Mutual, mesh.MeshMutual) {
		for i, name := range in.GetSubjectAltNames() {
			t.SANs = append(t.SANs, p.name(fmt.Sprintf("%s.subjectAltNames[%d]", field, i), name, 2048))
		}
	}
	if ca := in.GetCaCertificates(); ca != "system" && ca != mesh.SystemRoots { // both name the default
		t.CAFile = file("caCertificates", ca, mesh.Simple, mesh.Mutual)
	}
	t.CertFile = file("clientCertificate", in.GetClientCertificate(), mesh.Mutual)
	t.KeyFile = file("privateKey", in.GetPrivateKey(), mesh.Mutual)
	t.SkipVerify = applies("insecureSkipVerify", in.GetInsecureSkipVerify().GetValue(), mesh.Simple, mesh.Mutual)
	if secret := in.GetCredentialName(); applies("credentialName", secret != "", mesh.Simple, mesh.Mutual) {
		if len(validation.IsDNS1123Subdomain(secret)) > 0 || t.CertFile+t.KeyFile != "" {
			p.fail(field+".credentialName", "must be the name of a Secret, without clientCertificate and privateKey")
		}
		if t.Mode == mesh.Mutual {
			t.CertFile = mesh.SecretsDir + secret + "/tls.crt"
			t.KeyFile = mesh.SecretsDir + secret + "/tls.key"
		}
		if in.GetCaCertificates() == "" && !t.SkipVerify {
			t.CAFile = mesh.SecretsDir + secret + "/ca.crt"
		}
	}
	switch {
	case t.Mode == mesh.Mutual && in.GetCredentialName() == "" && (t.CertFile == "" || t.KeyFile == ""):
		p.fail(field+".clientCertificate", "and privateKey are required with mode MUTUAL")
	case t.SkipVerify && (in.GetCaCertificates() != "" || len(t.SANs) > 0):
		p.fail(field+".insecureSkipVerify", "cannot be set together with caCertificates or subjectAltNames")
	}
	return t
}

// name checks a server name or a SAN, which may have up to maxBytes, and returns it.
func (p *parser) name(field, name string, maxBytes int) string {
	if name == "" || len(name) > maxBytes || strings.ContainsFunc(name, unicode.IsControl) {
		p.fail(field, "is %.80q; it should have 1 to %d bytes, and no control characters", name, maxBytes)
	}
	return name
}

// restricts reports whether the settings rule out plaintext.
func restricts(t mesh.TLS) bool { return t.Mode != mesh.Auto && t.Mode != mesh.Disable }

// anyTLS reports whether f holds for the settings of a rule, or of one of its ports.
func anyTLS(r *mesh.Rule, f func(mesh.TLS) bool) bool {
	return f(r.TLS) || slices.ContainsFunc(slices.Collect(maps.Values(r.Ports)), f)
}

func hasFiles(r *mesh.Rule) bool { return anyTLS(r, mesh.TLS.HasFiles) }

// at returns a rule's settings for a port, or with 0 for the ports that it does not list.
func at(r *mesh.Rule, port uint16) mesh.TLS {
	if t, ok := r.Ports[port]; ok {
		return t
	}
	return r.TLS
}

// covers reports whether a rule enforces what another asks for on a port.
func covers(r, other *mesh.Rule, port uint16) bool {
	want := at(other, port)
	return !restricts(want) || reflect.DeepEqual(at(r, port), want)
}

// coversAll reports whether a rule enforces what another asks for on every port.
func coversAll(r, other *mesh.Rule) bool {
	ports := slices.AppendSeq(slices.AppendSeq([]uint16{0}, maps.Keys(r.Ports)), maps.Keys(other.Ports))
	return !slices.ContainsFunc(ports, func(port uint16) bool { return !covers(r, other, port) })
}

// withoutFiles returns a rule in which the settings that name files are closed.
func withoutFiles(r mesh.Rule) mesh.Rule {
	r.Ports = maps.Clone(r.Ports)
	if r.TLS.HasFiles() {
		r.TLS = mesh.ClosedTLS()
	}
	for port, t := range r.Ports {
		if t.HasFiles() {
			r.Ports[port] = mesh.ClosedTLS()
		}
	}
	return r
}
