package ceremony

import (
	"cmp"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

// Print describes every certificate and CRL exactly as Sign will sign it.
//
// A dry run prints placeholders for values that are not known yet: serial numbers, keys to be generated with their key
// IDs and subjects, and times that default to the moment of signing. Two dry runs of one file therefore print the same.
func (p *Plan) Print(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "Ceremony for trust domain %s: %s, output to the new directory %s\n",
		p.domain, text.Count(len(p.steps), "step"), p.config.Output)
	fmt.Fprintf(&b, "SHA-256 of the file: %s\n", p.options.Digest)
	for _, e := range p.config.Existing {
		cert := p.known[e.Name].cert
		fmt.Fprintf(&b, "\nExisting authority %s, in %s\n", e.Name, e.Certificate)
		line(&b, "subject", cert.Subject.String())
		line(&b, "valid", span(cert.NotBefore, cert.NotAfter))
		line(&b, "key", keyText(cert))
		line(&b, "key ID", pki.ID(cert))
		if e.Key == "" {
			line(&b, "signs", "nothing: no key provided")
		} else {
			line(&b, "signs", "with the key in "+e.Key)
		}
	}
	for i, s := range p.steps {
		fmt.Fprintf(&b, "\nStep %d: %s, %s, output to %s.pem\n", i+1, s.Name, kindNames[s.Kind], s.Name)
		if s.Kind == kindCRL {
			p.printCRL(&b, s)
		} else {
			p.printCertificate(&b, s)
		}
	}
	for _, warning := range p.warnings() {
		fmt.Fprintf(&b, "\nWarning: %s.\n", warning)
	}
	out := b.String()
	if p.options.Log == nil {
		out = p.withoutMadeKeys(out) + "\n" +
			"Dry run: nothing was signed, logged or written. Run with --sign to perform these steps.\n"
	}
	_, err := io.WriteString(w, out)
	return err
}

var kindNames = map[string]string{kindRoot: "a root", kindIssuer: "an issuer", kindCross: "a cross-certificate", kindCRL: "a CRL"}

// withoutMadeKeys replaces the IDs of generated keys with placeholders, because a dry run discards those keys.
func (p *Plan) withoutMadeKeys(out string) string {
	for _, s := range p.steps {
		if s.made.key == nil || s.Key.File != "" {
			continue
		}
		id := hex.EncodeToString(s.made.draft.Certificate().SubjectKeyId)
		out = strings.ReplaceAll(out, id, "<ID of "+s.Name+"-key.pem>")
		out = strings.ReplaceAll(out, id[:12], "<ID of "+s.Name+"-key.pem>") // in subjects
	}
	return out
}

func (p *Plan) printCertificate(b *strings.Builder, s *step) {
	c := s.made.draft.Certificate()
	line(b, "version", strconv.Itoa(c.Version))
	line(b, "serial", p.serialText(c))
	line(b, "signature", c.SignatureAlgorithm.String()+by(s))
	line(b, "issuer", c.Issuer.String())
	line(b, "subject", c.Subject.String())
	if s.Kind == kindCross {
		line(b, "", "the same subject and key as "+s.Of)
	}
	if p.options.Log == nil && s.NotBefore == "" {
		line(b, "valid", fmt.Sprintf("from the time of signing minus %s to %s",
			text.Duration(ca.DefaultBackdate), text.Time(c.NotAfter)))
	} else {
		line(b, "valid", span(c.NotBefore, c.NotAfter))
	}
	key := keyText(c)
	switch {
	case s.Key == nil:
	case s.Key.Request != "":
		key += ", from the request in " + s.Key.Request
	case s.Key.File != "":
		key += ", in " + s.Key.File
	default:
		key += ", generated and written to " + s.Name + "-key.pem with mode 0600"
	}
	line(b, "key", key)
	line(b, "SPIFFE ID", c.URIs[0].String())
	pathLen := "unlimited path length"
	if c.MaxPathLen >= 0 {
		pathLen = fmt.Sprintf("path length %d", c.MaxPathLen)
	}
	line(b, "CA", fmt.Sprintf("%v, %s", c.IsCA, pathLen))
	line(b, "key usage", strings.Join(usages(c.KeyUsage), ", "))
	line(b, "key ID", pki.ID(c))
	line(b, "issuer key", hex.EncodeToString(c.AuthorityKeyId))
	line(b, "extensions", strings.Join(extensions(c), ", "))
}

// usages names all bits of a key usage (RFC 5280 section 4.2.1.3), not only those that are expected.
func usages(u x509.KeyUsage) []string {
	var out []string
	for bit, name := range []string{"digitalSignature", "contentCommitment", "keyEncipherment", "dataEncipherment", "keyAgreement",
		"keyCertSign", "cRLSign", "encipherOnly", "decipherOnly"} {
		if u&(1<<bit) != 0 {
			out = append(out, name)
		}
	}
	return out
}

// extensions names every extension, and unexpected ones by their OID.
func extensions(c *x509.Certificate) []string {
	names := map[string]string{
		tbs.OIDKeyUsage.String(): "key usage", tbs.OIDBasic.String(): "basic constraints", tbs.OIDSKI.String(): "key ID",
		tbs.OIDAKI.String(): "issuer key", tbs.OIDSAN.String(): "SPIFFE ID",
	}
	var out []string
	for _, e := range c.Extensions {
		name := cmp.Or(names[e.Id.String()], e.Id.String())
		if e.Critical {
			name += " (critical)"
		}
		out = append(out, name)
	}
	return out
}

func (p *Plan) serialText(c *x509.Certificate) string {
	if p.options.Log == nil {
		return "generated at signing: 20 octets, 128 random bits"
	}
	return hex.EncodeToString(c.SerialNumber.Bytes())
}

// by says whose key signs a step.
func by(s *step) string {
	if s.Kind == kindRoot {
		return ", self-signed"
	}
	return " by " + s.By
}

func (p *Plan) printCRL(b *strings.Builder, s *step) {
	c := s.made.draft.CRL()
	line(b, "version", "2")
	line(b, "number", c.Number.String())
	line(b, "signature", s.made.draft.CRL().SignatureAlgorithm.String()+by(s))
	line(b, "issuer", c.Issuer.String())
	if p.options.Log == nil && s.ThisUpdate == "" {
		line(b, "valid", "from the time of signing to "+text.Time(c.NextUpdate))
	} else {
		line(b, "valid", span(c.ThisUpdate, c.NextUpdate))
	}
	line(b, "issuer key", hex.EncodeToString(c.AuthorityKeyId))
	if len(c.RevokedCertificateEntries) == 0 {
		line(b, "revoked", "none")
	}
	for _, e := range c.RevokedCertificateEntries {
		entry := hex.EncodeToString(e.SerialNumber.Bytes()) + " at " + text.Time(e.RevocationTime)
		if e.ReasonCode != 0 {
			entry += ", " + reasonName(e.ReasonCode)
		}
		line(b, "revoked", entry)
	}
}

// reasonName returns the name that a ceremony file uses for a CRL reason code, or "" for none.
func reasonName(code int) string {
	for name, c := range reasons {
		if c == code {
			return name
		}
	}
	return ""
}

// line adds one property. It replaces unprintable characters, because names come from untrusted files.
func line(b *strings.Builder, name, value string) {
	value = text.ReplaceUnprintable(value, '\uFFFD')
	fmt.Fprintf(b, "  %-10s  %s\n", name, value)
}

func keyText(c *x509.Certificate) string {
	t, err := ca.TypeOf(c.PublicKey)
	if err != nil {
		return err.Error()
	}
	return string(t)
}

func span(from, to time.Time) string {
	return fmt.Sprintf("from %s to %s (%.0f days)", text.Time(from), text.Time(to), to.Sub(from).Hours()/24)
}
