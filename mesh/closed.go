package mesh

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"
)

// SystemRoots is where Envoy's images, and Debian, keep the public roots.
const SystemRoots = "/etc/ssl/certs/ca-certificates.crt"

// SecretsDir has a directory for each Secret that a pod mounts for its proxy's connections.
const SecretsDir = "/etc/chancery-secrets/"

// ClosedTLS returns the settings that refuse all connections. A port with them has no endpoints. Its cluster also uses
// mesh mTLS and accepts no server, because the name is not a valid URI.
func ClosedTLS() TLS { return TLS{Mode: Closed, SANs: []string{"://closed"}} }

// withoutClosed removes the endpoints of closed ports.
func (d *Destination) withoutClosed() *Destination {
	if !slices.ContainsFunc(d.Ports, func(p Port) bool { return p.TLS.Mode == Closed }) {
		return d
	}
	out := *d
	out.Ports = slices.Clone(d.Ports)
	for i := range out.Ports {
		if out.Ports[i].TLS.Mode == Closed {
			out.Ports[i].Endpoints = nil
		}
	}
	return &out
}

// CheckFile rejects a file name that a proxy must not be given. Envoy reads files on its main thread, so a device or a
// pipe would stop it from applying any further update.
func CheckFile(name string) error {
	top, _, _ := strings.Cut(strings.TrimPrefix(path.Clean(name), "/"), "/")
	switch {
	case !path.IsAbs(name) || slices.Contains(strings.Split(name, "/"), ".."):
		return fmt.Errorf("is %.80q; it should be an absolute path without \"..\"", name)
	case len(name) > 1024 || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("is %.80q; it should have at most 1024 bytes, and no control characters", name)
	case top == "dev" || top == "proc" || top == "sys":
		return fmt.Errorf("is %.80q; it should be a regular file, outside /%s", name, top)
	}
	return nil
}

// HasFiles reports whether the settings name files on the proxy.
func (t TLS) HasFiles() bool { return t.CAFile != "" || t.CertFile != "" || t.KeyFile != "" }

// SafeFiles reports whether all file names pass CheckFile.
func (t TLS) SafeFiles() bool {
	unsafe := func(name string) bool { return name != "" && CheckFile(name) != nil }
	return !slices.ContainsFunc([]string{t.CAFile, t.CertFile, t.KeyFile}, unsafe)
}
