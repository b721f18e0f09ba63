package policy

import (
	"fmt"
	"slices"
	"strings"
)

// MeshTLS restricts the mutual TLS between proxies, as Istio's mesh option meshMTLS does.
type MeshTLS struct {
	// MinProtocolVersion is TLSV1_2 or TLSV1_3. Default TLSV1_2.
	MinProtocolVersion string `json:"minProtocolVersion,omitempty"`
	// CipherSuites are those of TLS 1.2, such as ECDHE-ECDSA-AES256-GCM-SHA384. Default: those with AES-GCM.
	CipherSuites []string `json:"cipherSuites,omitempty"`
}

// cipherSuites are those with authenticated encryption that every supported Envoy has.
var cipherSuites = []string{
	"ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305",
	"ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-AES128-GCM-SHA256", "ECDHE-RSA-CHACHA20-POLY1305",
	"AES256-GCM-SHA384", "AES128-GCM-SHA256",
}

// Check returns an error, which starts with the field, if proxies cannot apply the settings.
func (t MeshTLS) Check() error {
	if !slices.Contains([]string{"", "TLS_AUTO", "TLSV1_2", "TLSV1_3"}, t.MinProtocolVersion) {
		return fmt.Errorf("minProtocolVersion: %.40q must be TLSV1_2 or TLSV1_3", t.MinProtocolVersion)
	}
	for i, name := range t.CipherSuites {
		if !slices.Contains(cipherSuites, name) || slices.Contains(t.CipherSuites[:i], name) {
			return fmt.Errorf("cipherSuites[%d]: %.60q is repeated, or not one of %s",
				i, name, strings.Join(cipherSuites, ", "))
		}
	}
	return nil
}

// Only13 reports whether TLS 1.2 is ruled out. Invalid settings rule it out, which is the strictest that they can mean.
func (t MeshTLS) Only13() bool { return t.MinProtocolVersion == "TLSV1_3" || t.Check() != nil }
