package kuma

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/netip"
	"path"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/registry"
	"github.com/chancery-project/chancery/policy"
)

// externalService is the Value of an ExternalService.
type externalService struct {
	meta
	Tags    Tags
	Backend mesh.Backend
	// NoHost leaves connections to its own host name alone.
	NoHost bool
}

type dataSource struct {
	Secret       string `json:"secret"`
	File         string `json:"file"`
	Inline       []byte `json:"inline"`
	InlineString string `json:"inlineString"`
}

type externalTLS struct {
	Enabled                  bool        `json:"enabled"`
	CACert                   *dataSource `json:"caCert"`
	ClientCert               *dataSource `json:"clientCert"`
	ClientKey                *dataSource `json:"clientKey"`
	AllowRenegotiation       bool        `json:"allowRenegotiation"`
	ServerName               string      `json:"serverName"`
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
	p.tags("tags", spec.Tags, false)
	b := mesh.Backend{Name: o.Name.Name, Zone: spec.Tags[zoneTag], TLS: mesh.TLS{Mode: mesh.Disable}}
	if b.Protocol = protocols[strings.ToLower(spec.Tags[protocolTag])]; b.Protocol == "" {
		p.fail("tags["+protocolTag+"]", "must be tcp, http, http2, grpc or kafka")
	}
	if service := spec.Tags[serviceTag]; strings.Contains(service, ":") {
		p.fail("tags["+serviceTag+"]", "must not contain ':', because it becomes a host name")
	}
	b.Address, b.Port = p.address("networking.address", spec.Networking.Address)
	if spec.Networking.TLS.Enabled {
		p.tls(&b, &spec.Networking.TLS)
	}
	return p.result(&externalService{p.meta, spec.Tags, b, spec.Networking.DisableHostDNSEntry})
}

func (p *parser) address(field, text string) (string, uint16) {
	host, portText, err := net.SplitHostPort(text)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if err != nil || portErr != nil || port == 0 {
		p.fail(field, "must be HOST:PORT with a port from 1 to 65535")
		return "", 0
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() == "" && !ip.Unmap().IsUnspecified() {
		return ip.Unmap().String(), uint16(port)
	}
	if host = strings.TrimSuffix(strings.ToLower(host), "."); !validName.MatchString(host) || isIP(host) {
		p.fail(field, "the host must be a DNS name or the IP address of one host")
	}
	return host, uint16(port)
}

func isIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

func (p *parser) tls(b *mesh.Backend, in *externalTLS) {
	const at = "networking.tls."
	name := cmp.Or(strings.ToLower(in.ServerName), b.Address)
	if in.ServerName != "" && !validName.MatchString(name) {
		p.fail(at+"serverName", "must be a DNS name")
	}
	b.TLS, b.Renegotiate = mesh.TLS{Mode: mesh.Simple}, in.AllowRenegotiation
	if !isIP(name) {
		b.TLS.SNI = name
	}
	if !in.SkipHostnameVerification {
		b.TLS.SANs = []string{name}
	}
	if ca := in.CACert; ca != nil && ca.File == "" && ca.Secret == "" {
		b.CA = p.certificates(at+"caCert", append(ca.Inline, ca.InlineString...))
	} else if ca != nil {
		b.TLS.CAFile = p.file(at+"caCert", ca)
	}
	if (in.ClientCert == nil) != (in.ClientKey == nil) {
		p.fail(at+"clientKey", "clientCert and clientKey must be set together")
	} else if in.ClientCert != nil {
		b.TLS.Mode = mesh.Mutual
		b.TLS.CertFile, b.TLS.KeyFile = p.file(at+"clientCert", in.ClientCert), p.file(at+"clientKey", in.ClientKey)
	}
}

// file returns the path of a data source. Destinations are sent to every agent, so they cannot carry a key.
func (p *parser) file(field string, s *dataSource) string {
	if s.Secret != "" || len(s.Inline) > 0 || s.InlineString != "" || !path.IsAbs(s.File) {
		p.fail(field, "must be `file` with an absolute path in the proxy's container; secrets are not read, and only "+
			"caCert may be inline")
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
