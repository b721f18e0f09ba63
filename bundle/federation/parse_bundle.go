package federation

import (
	"bytes"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// ParseBundle parses a SPIFFE bundle in JSON, or roots in PEM. Either may be in UTF-8 or UTF-16, with a byte order
// mark.
func ParseBundle(td trust.Domain, data []byte) (*spiffebundle.Bundle, error) {
	if data = []byte(pki.Text(data)); bytes.Contains(data, []byte("-----BEGIN ")) {
		return spiffebundle.ParsePEM(td, data)
	}
	return spiffebundle.Parse(td, data)
}
