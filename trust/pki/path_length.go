package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// CheckPathLength returns an error unless a number of further CAs can follow the first certificate of a path that ends
// with its root. The lowest of them is an issuer that Chancery names. The error says which certificates to ask for.
func CheckPathLength(path []*x509.Certificate, further int, trustDomain string) error {
	name := pkix.Name{CommonName: "..."}
	if len(trustDomain) <= 64 { // RFC 5280 appendix A.1, ub-organization-name
		name.Organization = []string{trustDomain}
	}
	subject, err := asn1.Marshal(name.ToRDNSequence())
	if err != nil {
		return err
	}
	var lacks []string
	for i, c := range slices.Backward(path) {
		if need := i + further; c.BasicConstraintsValid && c.MaxPathLen >= 0 && c.MaxPathLen < need {
			lacks = append(lacks, fmt.Sprintf("certificate %q has path length %d: ask for one with path length %d or more",
				c.Subject, c.MaxPathLen, need))
		}
		if checkSubjects(c, []*x509.Certificate{{RawSubject: subject}}) != nil {
			lacks = append(lacks, fmt.Sprintf("the name constraints of certificate %q exclude the subject %q: ask for "+
				"one that permits it", c.Subject, name))
		}
		if i == len(path)-1 && !SelfSigned(c) {
			lacks = append(lacks, fmt.Sprintf("root %q is not self-signed: ask for the chain up to the root of %q",
				c.Subject, c.Issuer))
		}
	}
	if len(lacks) == 0 {
		return nil
	}
	return errors.New(strings.Join(lacks, "; "))
}
