package adminapi

import (
	"crypto/x509"
	"fmt"
	"io"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// authorityJSON is one authority in `authority show -o json`.
type authorityJSON struct {
	ID          string     `json:"id"` // subject key identifier
	Kind        string     `json:"kind"`
	State       string     `json:"state"`
	Generation  uint64     `json:"generation"`
	Subject     string     `json:"subject"`
	NotBefore   time.Time  `json:"notBefore"`
	NotAfter    time.Time  `json:"notAfter"`
	Certificate string     `json:"certificate"`       // PEM
	Tainted     *time.Time `json:"tainted,omitempty"` // when its key was declared compromised
}

// domainJSON is one trust domain in `authority show -o json`.
type domainJSON struct {
	TrustDomain string          `json:"trustDomain"`
	Generation  uint64          `json:"generation"`
	BundleKey   string          `json:"bundleKey,omitempty"` // fingerprint of the key that agents pin
	Authorities []authorityJSON `json:"authorities"`
}

// domainsOf converts a response to the JSON form, from which the other formats are printed too.
func domainsOf(resp *chanceryv1.GetAuthoritiesResponse) ([]domainJSON, error) {
	domains := []domainJSON{}
	for _, d := range resp.GetDomains() {
		dj := domainJSON{TrustDomain: d.GetTrustDomain(), Generation: d.GetGeneration(), Authorities: []authorityJSON{}}
		if key := d.GetBundleKey(); len(key) > 0 {
			dj.BundleKey = trust.KeyFingerprint(key)
		}
		for _, a := range d.GetAuthorities() {
			cert, err := x509.ParseCertificate(a.GetCertificate())
			if err != nil {
				return nil, fmt.Errorf("reading authority %s: %w", a.GetId(), err)
			}
			one := authorityJSON{
				ID: a.GetId(), Kind: a.GetKind(), State: a.GetState(), Generation: a.GetGeneration(),
				Subject:   cert.Subject.String(),
				NotBefore: cert.NotBefore.UTC(), NotAfter: cert.NotAfter.UTC(),
				Certificate: string(trust.EncodeCertificates(cert)),
			}
			if t := a.GetTainted(); t != nil {
				one.Tainted = new(t.AsTime())
			}
			dj.Authorities = append(dj.Authorities, one)
		}
		domains = append(domains, dj)
	}
	return domains, nil
}

// PrintAuthority prints authorities as text, json (a stable format) or pem (roots only). Tainted roots are included,
// because they are trusted until they leave the bundle.
func PrintAuthority(out io.Writer, format string, resp *chanceryv1.GetAuthoritiesResponse) error {
	domains, err := domainsOf(resp)
	if err != nil {
		return err
	}
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"domains": domains})
	}
	for _, d := range domains {
		if format == "text" {
			fmt.Fprintf(out, "trust domain %s, bundle generation %d\n", d.TrustDomain, d.Generation)
			if d.BundleKey != "" {
				fmt.Fprintf(out, "  bundle key %s\n", d.BundleKey)
			}
		}
		for _, a := range d.Authorities {
			switch {
			case format == "text":
				tainted := ""
				if a.Tainted != nil {
					tainted = "  TAINTED since " + text.Time(*a.Tainted)
				}
				fmt.Fprintf(out, "  %-6s  %-8s  %s  until %s  %s%s\n", a.Kind, a.State, a.ID,
					text.Time(a.NotAfter), process.Printable(a.Subject), tainted)
			case a.Kind == string(document.KindRoot):
				fmt.Fprint(out, a.Certificate)
			}
		}
	}
	return nil
}
