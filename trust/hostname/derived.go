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
// No path, host name or chosen common name has a colon. A path that is too long, or that has capitals, which some
// programs ignore, ends in two colons and its digest. No other name has two in a row, because no segment is empty.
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
