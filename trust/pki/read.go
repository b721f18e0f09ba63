package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/chancery-project/chancery/internal/infile"
)

// MaxFileSize bounds a file of certificates or keys.
const MaxFileSize = 1 << 20

var (
	// marker matches a line such as "-----BEGIN CERTIFICATE-----". Its second group is the label.
	marker = regexp.MustCompile(`-----(BEGIN|END) ([^-\r\n]{1,60})-----`)
	// escapes removes the line breaks of PEM that was copied from a JSON or YAML string.
	escapes = strings.NewReplacer(`\n`, "", `\r`, "")
)

// ErrNoObject is the error of Decode for data in none of its encodings.
var ErrNoObject = errors.New("no PEM block found, and the data is neither DER nor base64")

// ReadFile reads a file of at most MaxFileSize bytes. It follows symbolic links.
func ReadFile(path string) ([]byte, error) { return infile.Read(path, MaxFileSize) }

// IsBlank reports whether a file holds only white space, in any encoding that Decode reads.
func IsBlank(data []byte) bool {
	s, err := infile.Text(data)
	return err == nil && strings.TrimSpace(s) == ""
}

// Decode returns the objects in a file. It reads PEM with any line ends, indentation and surrounding text; DER, also
// padded with 00 or FF as in a TPM; and base64 of either. A damaged block is an error, so that no part of a file is
// skipped silently. Errors never quote the data.
func Decode(data []byte) ([]*pem.Block, error) {
	// The second round reads the result of decoding base64.
	for round := range 2 {
		if blocks := decodeDER(data); blocks != nil {
			return blocks, nil
		}
		s, err := infile.Text(data)
		if err != nil && round == 0 && afterHeader(data) == nil {
			return nil, err
		} else if err != nil { // such as damaged DER, which was never meant as text
			break
		}
		s = strings.ReplaceAll(s, "\u00a0", " ") // no-break spaces come from web pages
		if strings.Contains(s, "-----BEGIN") {
			return decodePEM(s)
		}
		if data, err = decodeBase64(s); err != nil {
			break
		}
	}
	return nil, ErrNoObject
}

// decodeBase64 decodes base64, ignoring white space and escaped line breaks.
func decodeBase64(s string) ([]byte, error) {
	return base64.StdEncoding.DecodeString(strings.Join(strings.Fields(escapes.Replace(s)), ""))
}

// decodePEM returns the blocks of a PEM text, with their labels normalized. Unlike encoding/pem, it fails at a damaged
// block instead of skipping it.
func decodePEM(s string) (blocks []*pem.Block, _ error) {
	for strings.Contains(s, "-----BEGIN") || strings.Contains(s, "-----END") {
		n := len(blocks) + 1
		m := marker.FindAllStringSubmatchIndex(s, 2)
		if len(m) < 2 {
			return nil, fmt.Errorf("PEM block %d does not decode; is the file cut off?", n)
		}
		begin := m[0]
		end := m[1]
		label := s[begin[4]:begin[5]]
		body := s[begin[1]:end[0]]
		der, err := decodeBase64(body)
		paired := strings.Index(s, "-----BEGIN") == begin[0] && s[end[0]:end[1]] == "-----END "+label+"-----"
		switch {
		case paired && strings.Contains(body, "Proc-Type: 4,ENCRYPTED"):
			label = "ENCRYPTED PRIVATE KEY"
			der = nil
		case !paired || err != nil:
			return nil, fmt.Errorf("PEM block %d does not decode; is it damaged?", n)
		case isPKCS7(der) && label != "CMS": // Microsoft's CAs label it CERTIFICATE
			label = "PKCS7"
		case label == "CERTIFICATE" || label == "X509 CERTIFICATE":
			label = "CERTIFICATE"
			var first asn1.RawValue
			if rest, err := asn1.Unmarshal(der, &first); err == nil && len(trimPadding(rest)) == 0 {
				der = first.FullBytes
			}
		case label == "TRUSTED CERTIFICATE": // OpenSSL's trust settings follow the certificate
			var first asn1.RawValue
			if _, err := asn1.Unmarshal(der, &first); err == nil {
				label = "CERTIFICATE"
				der = first.FullBytes
			}
		}
		blocks = append(blocks, &pem.Block{Type: label, Bytes: der})
		s = s[end[1]:]
	}
	return blocks, nil
}

// decodeDER returns nil unless data is a series of known DER objects.
func decodeDER(data []byte) (blocks []*pem.Block) {
	for len(bytes.TrimSpace(data)) > 0 {
		var v asn1.RawValue
		rest, err := asn1.Unmarshal(data, &v)
		if err != nil || data[0] != 0x30 { // 0x30 is the tag of a SEQUENCE
			return nil
		}
		label := labelOf(v)
		if label == "" {
			return nil
		}
		blocks = append(blocks, &pem.Block{Type: label, Bytes: v.FullBytes})
		data = trimPadding(rest)
	}
	return blocks
}

// trimPadding removes the bytes that fill the rest of a TPM's NV index.
func trimPadding(data []byte) []byte {
	for len(data) > 0 && (data[0] == 0 || data[0] == 0xff) {
		data = data[1:]
	}
	return data
}

// afterHeader returns what follows the tag and length of a SEQUENCE, or nil. The length may be indefinite, as in BER.
func afterHeader(der []byte) []byte {
	if len(der) < 2 || der[0] != 0x30 {
		return nil
	}
	// A length byte above 0x80 gives, in its low bits, the number of further length bytes.
	return der[min(len(der), 2+max(0, int(der[1])-0x80)):]
}

// isPKCS7 reports whether der is a SEQUENCE that begins with an OID under 1.2.840.113549.1.7, a PKCS #7 content type.
func isPKCS7(der []byte) bool {
	return bytes.HasPrefix(afterHeader(der), []byte("\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07"))
}

// labelOf returns the PEM label for a DER object, or "" if its type is unknown.
func labelOf(v asn1.RawValue) string {
	ok := func(_ any, err error) bool { return err == nil }
	_, _, isMLDSA := mldsaContent(v.FullBytes)
	switch der := v.FullBytes; {
	case ok(x509.ParseCertificate(der)):
		return "CERTIFICATE"
	case ok(ParseAnyCRL(der)):
		return "X509 CRL"
	case ok(x509.ParseCertificateRequest(der)):
		return "CERTIFICATE REQUEST"
	// It begins with a certificate's version field but does not parse. The caller's parser will say what is wrong.
	case bytes.HasPrefix(afterHeader(v.Bytes), []byte("\xa0\x03\x02\x01")):
		return "CERTIFICATE"
	case ok(x509.ParsePKCS8PrivateKey(der)) || isMLDSA:
		return "PRIVATE KEY"
	case ok(x509.ParseECPrivateKey(der)):
		return "EC PRIVATE KEY"
	case ok(x509.ParsePKCS1PrivateKey(der)):
		return "RSA PRIVATE KEY"
	case isPKCS7(der):
		return "PKCS7"
	case bytes.HasPrefix(v.Bytes, []byte("\x02\x01\x03\x30")): // a PFX begins with version 3 and a SEQUENCE
		return "PKCS12"
	}
	return ""
}

// ConversionHint returns how to unpack a container with this PEM label, to append to an error, or "".
func ConversionHint(label string) string {
	return map[string]string{
		"PKCS7":  "; unpack it with `openssl pkcs7 -print_certs`, and add `-inform DER` for a binary file",
		"PKCS12": "; unpack it with `openssl pkcs12 -noenc`",
	}[label]
}
