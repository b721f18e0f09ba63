package federation

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// ParseBundle parses a SPIFFE bundle in JSON, or roots in any form of a CA's files. Text may be in UTF-8 or UTF-16,
// with a byte order mark.
func ParseBundle(td trust.Domain, data []byte) (*spiffebundle.Bundle, error) {
	content := strings.TrimSpace(pki.Text(data))
	_, notRoots := pki.Decode(data)
	switch {
	case notRoots == nil || strings.Contains(content, "-----BEGIN "):
		return spiffebundle.ParsePEM(td, data)
	case strings.HasPrefix(content, "{"):
		return spiffebundle.Parse(td, []byte(content))
	}
	return nil, fmt.Errorf("bundle of %s: expected a JSON object, or roots in PEM, DER or base64", td)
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
