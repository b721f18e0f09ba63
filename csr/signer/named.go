package signer

import (
	"context"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Named is an approved CertificateSigningRequest. It is called so because it names its identity, whereas a
// PodCertificateRequest gets that of its pod.
type Named struct {
	Object   string   // name and UID of the request, for the audit log
	User     string   // its creator, as authenticated by the API server
	Request  []byte   // PKCS #10 in PEM
	Usages   []string // as named in the Kubernetes API
	Lifetime time.Duration
}

// allowedUsages are those of a workload certificate. It has key encipherment only with an RSA key, and if the profile
// allows it.
var allowedUsages = []string{"digital signature", "key encipherment", "server auth", "client auth"}

// Named decides on an approved CertificateSigningRequest and signs it. This is the only case in which the identity
// comes from the CSR, limited to what the config allows the requester.
func (s *Signer) Named(ctx context.Context, n Named) (*Signed, *Refusal) {
	who := audit.Requester{
		Method: "CertificateSigningRequest", User: n.User, Cluster: s.config.Cluster,
		CredentialID: "CertificateSigningRequest " + n.Object,
	}
	signed, requested, r := s.named(ctx, n, who)
	if r != nil {
		s.refusals.Add(r, requested, who)
	}
	return signed, r
}

// named does the work of Named. requested is the identity that the CSR names, if it got that far, for the audit log.
func (s *Signer) named(ctx context.Context, n Named, who audit.Requester) (_ *Signed, requested string, _ *Refusal) {
	allowed := s.config.Requesters[n.User]
	if allowed == nil {
		return nil, "", Permanent(ReasonRequester,
			"user %.200q may not use this signer: it is not listed under signing.csrSigner.requesters in the "+
				"server's config", n.User)
	}
	for _, u := range n.Usages {
		if !slices.Contains(allowedUsages, u) {
			return nil, "", Permanent(ReasonUsages, "usage %.100q is not allowed; the allowed usages are %s",
				u, strings.Join(allowedUsages, ", "))
		}
	}
	id, req, r := parseNamed(n.Request)
	if r != nil {
		return nil, "", r
	}
	switch {
	case id.Reserved():
		return nil, id.String(), Permanent(ReasonNames,
			"paths under /chancery/ are reserved; %s is never issued this way", id)
	case !allowed.AllowsPath(id):
		return nil, id.String(), Permanent(ReasonNames,
			"user %.200q may not request %s: its ids in signing.csrSigner.requesters do not match it", n.User, id)
	}
	ttl := n.Lifetime
	if ttl > 0 {
		ttl = max(ttl, ca.MinTTL)
	}
	signed, r := s.sign(ctx, issueRequest{
		id: id, exact: true, key: req.PublicKey, ttl: ttl, root: s.config.Root, requester: who, node: s.config.Cluster,
	})
	if r != nil && r.Reason == csr.ReasonIdentity { // such as another trust domain; the request cannot change
		r = Permanent(ReasonNames, "%s", r.Detail)
	}
	return signed, id.String(), r
}

// ParsePEM parses a request for a leaf certificate, and checks its proof of possession. keyRemedy ends the refusal of
// an unsupported key.
func ParsePEM(text []byte, keyRemedy string) (*pkcs10.Request, *Refusal) {
	if len(text) > 2*maxCSR { // bound the decoder's work
		return nil, Permanent(ReasonRequest, "spec.request has %d bytes of PEM; the limit is %d", len(text), 2*maxCSR)
	}
	block, rest := pem.Decode(text)
	if block == nil || block.Type != "CERTIFICATE REQUEST" || strings.TrimSpace(string(rest)) != "" {
		return nil, Permanent(ReasonRequest, "spec.request must be one PEM block of type CERTIFICATE REQUEST")
	}
	req, r := parse(block.Bytes, keyRemedy)
	if r != nil {
		return nil, r
	}
	if err := rejectCA(block.Bytes); err != nil {
		return nil, Permanent(ReasonRequest, "%v", err)
	}
	return req, nil
}

// parseNamed parses a PEM request that names exactly one SPIFFE ID.
func parseNamed(text []byte) (trust.ID, *pkcs10.Request, *Refusal) {
	req, r := ParsePEM(text, keyTypeRemedy)
	if r != nil {
		return trust.ID{}, nil, r
	}
	names, err := namesOf(req)
	switch {
	case err != nil:
		return trust.ID{}, nil, Permanent(ReasonNames, "%v", err)
	case len(names) != 1:
		return trust.ID{}, nil, Permanent(ReasonNames,
			"the request has %d URIs; an SVID has exactly one, its SPIFFE ID", len(names))
	}
	id, err := trust.ParseID(names[0])
	if err != nil {
		return trust.ID{}, nil, Permanent(ReasonNames, "%v", err)
	}
	return id, req, nil
}

// rejectCA refuses a request for a CA certificate. The extension would be ignored anyway, but the requester should
// know.
func rejectCA(der []byte) error {
	x, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return fmt.Errorf("cannot parse the PKCS #10 request: %w", err)
	}
	for _, e := range x.Extensions {
		if !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 19}) { // basicConstraints
			continue
		}
		var constraints struct {
			IsCA       bool `asn1:"optional"`
			MaxPathLen int  `asn1:"optional,default:-1"`
		}
		if rest, err := asn1.Unmarshal(e.Value, &constraints); err != nil || len(rest) > 0 || constraints.IsCA {
			return errors.New(
				"the request asks for a CA certificate (basicConstraints), which this signer does not issue")
		}
	}
	return nil
}

// namesOf returns the URIs in a request, and an error if it has any other name. It accepts empty subject values,
// because Istio's requests have an empty organization.
func namesOf(req *pkcs10.Request) (uris []string, err error) {
	for _, a := range req.Subject {
		if len(a.Value) > 0 {
			return nil, fmt.Errorf("the request's subject has %s; leave the subject empty",
				pki.DescribeAttribute(a.OID, a.Value))
		}
	}
	names, err := AlternativeNames(req)
	for _, name := range names {
		switch {
		case name.Tag != TagURI:
			return nil, fmt.Errorf("the request asks for %s; only a SPIFFE ID as a URI is issued",
				pki.DescribeSAN(name.Tag, name.Value))
		case len(uris) > 0:
			return nil, errors.New("the request has more than one URI; an SVID has exactly one")
		}
		uris = append(uris, string(name.Value))
	}
	return uris, err
}

// GeneralName is a subject alternative name, as a request has it.
type GeneralName struct {
	Tag   cbasn1.Tag
	Value []byte
}

// The tags of a GeneralName (RFC 5280 section 4.2.1.6).
const (
	TagDNS cbasn1.Tag = 0x82
	TagURI cbasn1.Tag = 0x86
	TagIP  cbasn1.Tag = 0x87
)

// AlternativeNames returns all SANs of a request. crypto/x509 would silently skip some types.
func AlternativeNames(req *pkcs10.Request) (all []GeneralName, _ error) {
	if req.SAN == nil {
		return nil, nil
	}
	malformed := errors.New("cannot parse the request's subject alternative names")
	der := cryptobyte.String(req.SAN)
	var names cryptobyte.String
	if !der.ReadASN1(&names, cbasn1.SEQUENCE) || !der.Empty() {
		return nil, malformed
	}
	for !names.Empty() {
		var name GeneralName
		if !names.ReadAnyASN1((*cryptobyte.String)(&name.Value), &name.Tag) {
			return nil, malformed
		}
		all = append(all, name)
	}
	return all, nil
}
