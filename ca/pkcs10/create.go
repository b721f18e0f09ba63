package pkcs10

import (
	"crypto"
	"crypto/rand"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"

	"github.com/chancery-project/chancery/ca/tbs"
)

// Create returns a request in DER whose only name is a URI. Unlike crypto/x509, it does not verify its own signature,
// which would triple the cost: the server does that.
func Create(key crypto.Signer, uri string) ([]byte, error) {
	algorithm, err := tbs.AlgorithmOf(key.Public())
	if err != nil {
		return nil, err
	}
	spki, err := tbs.Key(key.Public())
	if err != nil {
		return nil, err
	}
	const sequence, oid = cbasn1.SEQUENCE, cbasn1.OBJECT_IDENTIFIER
	names := element(sequence, element(cbasn1.Tag(6).ContextSpecific(), []byte(uri)))
	extension := element(sequence, element(oid, []byte(oidSAN)), element(cbasn1.OCTET_STRING, names))
	attribute := element(sequence,
		element(oid, []byte(oidExtensionRequest)), element(cbasn1.SET, element(sequence, extension)))
	info := element(sequence, element(cbasn1.INTEGER, []byte{0}), tbs.EmptyName, spki,
		element(cbasn1.Tag(0).ContextSpecific().Constructed(), attribute))
	signature, err := crypto.SignMessage(key, rand.Reader, info, algorithm.Hash)
	if err != nil {
		return nil, err
	}
	return tbs.Assemble(info, algorithm.ID, signature)
}

// element returns a DER element with a tag, whose content is the concatenation of contents.
func element(tag cbasn1.Tag, contents ...[]byte) []byte {
	var b cryptobyte.Builder
	b.AddASN1(tag, func(b *cryptobyte.Builder) {
		for _, c := range contents {
			b.AddBytes(c)
		}
	})
	return b.BytesOrPanic() // fails only above 4 GB
}
