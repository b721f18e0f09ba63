package certmanager

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"slices"
	"strconv"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// The reasons of a request's condition Ready.
const (
	reasonPending = "Pending"
	reasonIssued  = "Issued"
	reasonFailed  = "Failed"
)

const notApproved = "it is not approved; issuerRef needs the kind " + IssuerKind + ", and cert-manager's approver " +
	"needs the verb approve on the signers clusterissuers.chancery.dev/*"

const (
	// maxCSR bounds the encoded CSR that is kept. A longer one is cut, and then refused as invalid.
	maxCSR = 64 << 10
	// maxShared bounds the cache of parsed CA certificates.
	maxShared = 1000
)

// Request is a CertificateRequest. It is immutable.
type Request struct {
	Namespace, Name, UID string
	// Certificate is the name of the Certificate that controls it, or "".
	Certificate string
	// Spec is nil unless the request is for Chancery, is approved, and has no final answer.
	Spec *Spec

	owner    owner
	revision int
	created  time.Time
	ours     bool
	answered bool    // it has a certificate, from whichever issuer
	secret   *Secret // that certificate, if it is Chancery's and can be parsed
	refusal  *Refusal

	// Only with a Spec, for the update of the status.
	version    string
	conditions conditions
}

// Spec is what a request asks for. A tenant may have written all of it.
type Spec struct {
	IssuerKind, IssuerName string
	CSR                    []byte // PEM
	Duration               string
	IsCA                   bool
	Usages                 []string
	// User created the request. That is cert-manager itself, unless the request is forged.
	User string
}

// owner identifies a Certificate. It has the namespace, because a tenant can write any UID into an owner reference.
type owner struct{ namespace, uid string }

// parser reduces objects to records. The records share the CA certificates that they have in common.
type parser struct {
	mu     sync.Mutex
	shared map[string]*x509.Certificate // by DER
}

func (p *parser) request(in runtime.Object) *Request {
	o := in.(*requestObject)
	r := &Request{
		Namespace: o.Namespace, Name: o.Name, UID: string(o.UID), created: o.CreationTimestamp.Time,
		ours: o.Spec.IssuerRef.ours(), answered: o.Status.Certificate != "",
	}
	if ref := metav1.GetControllerOf(o); ref != nil && ref.Kind == "Certificate" && ref.APIVersion == apiVersion {
		r.Certificate = text.Clip(ref.Name, 253)
		r.owner = owner{o.Namespace, text.Clip(string(ref.UID), 100)}
		r.revision, _ = strconv.Atoi(o.Annotations[group+"/certificate-revision"])
	}
	all := o.Status.Conditions
	switch ready := all.of("Ready"); {
	case !r.ours:
	case r.answered:
		r.secret = p.secret(o, ready)
	case all.of("Denied").holds():
		r.refusal = all.of("Denied").refusal(r.Name, true)
		r.refusal.Message = "an approver denied it: " + r.refusal.Message
	case ready.Reason == reasonFailed:
		r.refusal = ready.refusal(r.Name, true)
	case !all.of("Approved").holds():
		r.refusal = &Refusal{Request: r.Name, Since: r.created, Message: notApproved}
	case o.DeletionTimestamp == nil:
		if ready.Reason == reasonPending {
			r.refusal = ready.refusal(r.Name, false)
		}
		r.version = o.ResourceVersion
		r.conditions = all
		r.Spec = &Spec{
			IssuerKind: o.Spec.IssuerRef.Kind, IssuerName: o.Spec.IssuerRef.Name, Duration: o.Spec.Duration,
			CSR: decode(text.Clip(o.Spec.Request, maxCSR)), IsCA: o.Spec.IsCA, Usages: o.Spec.Usages,
			User: text.Clip(o.Spec.Username, 256),
		}
	}
	return r
}

// secret describes what cert-manager copies from a signed request into the Secret. It is nil for an invalid status.
func (p *parser) secret(o *requestObject, ready condition) *Secret {
	block, rest := pem.Decode(decode(o.Status.Certificate))
	if block == nil {
		return nil
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil
	}
	id, err := trust.LeafID(leaf)
	if err != nil {
		return nil
	}
	return &Secret{
		ID: id, Serial: leaf.SerialNumber, IssuerKeyID: slices.Clone(leaf.AuthorityKeyId), DNSNames: leaf.DNSNames,
		CommonName: leaf.Subject.CommonName, NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter,
		Chain: p.certificates(rest), Roots: p.certificates(decode(o.Status.CA)),
		Signed: ready.LastTransitionTime.time(), Message: printable(ready.Message),
	}
}

// certificates parses CA certificates in PEM. It skips invalid ones, as the API server does in a caBundle.
func (p *parser) certificates(data []byte) (all []*x509.Certificate) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		c := p.shared[string(block.Bytes)]
		if c == nil {
			var err error
			if c, err = x509.ParseCertificate(block.Bytes); err != nil {
				continue
			}
			if p.shared == nil || len(p.shared) >= maxShared {
				p.shared = map[string]*x509.Certificate{}
			}
			p.shared[string(block.Bytes)] = c
		}
		all = append(all, c)
	}
	return all
}

// decode returns nil for invalid base64.
func decode(s string) []byte {
	data, err := base64.StdEncoding.DecodeString(s)
	if err != nil {
		return nil
	}
	return data
}
