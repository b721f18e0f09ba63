package certmanager

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file reads what a request asks for, and refuses what no namespace may have.

const keyRemedy = "set privateKey to ECDSA with size 256 or 384, to RSA with size 2048 to 4096, or to Ed25519"

// maxNames bounds the work on a request. It leaves room for the short names that are left out.
const maxNames = 256

var (
	oidCommonName = []byte{0x55, 4, 3}
	// plainUsages are implied by the key's type. spareUsages are listed by some charts, and no TLS peer needs them.
	plainUsages = []string{"digital signature", "signing", "key encipherment"}
	spareUsages = []string{"key agreement", "data encipherment", "content commitment"}
)

// ask is a well-formed request for a TLS certificate.
type ask struct {
	key            crypto.PublicKey
	duration       time.Duration
	dns, uris      []string
	commonName     string
	server, client bool     // it lists the usage
	omitted        []string // describes what no certificate gets, and none needs
}

func parseAsk(spec *certmanager.Spec) (*ask, *signer.Refusal) {
	if spec.IssuerKind != certmanager.IssuerKind || spec.IssuerName != certmanager.IssuerName {
		return nil, signer.Permanent(signer.ReasonRequest, "there is no issuer %.80q of kind %.80q; set issuerRef to "+
			"{group: %s, kind: %s, name: %s}", spec.IssuerName, spec.IssuerKind,
			certmanager.IssuerGroup, certmanager.IssuerKind, certmanager.IssuerName)
	}
	if spec.IsCA {
		return nil, signer.Permanent(signer.ReasonUsages, "isCA is set, but a CA could sign any name, so none is "+
			"issued; point the Certificates below it at this issuer, or keep it on its own issuer")
	}
	a := &ask{duration: maxDuration} // cert-manager's default
	if spec.Duration != "" {
		var err error
		a.duration, err = time.ParseDuration(spec.Duration)
		if err != nil || a.duration <= 0 {
			return nil, signer.Permanent(signer.ReasonRequest, "duration %.80q is invalid; write it like 2160h",
				spec.Duration)
		}
	}
	if r := a.readUsages(spec.Usages); r != nil {
		return nil, r
	}
	req, r := signer.ParsePEM(spec.CSR, keyRemedy)
	if r != nil {
		return nil, r
	}
	a.key = req.PublicKey
	for _, attribute := range req.Subject {
		if bytes.Equal(attribute.OID, oidCommonName) && a.commonName == "" {
			a.commonName = string(attribute.Value)
		} else if len(attribute.Value) > 0 { // organizations are groups, such as system:masters
			a.omitted = append(a.omitted, pki.DescribeAttribute(attribute.OID, attribute.Value))
		}
	}
	names, err := signer.AlternativeNames(req)
	if err != nil {
		return nil, signer.Permanent(signer.ReasonRequest, "%v", err)
	}
	return a, a.readNames(names)
}

func (a *ask) readUsages(usages []string) *signer.Refusal {
	for _, u := range usages {
		switch {
		case u == "server auth":
			a.server = true
		case u == "client auth":
			a.client = true
		case slices.Contains(spareUsages, u):
			a.omitted = append(a.omitted, "the usage "+u)
		case !slices.Contains(plainUsages, u):
			return signer.Permanent(signer.ReasonUsages, "usage %.80q is not issued; remove it, and keep only digital "+
				"signature, key encipherment, server auth and client auth", u)
		}
	}
	return nil
}

func (a *ask) readNames(names []signer.GeneralName) *signer.Refusal {
	if len(names) > maxNames {
		return signer.Permanent(signer.ReasonNames, "the request has %d names, and the limit is %d; use a wildcard",
			len(names), maxNames)
	}
	for _, name := range names {
		switch ip, _ := netip.AddrFromSlice(name.Value); {
		case name.Tag == signer.TagDNS:
			a.dns = append(a.dns, string(name.Value))
		case name.Tag == signer.TagURI:
			a.uris = append(a.uris, string(name.Value))
		case name.Tag == signer.TagIP && ip.IsLoopback():
			a.omitted = append(a.omitted, ip.String())
		default:
			return signer.Permanent(signer.ReasonNames, "the request asks for %s, which no namespace owns; remove it, "+
				"and use dnsNames", pki.DescribeSAN(name.Tag, name.Value))
		}
	}
	return nil
}

// onlyUsage returns the one extended usage that the request lists, or 0 if it lists both or neither.
func (a *ask) onlyUsage() x509.ExtKeyUsage {
	switch {
	case a.server == a.client:
		return 0
	case a.server:
		return x509.ExtKeyUsageServerAuth
	}
	return x509.ExtKeyUsageClientAuth
}
