package hostname

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

const (
	// derivedPrefix keeps a derived name apart from Kubernetes' "system:" users, whatever the path.
	derivedPrefix = "spiffe"
	maxDerived    = 63 // PostgreSQL's limit for a role
	digestBytes   = 16
)

// Derive returns the common name for the path of a SPIFFE ID, such as spiffe:ns:shop:sa:web for /ns/shop/sa/web.
// Databases store these names, so the result must never change.
//
// Two paths never get the same name, and no derived name equals a host name or a chosen common name, because none of
// those has a colon. If the name would be too long, or has capitals, which some programs ignore, it is shortened, put
// in lower case, and ended with two colons and the path's digest. No other name has two colons in a row, because no
// segment is empty.
func Derive(path string) string {
	name := derivedPrefix + strings.ReplaceAll(path, "/", ":")
	lower := strings.ToLower(name)
	if len(name) <= maxDerived && name == lower {
		return name
	}
	sum := sha256.Sum256([]byte(path))
	suffix := "::" + hex.EncodeToString(sum[:digestBytes])
	return strings.TrimSuffix(lower[:min(len(lower), maxDerived-len(suffix))], ":") + suffix
}
