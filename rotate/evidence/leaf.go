package evidence

import (
	"strconv"
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Leaf is an issued certificate.
type Leaf struct {
	Issuer     string // ID in hex, as in the document
	Serial     string // hex
	Generation uint64 // of the bundle in the response
	NotAfter   time.Time
}

// key is delivered.IssuerKey for the leaf's issuer. An invalid ID gives 0, which matches any issuer.
func (l Leaf) key() uint64 {
	x, err := strconv.ParseUint((l.Issuer + "0000000000000000")[:16], 16, 64)
	if err != nil {
		return 0
	}
	return max(x, 1)
}

// leaf is the compact form of an issued certificate: its delivered.IssuerKey, its expiry, and when it was issued or
// reported.
type leaf struct {
	issuer uint64
	until  uint32
	at     int64
}

// serialKey shortens a serial to its last 64 bits, which are unpredictable.
func serialKey(hex string) uint64 {
	x, _ := strconv.ParseUint(hex[max(0, len(hex)-16):], 16, 64) // 0 if it is invalid
	return x
}

func formatSeconds(end uint32) string { return text.Time(time.Unix(int64(end), 0)) }

func formatMillis(at int64) string { return text.Time(time.UnixMilli(at)) }
