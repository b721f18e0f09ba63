package server

import (
	"errors"
	"os"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
)

// IssuerConfig names the directory of a plugged-in issuer. Exactly one field is set.
type IssuerConfig struct {
	// CACerts is a directory in Istio's layout: ca-cert.pem, ca-key.pem, cert-chain.pem and root-cert.pem. If it has
	// none of these, it is read like `tls`.
	CACerts string `json:"cacerts,omitempty"`
	// TLS is a directory in the layout of a kubernetes.io/tls Secret: tls.crt, tls.key and ca.crt.
	TLS string `json:"tls,omitempty"`
	// ForgetKey keeps the server from saving the issuer's key, sealed, in `state.dir`. It then does not start while the
	// files are invalid.
	ForgetKey bool `json:"forgetKey,omitempty"`
}

// checkIssuerFiles checks that exactly one directory is set, unless the group is absent.
func checkIssuerFiles(c *IssuerConfig) error {
	switch {
	case c != nil && c.CACerts != "" && c.TLS != "":
		return errors.New("issuer: cacerts and tls are both set; set the one that matches the directory's layout")
	case c != nil && c.CACerts == "" && c.TLS == "":
		return errors.New("issuer: set cacerts or tls to a directory, or remove issuer")
	}
	return nil
}

// pluggedIn returns the directory and its layout, or nil if the group is absent.
func pluggedIn(c *IssuerConfig) *authority.Plugged {
	switch {
	case c == nil:
		return nil
	case c.CACerts != "":
		return &authority.Plugged{Dir: c.CACerts, Layout: plugged.CACerts, ForgetKey: c.ForgetKey}
	}
	return &authority.Plugged{Dir: c.TLS, Layout: plugged.TLS, ForgetKey: c.ForgetKey}
}

// mayHold reports whether the directory has an issuer's key, or may have it because this process cannot see the
// directory.
func mayHold(c *IssuerConfig, x *document.Authority) bool {
	p := pluggedIn(c)
	if p == nil {
		return false
	}
	if _, err := os.Stat(p.Dir); err != nil {
		return true
	}
	set, err := plugged.Read(p.Dir, p.Layout)
	if err != nil {
		return false
	}
	cert, err := x.X509()
	return err == nil && trust.SameKey(cert.PublicKey, set.Key.Public())
}
