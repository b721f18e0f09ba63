package xds

import (
	"encoding/json"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
)

const proxyFiles = "proxy-files:"

// ProxyFiles names the SDS secret that leads Envoy to its own files: one with roots, or a certificate and its key.
// Envoy reloads files only if SDS has named them. The agent never reads them. An example of a name is
// proxy-files:["/etc/tls.crt","/etc/tls.key"].
func ProxyFiles(paths ...string) string {
	list, _ := json.Marshal(paths) // strings cannot fail
	return proxyFiles + string(list)
}

// ProxyFilesSecret returns the secret for a result of ProxyFiles, or nil for another name.
func ProxyFilesSecret(name string) *tlsv3.Secret {
	var paths []string
	switch list, ok := strings.CutPrefix(name, proxyFiles); {
	case !ok || json.Unmarshal([]byte(list), &paths) != nil || len(paths) == 0:
		return nil
	case len(paths) == 1:
		return &tlsv3.Secret{Type: &tlsv3.Secret_ValidationContext{
			ValidationContext: &tlsv3.CertificateValidationContext{TrustedCa: File(paths[0])},
		}}
	}
	return &tlsv3.Secret{Type: &tlsv3.Secret_TlsCertificate{
		TlsCertificate: &tlsv3.TlsCertificate{CertificateChain: File(paths[0]), PrivateKey: File(paths[1])},
	}}
}

// File refers to a file on the proxy.
func File(path string) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_Filename{Filename: path}}
}
