package pki

import (
	"cmp"
	"encoding/asn1"
	"fmt"
	"net/netip"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

// attributeNames are OpenSSL's. crypto/x509/pkix lacks some common ones, such as emailAddress and DC.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "serialNumber", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST",
	"2.5.4.9": "street", "2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "title", "2.5.4.13": "description",
	"2.5.4.17": "postalCode", "2.5.4.42": "GN", "1.2.840.113549.1.9.1": "emailAddress",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// DescribeAttribute formats the octets of an untrusted subject attribute for a message, such as "CN=web" in quotes.
func DescribeAttribute(oid, value []byte) string {
	b := cryptobyte.NewBuilder(nil)
	b.AddASN1(cbasn1.OBJECT_IDENTIFIER, func(b *cryptobyte.Builder) { b.AddBytes(oid) })
	name := fmt.Sprintf("(%x)", oid)
	var id asn1.ObjectIdentifier
	if in := cryptobyte.String(b.BytesOrPanic()); in.ReadASN1ObjectIdentifier(&id) {
		name = cmp.Or(attributeNames[id.String()], id.String())
	}
	return fmt.Sprintf("%q", fmt.Sprintf("%.40s=%.80s", name, value))
}

// DescribeSAN formats an untrusted GeneralName (RFC 5280 section 4.2.1.6) other than a URI for a message.
func DescribeSAN(tag cbasn1.Tag, value []byte) string {
	switch ip, isIP := netip.AddrFromSlice(value); {
	case tag == 0x81: // rfc822Name
		return fmt.Sprintf("the email address %.80q", value)
	case tag == 0x82: // dNSName
		return fmt.Sprintf("the DNS name %.80q", value)
	case tag == 0x87 && isIP: // iPAddress
		return "the IP address " + ip.String()
	}
	return cmp.Or(map[cbasn1.Tag]string{
		0xa0: "an otherName, such as a UPN", 0xa3: "an X.400 address", 0xa4: "a directory name",
		0xa5: "an EDI party name", 0x88: "a registered ID",
	}[tag], "a malformed subject alternative name")
}
