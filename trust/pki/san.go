package pki

import (
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

var oidSAN = asn1.ObjectIdentifier{2, 5, 29, 17}

// URISAN returns a certificate's only URI SAN, byte for byte. crypto/x509 parses URIs with net/url, which drops the
// scheme's case and an empty fragment, so two different certificates would have the same identity.
func URISAN(cert *x509.Certificate) (string, error) {
	var uris []string
	for _, e := range cert.Extensions {
		if !e.Id.Equal(oidSAN) { // there is one at most, or it would not have parsed
			continue
		}
		der := cryptobyte.String(e.Value)
		names := cryptobyte.String(nil)
		if !der.ReadASN1(&names, cbasn1.SEQUENCE) || !der.Empty() {
			return "", errors.New("certificate has malformed subject alternative names")
		}
		for !names.Empty() {
			var name cryptobyte.String
			var tag cbasn1.Tag
			if !names.ReadAnyASN1(&name, &tag) {
				return "", errors.New("certificate has malformed subject alternative names")
			}
			if tag == cbasn1.Tag(6).ContextSpecific() {
				uris = append(uris, string(name))
			}
		}
	}
	if len(uris) != 1 {
		return "", fmt.Errorf("certificate has %d URI SANs; an SVID has exactly one (X509-SVID section 2)", len(uris))
	}
	return uris[0], nil
}
