package csr

import (
	"crypto"
	"encoding/pem"
	"fmt"
	"strings"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxCSR bounds a CSR in DER: an ML-DSA-87 request with a 2,048-byte ID has under 10 kB.
const maxCSR = 16 << 10

// decodePEM returns the DER of a PEM request.
func decodePEM(s string) ([]byte, *Denial) {
	if len(s) > 2*maxCSR { // before decoding
		return nil, badCSR("the CSR has %d bytes of PEM; the limit is %d", len(s), 2*maxCSR)
	}
	block, rest := pem.Decode([]byte(s))
	switch {
	case block == nil:
		return nil, badCSR("the CSR is not PEM; expected -----BEGIN CERTIFICATE REQUEST-----")
	case block.Type != "CERTIFICATE REQUEST" && block.Type != "NEW CERTIFICATE REQUEST":
		return nil, badCSR("the PEM block is a %.40q; expected a CERTIFICATE REQUEST", block.Type)
	case strings.TrimSpace(string(rest)) != "":
		return nil, badCSR("trailing data after the first PEM block; send one CSR")
	}
	return block.Bytes, nil
}

// parseCSR validates a DER request and returns its public key, the only part that is used. Any names must denote id, in
// one of the CA's trust domains; denotesID decides that for each name.
func parseCSR(der []byte, id trust.ID, denotesID func(name string) bool) (crypto.PublicKey, *Denial) {
	req, d := readCSR(der)
	if d == nil {
		d = checkPossession(req)
	}
	if d != nil {
		return nil, d
	}
	if err := checkNames(req, id, denotesID); err != nil {
		return nil, &Denial{Code: codes.PermissionDenied, Reason: ReasonCSRNames, Detail: err.Error()}
	}
	return req.PublicKey, nil
}

func readCSR(der []byte) (*pkcs10.Request, *Denial) {
	if len(der) == 0 || len(der) > maxCSR {
		return nil, badCSR("the CSR has %d bytes of DER; expected 1 to %d", len(der), maxCSR)
	}
	req, err := pkcs10.Parse(der)
	if err != nil {
		return nil, badCSR("cannot parse the CSR: %v", err)
	}
	return req, nil
}

// checkPossession verifies that the CSR is signed by its own key. It checks the key's type before the signature, whose
// cost grows with the key's size.
func checkPossession(req *pkcs10.Request) *Denial {
	if _, err := ca.TypeOf(req.PublicKey); err != nil {
		return badCSR("the CSR's key: %v", err)
	}
	if err := req.CheckSignature(); err != nil {
		return badCSR("the CSR's signature does not prove possession of its key: %v", err)
	}
	return nil
}

func badCSR(format string, args ...any) *Denial {
	return &Denial{Code: codes.InvalidArgument, Reason: ReasonCSR, Detail: fmt.Sprintf(format, args...)}
}

// checkNames accepts a request without names, or with the identity as the only URI SAN or as the common name. It
// ignores the empty organization that Istio's agents send.
func checkNames(req *pkcs10.Request, id trust.ID, denotesID func(name string) bool) error {
	for _, a := range req.Subject {
		if len(a.Value) == 0 {
			continue
		}
		isText := a.Tag == cbasn1.UTF8String || a.Tag == cbasn1.PrintableString || a.Tag == cbasn1.IA5String
		if !isText || !denotesID(string(a.Value)) {
			return fmt.Errorf("the CSR's subject has %s; leave the subject empty, the identity is %s",
				pki.DescribeAttribute(a.OID, a.Value), id)
		}
	}
	if req.SAN == nil {
		return nil
	}
	return onlyURI(req.SAN, id, denotesID)
}

// onlyURI accepts subject alternative names that are at most one URI, which denotes id. It parses the extension itself,
// because crypto/x509 silently skips some name types, and drops an empty fragment and the scheme's case from URIs.
func onlyURI(value []byte, id trust.ID, denotesID func(name string) bool) error {
	der := cryptobyte.String(value)
	var names cryptobyte.String
	if !der.ReadASN1(&names, cbasn1.SEQUENCE) || !der.Empty() {
		return fmt.Errorf("cannot parse the CSR's subject alternative names")
	}
	for first := true; !names.Empty(); first = false {
		var name cryptobyte.String
		var tag cbasn1.Tag
		switch {
		case !names.ReadAnyASN1(&name, &tag):
			return fmt.Errorf("cannot parse the CSR's subject alternative names")
		case tag != cbasn1.Tag(6).ContextSpecific(): // uniformResourceIdentifier
			return fmt.Errorf("the CSR requests %s; only the SPIFFE ID as a URI is issued", pki.DescribeSAN(tag, name))
		case !denotesID(string(name)):
			return fmt.Errorf("the CSR requests the URI %.120q; the identity is %s", []byte(name), id)
		case !first:
			return fmt.Errorf("the CSR has more than one URI; an SVID has exactly one, %s", id)
		}
	}
	return nil
}
