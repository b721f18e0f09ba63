package certmanager

import (
	"crypto/x509"
	"math/big"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// The issuerRef with which a Certificate uses Chancery.
const (
	IssuerGroup = "chancery.dev"
	IssuerKind  = "ClusterIssuer"
	IssuerName  = "chancery"
)

// Snapshot is what a replica knows of a cluster's Certificates and caBundles. It and all that it points to are
// immutable.
type Snapshot struct {
	// Err is nil if the snapshot is complete and current. Otherwise the lists have the last state that was read, and
	// prove nothing. It matches kube.ErrNotListed right after the start.
	Err error
	// Absent means that the cluster lacks cert-manager's CRDs. It then has no Certificates, but may have caBundles.
	Absent bool
	// Certificates has those that use Chancery, or whose Secret still has its certificate. They are sorted by namespace
	// and name. One that is being deleted is left out.
	Certificates []*Certificate
	// Bundles has every caBundle of the cluster that has a certificate or is injected, whoever issued it. They are
	// sorted by kind and name.
	Bundles []*Bundle
}

// Certificate is a Certificate of cert-manager, with what its Secret holds.
type Certificate struct {
	Namespace, Name, UID string
	SecretName           string
	Created              time.Time
	// Leaving means that its issuerRef names another issuer, while its Secret still has Chancery's certificate.
	Leaving bool
	// Revision counts its issuances.
	Revision int
	// Issuing means that an issuance is in progress, since IssuingSince. A renewal would add nothing.
	Issuing      bool
	IssuingSince time.Time
	// Refusal says why its next certificate has not been issued or will not be, or is nil.
	Refusal *Refusal
	// NotAfter and RenewalTime are as cert-manager reports them, or zero.
	NotAfter, RenewalTime time.Time
	// RenewalDisabled means that its owner has turned renewals off. Windows are the times at which the owner allows
	// them; without any, all are allowed. NextRenewal applies both.
	RenewalDisabled bool
	Windows         []Window
	// Content says what its Secret holds. Secret is set if that is Issued.
	Content Content
	Secret  *Secret
	// Next is what its Secret is about to hold: the next request is signed, and cert-manager has not stored it yet.
	Next *Secret

	version    string // its resourceVersion
	generation int64
}

// Key returns NAMESPACE/NAME.
func (c *Certificate) Key() string { return c.Namespace + "/" + c.Name }

// Content says what a Certificate's Secret holds.
type Content int

// The contents of a Secret.
const (
	// Unknown is a certificate whose request was deleted before this replica saw it, or that is not the one of its
	// request, as after a restore. A renewal makes it known.
	Unknown Content = iota
	// Empty means that nothing has been issued yet.
	Empty
	// Foreign is a certificate of the issuer that the Certificate had before.
	Foreign
	// Issued is a certificate that was requested from Chancery.
	Issued
)

// Secret describes the certificate and the roots in a Secret. It comes from the status of the request, because the
// server reads no Secrets.
type Secret struct {
	ID                  trust.ID
	Serial              *big.Int
	IssuerKeyID         []byte // the leaf's authority key identifier
	NotBefore, NotAfter time.Time
	DNSNames            []string
	CommonName          string
	// Chain has the certificates after the leaf in tls.crt, and Roots has those in ca.crt.
	Chain, Roots []*x509.Certificate
	// Signed is when the request got its certificate, to the second. Message is what the issuer wrote there: it names
	// what was left out, and why the lifetime is shorter than requested.
	Signed  time.Time
	Message string
}

// Refusal is the state of a request that has no certificate.
type Refusal struct {
	// Final means that the request has failed or was denied. cert-manager then waits 1 to 32 hours, unless the
	// Certificate changes or is renewed. Otherwise the request is pending, and needs no new trigger.
	Final bool
	// Request is the name of the CertificateRequest, or "" if it is gone.
	Request string
	// Message gives the cause and the remedy. A tenant can influence it, so it is bounded and printable.
	Message string
	// Since is zero if the refusal is only foreseen; see Watch.Foresee.
	Since time.Time
}

// Window is a recurring time in which a Certificate's owner allows renewals.
type Window struct {
	Cron     string // when it opens
	Timezone string // empty for UTC
	Duration time.Duration
}

// Bundle is one caBundle of a webhook configuration, a CRD or an APIService.
type Bundle struct {
	Kind, Name string // of the object; Kind is that of one of kube.CallerKinds
	Webhook    string // the name of an admission webhook, or ""
	Path       string // the JSON pointer of the caBundle in the object
	Host       string // the host that it verifies
	Roots      []*x509.Certificate
	// FromCertificate or FromSecret is the NAMESPACE/NAME from which cainjector fills it. Both may be empty.
	FromCertificate, FromSecret string
	// Source is the Certificate in the snapshot whose Secret that is, or nil.
	Source *Certificate
}
