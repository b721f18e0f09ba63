package federation

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// ParseBundle parses a file with a SPIFFE bundle in JSON, or with roots in PEM, DER or base64.
func ParseBundle(td trust.Domain, data []byte) (*spiffebundle.Bundle, error) {
	content, _ := infile.UTF8(data) // DER is not text; ParsePEM refuses other data with NUL bytes
	if content = bytes.TrimSpace(content); bytes.HasPrefix(content, []byte("{")) {
		b, err := spiffebundle.Parse(td, content)
		if err != nil && bytes.Contains(content, []byte("-----BEGIN CERTIFICATE")) {
			return nil, fmt.Errorf("bundle of %s: this is PEM inside JSON, not a SPIFFE bundle; extract the roots, "+
				"as with `jq -r .data.certificate` for Vault or `jq -r '.Roots[].RootCert'` for Consul", td)
		}
		return b, err
	}
	b, err := spiffebundle.ParsePEM(td, data)
	if errors.Is(err, pki.ErrNoObject) {
		return nil, fmt.Errorf("bundle of %s: expected a JSON object, or roots in PEM, DER or base64", td)
	}
	return b, err
}

// CheckUsable fails if a bundle can verify nothing, or may have lost its roots to a typo. Importing it would
// end the trust in its domain.
func CheckUsable(b *spiffebundle.Bundle, now time.Time) error {
	last := pki.LastToExpire(b.Roots)
	why := "it is empty"
	switch {
	case last == nil && len(b.Keys) > 0 && len(b.Ignored) > 0:
		return fmt.Errorf("the bundle of %s has no root, but an unusable entry that may be meant as one (%s); "+
			"correct or remove that entry", b.Domain, b.Ignored[0])
	case len(b.Keys) > 0 || (last != nil && now.Before(last.NotAfter)):
		return nil
	case last != nil:
		why = "its last root expired at " + text.Time(last.NotAfter)
	case len(b.Ignored) > 0:
		why = fmt.Sprintf("it may be a plain JWK Set, such as an OIDC provider's (%s)", b.Ignored[0])
	}
	return fmt.Errorf("the bundle of %s has no usable root or key: %s; import the domain's current SPIFFE bundle or "+
		"roots, or end the trust with `chancery trust forget %[1]s`", b.Domain, why)
}
