package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"
)

// This file has the name constraints that OpenSSL and Envoy enforce more strictly than crypto/x509.

var oidNameConstraints = asn1.ObjectIdentifier{2, 5, 29, 30}

// checkURIs applies RFC 5280 section 4.2.1.10: a constraint names one host or, with a leading dot, its subdomains.
func checkURIs(c *x509.Certificate, below []*x509.Certificate, trustDomain string) error {
	hosts := []string{trustDomain}
	for _, b := range below {
		for _, u := range b.URIs {
			hosts = append(hosts, strings.ToLower(u.Hostname()))
		}
	}
	for _, host := range hosts {
		matches := func(constraint string) bool {
			constraint = strings.ToLower(constraint)
			return host == constraint || (strings.HasPrefix(constraint, ".") && strings.HasSuffix(host, constraint))
		}
		switch {
		case host == "": // no trust domain was given, or the URI has no host
		case len(c.PermittedURIDomains) > 0 && !slices.ContainsFunc(c.PermittedURIDomains, matches):
			return fmt.Errorf("its name constraints permit URIs of %v only, not of %s", c.PermittedURIDomains, host)
		case slices.ContainsFunc(c.ExcludedURIDomains, matches):
			return fmt.Errorf("its name constraints exclude URIs of %s", host)
		}
	}
	return nil
}

const tagDirectoryName = 4 // of a GeneralName

type nameConstraints struct {
	Permitted []subtree `asn1:"optional,tag:0"`
	Excluded  []subtree `asn1:"optional,tag:1"`
}

type subtree struct{ Base asn1.RawValue }

func isDirectory(s subtree) bool { return s.Base.Tag == tagDirectoryName }

// checkSubjects applies directory name constraints to the CAs below c. SVIDs have no subject, so they are exempt.
func checkSubjects(c *x509.Certificate, below []*x509.Certificate) error {
	var constraints nameConstraints
	if err := readExtension(c, oidNameConstraints, &constraints); err != nil {
		return err
	}
	for _, b := range below {
		matches := func(s subtree) bool {
			return isDirectory(s) && strings.HasPrefix(canonical(b.RawSubject), canonical(s.Base.Bytes))
		}
		if slices.ContainsFunc(constraints.Excluded, matches) ||
			(slices.ContainsFunc(constraints.Permitted, isDirectory) &&
				!slices.ContainsFunc(constraints.Permitted, matches)) {
			return fmt.Errorf("its name constraints do not permit the subject %q", b.Subject)
		}
	}
	return nil
}

// canonical renders a DER name with one line for each RDN, ignoring case, spacing and string types.
func canonical(der []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return string(der)
	}
	var out strings.Builder
	for _, rdn := range name {
		for _, a := range rdn {
			fmt.Fprintf(&out, "%s=%q", a.Type, strings.Fields(strings.ToLower(fmt.Sprint(a.Value))))
		}
		out.WriteByte('\n')
	}
	return out.String()
}

// ConstrainsSubjects reports whether a CA has directory name constraints, from which only an empty subject is exempt.
func ConstrainsSubjects(c *x509.Certificate) bool {
	var constraints nameConstraints
	err := readExtension(c, oidNameConstraints, &constraints)
	return err != nil || slices.ContainsFunc(append(constraints.Permitted, constraints.Excluded...), isDirectory)
}

// ConstrainsDNS reports whether a CA has DNS name constraints.
func ConstrainsDNS(c *x509.Certificate) bool {
	return len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains) > 0
}
