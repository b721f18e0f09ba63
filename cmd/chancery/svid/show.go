package svid

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// svidJSON is one SVID in JSON.
type svidJSON struct {
	SPIFFEID  string    `json:"spiffeId"`
	Serial    string    `json:"serial"` // hex
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	Issuer    string    `json:"issuer"`
	Hint      string    `json:"hint"`
}

// crlJSON is one CRL in JSON.
type crlJSON struct {
	Issuer     string    `json:"issuer"`
	Number     string    `json:"number"`
	ThisUpdate time.Time `json:"thisUpdate"`
	NextUpdate time.Time `json:"nextUpdate"`
	Revoked    []string  `json:"revoked"` // serials, hex
}

// svidsJSON is the whole response in JSON; bundles hold PEM certificates by trust domain.
type svidsJSON struct {
	SVIDs   []svidJSON          `json:"svids"`
	Bundles map[string][]string `json:"bundles"`
	CRLs    []crlJSON           `json:"crls"`
}

// show prints one response; again means that more follow.
func (f *flags) show(out io.Writer, r response, again bool) error {
	c := r.X509Context
	lists, err := r.parseCRLs()
	if err != nil {
		return err
	}
	var text bytes.Buffer // buffered, so that a write error is reported
	switch {
	case f.format == "json" && again:
		return json.NewEncoder(out).Encode(toJSON(c, lists))
	case f.format == "json":
		return process.WriteJSON(out, toJSON(c, lists))
	case f.format == "pem":
		if err := showPEM(&text, c, r.roots(f.federated)); err != nil {
			return err
		}
	default:
		showText(&text, c, lists)
	}
	_, err = out.Write(text.Bytes())
	return err
}

func toJSON(c *workloadapi.X509Context, crls []*x509.RevocationList) svidsJSON {
	j := svidsJSON{SVIDs: []svidJSON{}, Bundles: map[string][]string{}, CRLs: []crlJSON{}}
	for _, s := range c.SVIDs {
		leaf := s.Certificates[0]
		j.SVIDs = append(j.SVIDs, svidJSON{
			s.ID.String(), fmt.Sprintf("%x", leaf.SerialNumber.Bytes()), leaf.NotBefore.UTC(), leaf.NotAfter.UTC(),
			leaf.Issuer.String(), s.Hint,
		})
	}
	for _, b := range c.Bundles.Bundles() {
		j.Bundles[b.TrustDomain().Name()] = collect.Map(b.X509Authorities(), func(root *x509.Certificate) string {
			return string(trust.EncodeCertificates(root))
		})
	}
	for _, l := range crls {
		list := crlJSON{l.Issuer.String(), fmt.Sprint(l.Number), l.ThisUpdate.UTC(), l.NextUpdate.UTC(), []string{}}
		for _, e := range l.RevokedCertificateEntries {
			list.Revoked = append(list.Revoked, fmt.Sprintf("%x", e.SerialNumber.Bytes()))
		}
		j.CRLs = append(j.CRLs, list)
	}
	return j
}

func showText(out io.Writer, c *workloadapi.X509Context, crls []*x509.RevocationList) {
	for _, s := range c.SVIDs {
		leaf := s.Certificates[0]
		state := fmt.Sprintf("valid  %s to %s (%s left)", text.Time(leaf.NotBefore), text.Time(leaf.NotAfter),
			text.Duration(max(0, time.Until(leaf.NotAfter).Round(time.Second))))
		if checkRevoked(s, crls) != nil {
			state = "REVOKED"
		}
		fmt.Fprintf(out, "%s\n  serial %x\n  %s\n  issuer %s\n", s.ID, leaf.SerialNumber.Bytes(), state,
			process.Printable(leaf.Issuer.String()))
	}
	for _, b := range c.Bundles.Bundles() {
		for _, r := range b.X509Authorities() {
			fmt.Fprintf(out, "trusts %s by %s until %s\n", b.TrustDomain().Name(),
				process.Printable(r.Subject.String()), text.Time(r.NotAfter))
		}
	}
	for _, l := range crls {
		fmt.Fprintf(out, "CRL %s of %s revokes %d, until %s\n", l.Number, process.Printable(l.Issuer.String()),
			len(l.RevokedCertificateEntries), text.Time(l.NextUpdate))
	}
}

func showPEM(out io.Writer, c *workloadapi.X509Context, roots []*x509.Certificate) error {
	for _, s := range c.SVIDs {
		key, err := trust.EncodeKey(s.PrivateKey)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s%s", trust.EncodeCertificates(s.Certificates...), key)
	}
	_, err := out.Write(trust.EncodeCertificates(roots...))
	return err
}
