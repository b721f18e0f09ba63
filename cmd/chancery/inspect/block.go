package inspect

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// block describes one object of the input, such as a PEM block or a token. It is an element of `inspect -o json`.
type block struct {
	// Type is certificate, request, CRL, JWT-SVID, SPIFFE bundle, private key (not shown), or the PEM type.
	Type        string     `json:"type"`
	SPIFFEID    string     `json:"spiffeId,omitempty"`
	Names       []string   `json:"names,omitempty"` // DNS names, IPs, email addresses, other URIs
	Subject     string     `json:"subject,omitempty"`
	Issuer      string     `json:"issuer,omitempty"`
	Serial      string     `json:"serial,omitempty"`
	NotBefore   *time.Time `json:"notBefore,omitempty"`
	NotAfter    *time.Time `json:"notAfter,omitempty"`
	Key         string     `json:"key,omitempty"`
	Usages      []string   `json:"usages,omitempty"`
	CA          bool       `json:"ca,omitempty"`
	SubjectKey  string     `json:"subjectKeyId,omitempty"`
	IssuerKey   string     `json:"authorityKeyId,omitempty"`
	Attestation string     `json:"attestation,omitempty"`
	Number      string     `json:"number,omitempty"`
	ThisUpdate  *time.Time `json:"thisUpdate,omitempty"`
	NextUpdate  *time.Time `json:"nextUpdate,omitempty"`
	Revoked     []entry    `json:"revoked,omitempty"`
	Audiences   []string   `json:"audiences,omitempty"`
	Keys        []string   `json:"keys,omitempty"` // of a bundle, as USE:ID
	RefreshHint string     `json:"refreshHint,omitempty"`
	Findings    []string   `json:"findings,omitempty"`
	Warnings    []string   `json:"warnings,omitempty"`
}

// entry is one certificate that a CRL revokes.
type entry struct {
	Serial string    `json:"serial"`
	Time   time.Time `json:"time"`
	Reason int       `json:"reason,omitempty"` // CRLReason of RFC 5280 section 5.3.1
}

// decode describes each object in a file. If the file has a root, it also checks the chain of each CA.
func decode(data []byte) ([]block, error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		content, notText := infile.Text(data)
		if notText != nil {
			return nil, err // it tells damaged DER from text with NUL bytes
		}
		return decodeJOSE(strings.TrimSpace(content), err)
	}
	all := make([]block, len(blocks))
	var cas, roots []*x509.Certificate
	var described []*block // parallel to cas
	for i, b := range blocks {
		all[i] = inspectBlock(b)
		if c, err := x509.ParseCertificate(b.Bytes); err == nil && all[i].CA {
			cas = append(cas, c)
			described = append(described, &all[i])
			if pki.SelfSigned(c) {
				roots = append(roots, c)
			}
		}
	}
	for i, c := range cas {
		if len(roots) == 0 || len(described[i].Findings) > 0 {
			continue
		}
		if _, err := pki.Verify(append([]*x509.Certificate{c}, cas...), roots, pki.Names{}, time.Now()); err != nil {
			described[i].find("%v", err)
		}
	}
	return all, nil
}

func inspectBlock(b *pem.Block) block {
	switch {
	case b.Type == "CERTIFICATE":
		cert, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			return block{Type: "certificate", Findings: []string{"cannot be parsed: " + err.Error()}}
		}
		return inspectCertificate(cert, time.Now())
	case b.Type == "CERTIFICATE REQUEST" || b.Type == "NEW CERTIFICATE REQUEST":
		req, err := x509.ParseCertificateRequest(b.Bytes)
		if err != nil {
			return block{Type: "request", Findings: []string{"cannot be parsed: " + err.Error()}}
		}
		return inspectRequest(req)
	case b.Type == "X509 CRL":
		crl, err := pki.ParseAnyCRL(b.Bytes)
		if err != nil {
			return block{Type: "CRL", Findings: []string{"cannot be parsed: " + err.Error()}}
		}
		return inspectCRL(crl, time.Now())
	case strings.HasSuffix(b.Type, "PRIVATE KEY"):
		return block{Type: "private key (not shown)"}
	}
	if hint := pki.ConversionHint(b.Type); hint != "" {
		return block{Type: b.Type, Warnings: []string{"its contents were not inspected" + hint}}
	}
	return block{Type: b.Type}
}

func inspectCertificate(c *x509.Certificate, now time.Time) block {
	b := block{
		Type: "certificate", Subject: c.Subject.String(), Issuer: c.Issuer.String(),
		Serial: fmt.Sprintf("%x", c.SerialNumber.Bytes()), Key: keyName(c.PublicKey), CA: pki.IsCA(c),
		NotBefore: new(c.NotBefore.UTC()), NotAfter: new(c.NotAfter.UTC()), Usages: usages(c),
		SubjectKey: fmt.Sprintf("%x", c.SubjectKeyId), IssuerKey: fmt.Sprintf("%x", c.AuthorityKeyId),
	}
	b.setNames(c.URIs, c.DNSNames, c.IPAddresses, c.EmailAddresses)
	if b.CA {
		b.Warnings = append(pki.Flaws(c), verifiers.Objections(pki.Needs(c))...)
	} else if _, err := trust.LeafID(c); err != nil {
		b.find("%v", err)
	}
	b.checkPeriod(c.NotBefore, c.NotAfter, now)
	if a, err := ca.AttestationOf(c); err != nil {
		b.find("%v", err)
	} else if ca.IsMinted(c) {
		b.Attestation = "no: an admin has minted it"
	} else if a != nil {
		b.Attestation = fmt.Sprintf("token seen %s, cluster %s", text.Time(a.Time), a.Cluster)
		if a.Node != "" { // tokens that are bound to no pod have none
			b.Attestation += ", node " + a.Node
		}
	}
	return b
}

func inspectRequest(r *x509.CertificateRequest) block {
	b := block{Type: "request", Subject: r.Subject.String(), Key: keyName(r.PublicKey)}
	b.setNames(r.URIs, r.DNSNames, r.IPAddresses, r.EmailAddresses)
	if err := pki.CheckRequestSignature(r); err != nil {
		b.find("the signature does not verify: %v", err)
	}
	return b
}

func inspectCRL(l *x509.RevocationList, now time.Time) block {
	b := block{Type: "CRL", Issuer: l.Issuer.String(), ThisUpdate: new(l.ThisUpdate.UTC()),
		IssuerKey: fmt.Sprintf("%x", l.AuthorityKeyId)}
	if l.Number != nil {
		b.Number = l.Number.String()
	}
	for _, e := range l.RevokedCertificateEntries {
		serial := fmt.Sprintf("%x", e.SerialNumber.Bytes())
		b.Revoked = append(b.Revoked, entry{serial, e.RevocationTime.UTC(), e.ReasonCode})
	}
	if l.NextUpdate.IsZero() {
		b.find("missing nextUpdate")
		return b
	}
	b.NextUpdate = new(l.NextUpdate.UTC())
	b.checkPeriod(l.ThisUpdate, l.NextUpdate, now)
	return b
}

func (b *block) checkPeriod(from, until, now time.Time) {
	if now.After(until) {
		b.find("expired")
	} else if now.Before(from) {
		b.find("not yet valid")
	}
}

// find adds a finding: a reason for a validator to reject the object.
func (b *block) find(format string, args ...any) {
	b.Findings = append(b.Findings, fmt.Sprintf(format, args...))
}

func (b *block) setNames(uris []*url.URL, dns []string, ips []net.IP, emails []string) {
	for _, u := range uris {
		if u.Scheme == "spiffe" && b.SPIFFEID == "" {
			b.SPIFFEID = u.String()
		} else {
			b.Names = append(b.Names, u.String())
		}
	}
	b.Names = slices.Concat(b.Names, dns, collect.Map(ips, net.IP.String), emails)
}

func keyName(pub any) string {
	t, err := ca.TypeOf(pub)
	if err != nil {
		return err.Error()
	}
	return string(t)
}

// usages returns the key usages by their RFC 5280 names.
func usages(c *x509.Certificate) []string {
	var out []string
	for bit, name := range []string{"digitalSignature", "contentCommitment", "keyEncipherment", "dataEncipherment",
		"keyAgreement", "keyCertSign", "cRLSign", "encipherOnly", "decipherOnly"} {
		if c.KeyUsage&(1<<bit) != 0 {
			out = append(out, name)
		}
	}
	for _, u := range c.ExtKeyUsage {
		switch u {
		case x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageAny:
			out = append(out, u.String())
		default:
			out = append(out, fmt.Sprintf("extended key usage %d", u))
		}
	}
	for _, oid := range c.UnknownExtKeyUsage {
		out = append(out, oid.String())
	}
	return out
}

func (b block) print(out io.Writer) {
	fmt.Fprintln(out, process.Printable(b.Type))
	line := func(name, value string) {
		if value != "" {
			fmt.Fprintf(out, "  %-12s %s\n", name, process.Printable(value))
		}
	}
	line("SPIFFE ID", b.SPIFFEID)
	line("names", strings.Join(b.Names, ", "))
	line("subject", b.Subject)
	line("issuer", b.Issuer)
	line("serial", b.Serial)
	if b.NotBefore != nil && b.NotAfter != nil {
		line("valid", text.Time(*b.NotBefore)+" to "+text.Time(*b.NotAfter))
	} else if b.NotAfter != nil {
		line("valid", "until "+text.Time(*b.NotAfter))
	}
	line("audiences", strings.Join(b.Audiences, ", "))
	line("keys", strings.Join(b.Keys, ", "))
	line("refresh", b.RefreshHint)
	line("number", b.Number)
	if b.ThisUpdate != nil {
		valid := "from " + text.Time(*b.ThisUpdate)
		if b.NextUpdate != nil {
			valid = text.Time(*b.ThisUpdate) + " to " + text.Time(*b.NextUpdate)
		}
		line("valid", valid)
	}
	line("key", b.Key)
	line("usages", strings.Join(b.Usages, ", "))
	if b.CA {
		line("CA", "yes: it signs certificates")
	}
	line("key ID", b.SubjectKey)
	line("issuer key", b.IssuerKey)
	line("attested", b.Attestation)
	if b.ThisUpdate != nil && len(b.Revoked) == 0 {
		line("revoked", "none")
	}
	for _, e := range b.Revoked {
		revoked := e.Serial + " at " + text.Time(e.Time)
		if e.Reason != 0 {
			revoked += ", " + trust.ReasonName(e.Reason)
		}
		line("revoked", revoked)
	}
	for _, f := range b.Findings {
		line("finding", f)
	}
	for _, w := range b.Warnings {
		line("warning", w)
	}
}
