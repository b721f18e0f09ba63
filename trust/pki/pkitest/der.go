package pkitest

import (
	"strings"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"
)

// DER returns an element with any tag and contents, for inputs that no encoder would write.
func DER(tag byte, contents ...string) string {
	var b cryptobyte.Builder
	b.AddASN1(asn1.Tag(tag), func(b *cryptobyte.Builder) { b.AddBytes([]byte(strings.Join(contents, ""))) })
	return string(b.BytesOrPanic())
}
