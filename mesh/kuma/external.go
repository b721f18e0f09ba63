package kuma

import (
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"net"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/hostname"
)

// externalService is the Value of an ExternalService. A closed one may lack its service, address or port.
type externalService struct {
	meta
	Tags    Tags
	Backend mesh.Backend
	// NoHost leaves connections to its own host name alone.
	NoHost bool
}

// dataSource is Kuma's way to give a certificate or a key. Exactly one field must be set.
type dataSource struct {
	Secret       string `json:"secret"`
	File         string `json:"file"`
	Inline       string `json:"inline"`
	InlineString string `json:"inlineString"`
}

// externalTLS also has the names of the protobuf fields, such as ca_cert, which Kuma accepts.
type externalTLS struct {
	Enabled                  bool        `json:"enabled"`
	CACert                   *dataSource `json:"caCert,case:ignore"`
	ClientCert               *dataSource `json:"clientCert,case:ignore"`
	ClientKey                *dataSource `json:"clientKey,case:ignore"`
	AllowRenegotiation       bool        `json:"allowRenegotiation"`
	ServerName               string      `json:"serverName,case:ignore"`
	SkipHostnameVerification bool        `json:"skipHostnameVerification"`
}

var protocols = map[string]mesh.Protocol{
	"": mesh.TCP, "tcp": mesh.TCP, "kafka": mesh.TCP, "http": mesh.HTTP, "http2": mesh.HTTP2, "grpc": mesh.HTTP2,
}

func parseExternal(o *registry.Object, data []byte) (any, []policy.Problem) {
	var spec struct {
		Networking struct {
			Address             string      `json:"address"`
			TLS                 externalTLS `json:"tls"`
			DisableHostDNSEntry bool        `json:"disableHostDNSEntry"`
		} `json:"networking"`
		Tags Tags `json:"tags"`
	}
	p := decode(o, data, true, &spec)
	if p.problems != nil {
		return p.result(nil)
	}
	p.tags("tags", spec.Tags)
	b := mesh.Backend{Name: o.Name.Name, Zone: spec.Tags[zoneTag], TLS: mesh.TLS{Mode: mesh.Disable}}
	b.Protocol = protocols[strings.ToLower(spec.Tags[protocolTag])]
	if b.Protocol == "" {
		p.fail("tags["+protocolTag+"]", "must be tcp, http, http2, grpc or kafka")
	}
	if service := spec.Tags[serviceTag]; strings.Contains(service, ":") {
		p.unsupported("tags["+serviceTag+"]", "must not contain ':', because it becomes a host name")
	}
	b.Address, b.Port = p.address("networking.address", spec.Networking.Address)
	if tls := &spec.Networking.TLS; tls.Enabled {
		p.tls(&b, tls)
	} else if *tls != (externalTLS{}) {
		p.warn("networking.tls", "has no effect without `enabled: true`, as in Kuma: connections are not encrypted")
	}
	return p.result(&externalService{p.meta, spec.Tags, b, spec.Networking.DisableHostDNSEntry})
}

// unsupported closes an ExternalService that Kuma accepts. An error would keep its last valid version, which may have
// no TLS.
func (p *parser) unsupported(field, why string) {
	p.Closed = true
	p.warnings = slices.Insert(p.warnings, 0,
		policy.Problem{Field: p.prefix + field, Message: why + "; the service is closed"})
}

// address parses HOST:PORT, and returns the host in canonical form.
func (p *parser) address(field, text string) (string, uint16) {
	host, portText, err := net.SplitHostPort(text)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if err != nil || portErr != nil || port == 0 {
		p.fail(field, "must be HOST:PORT with a port from 1 to 65535")
		return "", 0
	}
	host, ok := hostOf(host)
	if !ok {
		p.fail(field, "the host must be a DNS name or the IP address of one host")
	}
	return host, uint16(port)
}

// hostOf returns the canonical form of a DNS name or of the IP address of one host.
func hostOf(host string) (string, bool) {
	if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() == "" && !ip.Unmap().IsUnspecified() {
		return ip.Unmap().String(), true
	}
	if host = strings.TrimSuffix(strings.ToLower(host), "."); !validName.MatchString(host) || hostname.IsIP(host) {
		return "", false
	}
	return host, true
}

// tls validates the settings of networking.tls, and stores them in a backend.
func (p *parser) tls(b *mesh.Backend, in *externalTLS) {
	const at = "networking.tls."
	name := cmp.Or(strings.ToLower(in.ServerName), b.Address)
	if in.ServerName != "" && !validName.MatchString(name) {
		p.fail(at+"serverName", "must be a DNS name")
	}
	b.TLS = mesh.TLS{Mode: mesh.Simple}
	b.Renegotiate = in.AllowRenegotiation
	if !hostname.IsIP(name) {
		b.TLS.SNI = name
	}
	if !in.SkipHostnameVerification {
		b.TLS.SANs = []string{name}
	}
	switch ca := in.CACert; {
	case ca == nil || !p.oneSource(at+"caCert", ca): // the system's roots, or an error
	case ca.Inline != "":
		if data, ok := unbase64(ca.Inline); ok {
			b.CA = p.certificates(at+"caCert", data)
		} else {
			p.fail(at+"caCert.inline", "is not base64; use inlineString for PEM text")
		}
	case ca.InlineString != "":
		b.CA = p.certificates(at+"caCert", []byte(ca.InlineString))
	default:
		b.TLS.CAFile = p.file(at+"caCert", ca)
	}
	if (in.ClientCert == nil) != (in.ClientKey == nil) {
		p.unsupported(at+"clientKey", "clientCert and clientKey must be set together")
	} else if in.ClientCert != nil && p.oneSource(at+"clientCert", in.ClientCert) &&
		p.oneSource(at+"clientKey", in.ClientKey) {
		b.TLS.Mode = mesh.Mutual
		b.TLS.CertFile = p.file(at+"clientCert", in.ClientCert)
		b.TLS.KeyFile = p.file(at+"clientKey", in.ClientKey)
	}
}

// oneSource reports whether exactly one field of a data source is set, and records an error otherwise.
func (p *parser) oneSource(field string, s *dataSource) bool {
	set := slices.DeleteFunc([]string{s.Secret, s.File, s.Inline, s.InlineString}, func(v string) bool { return v == "" })
	if len(set) != 1 {
		p.fail(field, "must have exactly one of secret, file, inline and inlineString")
	}
	return len(set) == 1
}

// unbase64 accepts what protobuf's JSON does, either alphabet with or without padding, and white space.
func unbase64(text string) ([]byte, bool) {
	text = strings.NewReplacer("-", "+", "_", "/").Replace(strings.Join(strings.Fields(text), ""))
	data, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "="))
	return data, err == nil && !strings.HasPrefix(text, "+++++") // PEM text starts with five hyphens
}

// file returns the path of a data source. Destinations are sent to every agent, so they cannot carry a key.
func (p *parser) file(field string, s *dataSource) string {
	if len(validation.IsDNS1123Subdomain(s.Secret)) == 0 {
		return mesh.SecretsDir + s.Secret + "/value"
	}
	if !path.IsAbs(s.File) {
		p.unsupported(field, "must be a `secret` that the pod mounts, or a `file` with an absolute path in the proxy's "+
			"container; only caCert may be inline")
	} else if err := mesh.CheckFile(path.Clean(s.File)); err != nil {
		p.unsupported(field, err.Error())
	}
	return s.File
}

// certificates checks PEM certificates, and returns them without any other text.
func (p *parser) certificates(field string, data []byte) string {
	var out []byte
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			p.fail(field, "has a PEM block that is not a valid certificate")
			return ""
		}
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: block.Bytes})...)
	}
	if out == nil {
		p.fail(field, "has no PEM certificate")
	}
	return string(out)
}
