package document

import (
	"slices"
	"time"
)

// JWTKey is a key that signs JWT-SVIDs.
type JWTKey struct {
	ID      string    `json:"id"`
	Public  []byte    `json:"public"` // PKIX
	Key     []byte    `json:"key"`    // sealed PKCS#8
	Created time.Time `json:"created"`
}

func (d *Document) hasJWTKeys() bool {
	for _, s := range d.Domains {
		if s != nil && len(s.JWTKeys) > 0 {
			return true
		}
	}
	return false
}

func cloneJWTKeys(keys []JWTKey) []JWTKey { return slices.Clone(keys) }
