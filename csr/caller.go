package csr

import (
	"context"
	"crypto/x509"
	"net"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// Caller is an authenticated requester, as proved by its credential. All of it goes into the audit log.
type Caller struct {
	ID      trust.ID
	Method  string // MethodToken, MethodMTLS or MethodMachine
	Cluster string // name of the cluster that authenticated the caller

	Namespace, ServiceAccount string
	ServiceAccountUID         string // empty if not known
	PodName, PodUID           string // empty if the token is not bound to a pod
	Node                      string // empty if not known

	Machine, MachineUID string // name and UID of an enrolled machine; empty for other callers

	CredentialID string    // "JTI=<uuid>" of a token, as in the API server's own audit log; or the SVID's serial
	AttestedAt   time.Time // when the caller last authenticated with a token
	Expiry       time.Time // when the credential is no longer accepted; zero if not known
	TokenExpired bool      // the token has expired, and was accepted because the API server is unreachable
}

// Authentication methods.
const (
	MethodToken = "token"
	MethodMTLS  = "mtls"
)

// PodHash identifies a pod in an SVID's attestation: the first 16 bytes of a SHA-256 over cluster and pod UID, so that
// certificates do not reveal the UID to peers.
func PodHash(cluster, uid string) []byte {
	sum := delivered.HashPod(cluster, uid)
	return sum[:]
}

// Cluster verifies the service-account tokens of one Kubernetes cluster, or of a compatible issuer. All methods are
// safe for concurrent use and return errors of type *Denial. *podauth.Cluster implements it.
type Cluster interface {
	// Authenticate verifies a bearer token and, if pods are watched, that its pod is live. It does not set the ID,
	// Method and Cluster of the result.
	Authenticate(ctx context.Context, token string) (Caller, error)

	// Alive checks that the pod an SVID was issued for is still live: the pod in the namespace whose UID hashes to hash
	// (see PodHash), running as account on node. It returns nil if pods are not watched.
	Alive(ctx context.Context, namespace, account, node string, hash []byte) error

	// OnNode checks that the caller's node runs a live pod of the namespace and account, so that a node agent may
	// request its identity. It returns a denial if pods are not watched.
	OnNode(ctx context.Context, caller Caller, namespace, account string) error
}

// Denial is a refused request: a gRPC code, a stable reason for metrics, audit log and status details, and a detail for
// logs. Detail may be sent only to an authenticated caller.
type Denial struct {
	Code   codes.Code
	Reason string // one of the Reason constants
	Detail string

	RetryAfter time.Duration // retry hint; 0 for none

	keyType string // with ReasonKeyType, the type to use
}

// Error returns the reason and the detail.
func (d *Denial) Error() string { return d.Reason + ": " + d.Detail }

// Reasons of denials. They are stable: dashboards, audit readers and clients match on them.
const (
	ReasonNoCredential   = "NO_CREDENTIAL"        // neither token nor client certificate
	ReasonTokenMalformed = "TOKEN_MALFORMED"      // not a JWS, too large, or claims missing
	ReasonTokenKey       = "TOKEN_KEY_UNKNOWN"    // no key of the cluster has this key ID and algorithm
	ReasonTokenSignature = "TOKEN_SIGNATURE"      // the signature does not verify
	ReasonTokenIssuer    = "TOKEN_ISSUER"         // wrong issuer
	ReasonTokenAudience  = "TOKEN_AUDIENCE"       // wrong audience
	ReasonTokenExpired   = "TOKEN_EXPIRED"        // past exp, or before nbf
	ReasonTokenReview    = "TOKEN_REVIEW_REFUSED" // rejected by the API server's TokenReview
	ReasonTokenNoPod     = "TOKEN_NOT_POD_BOUND"  // a pod-bound token is needed here
	ReasonCluster        = "CLUSTER_UNKNOWN"      // clusterid names no configured cluster
	ReasonAccountGone    = "SERVICE_ACCOUNT_GONE" // no such ServiceAccount, or another UID
	ReasonPodGone        = "POD_GONE"             // no such pod, or another UID
	ReasonPodMismatch    = "POD_MISMATCH"         // the pod runs elsewhere or as another account
	ReasonPodUnknown     = "POD_UNKNOWN"          // not seen yet; try again
	ReasonNotNodeAgent   = "NOT_A_NODE_AGENT"     // caller may not ask for other pods
	ReasonNotOnNode      = "POD_NOT_ON_NODE"      // no such pod on the caller's node
	ReasonNoPodWatch     = "PODS_NOT_WATCHED"     // the request needs a pod watch
	ReasonSVID           = "SVID_INVALID"         // the client certificate does not verify
	ReasonAttestationAge = "ATTESTATION_TOO_OLD"  // renewal by certificate needs a fresh token first
	ReasonIdentity       = "IDENTITY_NOT_ALLOWED" // requested ID is not the caller's, reserved, or malformed
	// requested ID is of a trust domain that is not issued in this phase of a migration
	ReasonDomain      = "TRUST_DOMAIN_NOT_NOW"
	ReasonRevoked     = "IDENTITY_REVOKED"    // revoked until an admin restores it
	ReasonSVIDRevoked = "SVID_REVOKED"        // the client certificate is revoked; use a token
	ReasonSVIDTainted = "SVID_ISSUER_TAINTED" // the client certificate chains through a tainted key; use a token
	ReasonCSR         = "CSR_INVALID"         // does not parse, bad signature, key refused, too large
	ReasonCSRNames    = "CSR_NAMES"           // names in the CSR differ from the identity
	ReasonKeyType     = "KEY_TYPE"            // the client is to repeat the request with another type of key
	ReasonLifetime    = "LIFETIME_INVALID"    // requested lifetime overflows
	ReasonBusy        = "BUSY"                // admission control
	ReasonNotReady    = "NOT_READY"           // no issuer, audit log not writable, or a dependency is down
	ReasonInternal    = "INTERNAL"            // a bug; see the log
)

// caller is a Caller with the attestation that its new certificate will carry.
type caller struct {
	Caller
	attestation ca.Attestation
	remote      string
	shown       *x509.Certificate     // the certificate that the caller authenticated with; nil for a token
	paths       [][]*x509.Certificate // its verified chains; nil for a token
	// from the request or the client certificate; unverified, and used only for admission
	svidExpiry time.Time
	forPod     string // UID of the pod that a refused request named; unverified
}

// keepConnection exempts the call's connection from the listener's limits on unauthenticated connections.
func (c caller) keepConnection(ctx context.Context) {
	limits.Authenticated(ctx, c.ID.String()+" "+c.location())
}

// source identifies the caller for the limit on audit records of refusals.
func (c caller) source() string {
	switch {
	case c.ID.IsZero():
		return limits.Host(c.remote)
	case c.Namespace == "" || c.forPod != "": // a machine or a node agent
		return c.Cluster + " " + c.Node
	}
	return c.Cluster + "/" + c.Namespace // a tenant can create any number of identities
}

// requester describes the caller for the audit log.
func (c caller) requester() audit.Requester {
	return audit.Requester{
		Remote: c.remote, Method: c.Method, SPIFFEID: c.ID.String(), Cluster: c.Cluster, Namespace: c.Namespace,
		ServiceAccount: c.ServiceAccount, Pod: c.PodName, PodUID: c.PodUID, Node: c.Node, CredentialID: c.CredentialID,
	}
}

// nodeKey identifies the caller's node for admission. It includes the cluster, because node names can repeat across
// clusters. It is empty if the node is not known.
func (c caller) nodeKey() string {
	if c.Node == "" {
		return ""
	}
	return c.Cluster + "/" + c.Node
}

// location tells apart the agents of one identity, by node and by pod or address.
func (c caller) location() string {
	location := c.nodeKey() + " " + c.PodUID
	if c.PodUID == "" {
		host, _, _ := net.SplitHostPort(c.remote)
		location += host
	}
	return location
}

// pod returns NAMESPACE/NAME of the pod of the caller's token, or "".
func (c caller) pod() string {
	if c.PodName == "" {
		return ""
	}
	return c.Namespace + "/" + c.PodName
}

// client describes a caller to the ledger.
func (c caller) client(identity string, exact bool) evidence.Client {
	return evidence.Client{
		Cluster: c.Cluster, Pod: c.attestation.PodHash, Identity: identity, Exact: exact, Renews: true,
		Caller: c.ID.String(), Location: c.nodeKey(), Remote: c.remote, Machine: c.Machine, MachineUID: c.MachineUID,
	}
}
