package csr

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file finds out who a caller is, from a token or from a client certificate. A token gives a new attestation: the
// record, in each SVID, of the cluster, the pod and the time of its holder's last token. A renewal by certificate
// copies the attestation of the old SVID, and so is possible only for a limited time.

// DefaultMaxRenewalAge is how long after its last token an SVID may renew by certificate.
const DefaultMaxRenewalAge = 24 * time.Hour

// defaultRetry is the retry hint when no better estimate exists.
const defaultRetry = time.Second

// ClusterConfig configures a cluster whose workloads may request certificates.
type ClusterConfig struct {
	Cluster       Cluster
	MaxRenewalAge time.Duration // 0 = DefaultMaxRenewalAge
	// DownstreamAccount (NAMESPACE/NAME) marks a cluster that has its own CA. Only that account is then accepted, and
	// only by DownstreamService and FollowService.
	DownstreamAccount string
}

// RenewalAge returns MaxRenewalAge, or its default.
func (c ClusterConfig) RenewalAge() time.Duration {
	return cmp.Or(c.MaxRenewalAge, DefaultMaxRenewalAge)
}

// callCredentials holds the credentials that a call presents.
type callCredentials struct {
	token   string
	cluster string // metadata clusterid; empty if absent
	certs   []*x509.Certificate
	remote  string

	downstream bool // the call is one of DownstreamService or FollowService
}

// remoteOf returns the network address of the client, or "".
func remoteOf(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		return p.Addr.String()
	}
	return ""
}

// peerCertificates returns the client's chain, which is not verified yet.
func peerCertificates(ctx context.Context) []*x509.Certificate {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			return info.State.PeerCertificates
		}
	}
	return nil
}

func readCredentials(ctx context.Context) (callCredentials, *Denial) {
	c := callCredentials{remote: remoteOf(ctx), certs: peerCertificates(ctx)}
	if v := metadata.ValueFromIncomingContext(ctx, "authorization"); len(v) > 1 {
		return c, unauthenticated(ReasonTokenMalformed, "got %d authorization headers; send one", len(v))
	} else if len(v) == 1 {
		scheme, token, ok := strings.Cut(v[0], " ")
		if !ok || !strings.EqualFold(scheme, "Bearer") || token == "" {
			return c, unauthenticated(ReasonTokenMalformed, "the authorization header is not of the form: Bearer TOKEN")
		}
		c.token = token
	}
	if v := metadata.ValueFromIncomingContext(ctx, "clusterid"); len(v) > 1 {
		return c, unauthenticated(ReasonCluster, "got %d clusterid headers; send one", len(v))
	} else if len(v) == 1 {
		c.cluster = v[0]
	}
	return c, nil
}

func unauthenticated(reason, format string, args ...any) *Denial {
	return &Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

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

// authenticate identifies the caller. On success, it also protects the caller's connection; see keepConnection.
func (s *Service) authenticate(ctx context.Context) (caller, *Denial) {
	c, d := s.identify(ctx)
	if d == nil {
		c.keepConnection(ctx)
	}
	return c, d
}

// keepConnection exempts the call's connection from the listener's limits on unauthenticated connections.
func (c caller) keepConnection(ctx context.Context) {
	limits.Authenticated(ctx, c.ID.String()+" "+c.location())
}

// identify verifies the credentials of a call. A token takes precedence, because it renews the attestation. If the
// token is rejected or cannot be verified now, and the call also presents a valid SVID, the SVID is used: a long-lived
// machine's token may have expired, or a TokenReview may be impossible.
func (s *Service) identify(ctx context.Context) (caller, *Denial) {
	cred, denial := readCredentials(ctx)
	if denial != nil {
		return caller{remote: cred.remote}, denial
	}
	if cred.token == "" && len(cred.certs) == 0 {
		return caller{remote: cred.remote},
			unauthenticated(ReasonNoCredential, "send a token as authorization: Bearer TOKEN, or a client certificate")
	}
	// By a wrong clock, valid credentials would get a final denial, and the client would not try another replica.
	if _, err := s.authority.Issuers(); errors.Is(err, clock.ErrWrong) {
		return caller{remote: cred.remote}, notReady(err)
	}
	if cred.cluster == MachineCluster && s.machines != nil {
		return s.byMachine(ctx, cred)
	}
	call, downstream := ctx.Value(downstreamKey{}).(downstreamCall)
	if call.joined != nil && cred.cluster == JoinedCluster {
		return byJoinedKey(ctx, call.joined, cred)
	}
	cred.downstream = downstream
	var c caller
	if cred.token != "" {
		// A denial that comes with an ID is for a valid token whose holder is not served here. The caller gets that
		// denial, and its certificate is not tried.
		if c, denial = s.byToken(ctx, cred); denial == nil || !c.ID.IsZero() {
			return c, denial
		}
		// The certificate is tried only if the token was rejected, or could not be verified now.
		if (denial.Code != codes.Unauthenticated && denial.Reason != ReasonNotReady) || len(cred.certs) == 0 {
			return caller{remote: cred.remote}, denial
		}
	}
	c, certDenial := s.byCertificate(ctx, cred)
	if certDenial == nil {
		if denial != nil {
			s.warnOfToken(c, denial)
		}
		return c, nil
	}
	if denial != nil && certDenial.Code == codes.Unauthenticated {
		// The certificate is rejected too. Report the token's denial, which is more informative.
		denial = &Denial{
			Code: denial.Code, Reason: denial.Reason, RetryAfter: denial.RetryAfter,
			Detail: denial.Detail + "; and the client certificate: " + certDenial.Error(),
		}
		return caller{remote: cred.remote}, denial
	}
	return caller{remote: cred.remote}, certDenial
}

// authenticateApart runs authenticate on a separate goroutine, for long-lived streams. Parsing tokens and certificates
// grows the stack to many times what an idle stream needs, and a grown stack stays with its goroutine.
func (s *Service) authenticateApart(ctx context.Context) (c caller, d *Denial) {
	var failed any
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { failed = recover() }()
		c, d = s.authenticate(ctx)
	}()
	<-done
	if failed != nil {
		panic(failed) // in the calling goroutine
	}
	return c, d
}

// warnOfToken logs that a certificate was used in place of a rejected token. Otherwise a token problem, such as an
// audience removed from the config, would surface only when tokens are required again, for a whole fleet at once.
func (s *Service) warnOfToken(c caller, d *Denial) {
	if s.denials.Allow(c.source()) {
		s.logger.Warn("token rejected; renewing by client certificate until a token is required again",
			"reason", d.Reason, "detail", shorten(d.Detail),
			"remote", c.remote, "spiffe_id", c.ID.String())
	}
}

// byToken has the cluster that the call names verify the call's token.
func (s *Service) byToken(ctx context.Context, cred callCredentials) (caller, *Denial) {
	name, cluster, denial := s.cluster(cred.cluster)
	if denial != nil {
		return caller{}, denial
	}
	who, err := cluster.Cluster.Authenticate(ctx, cred.token)
	if err != nil {
		return caller{}, asDenial(err)
	}
	return s.tokenCaller(who, name, cred)
}

// tokenCaller completes a caller whose token the named cluster has verified.
func (s *Service) tokenCaller(who Caller, name string, cred callCredentials) (caller, *Denial) {
	var err error
	who.Cluster = name
	who.Method = MethodToken
	who.ID, err = trust.WorkloadID(s.authority.CurrentDomain(), who.Namespace, who.ServiceAccount)
	if err != nil {
		return caller{}, unauthenticated(ReasonTokenMalformed,
			"namespace and service account do not form a valid SPIFFE ID: %v", err)
	}
	who.AttestedAt = time.Now()
	c := caller{Caller: who, remote: cred.remote}
	caAccount := s.clusters[name].DownstreamAccount
	// A cluster with its own CA may call only the services for downstream CAs, and only as that CA's account.
	if caAccount != "" && (!cred.downstream || caAccount != who.Namespace+"/"+who.ServiceAccount) {
		return c, hasOwnCA(name, caAccount)
	}
	if len(cred.certs) > 0 {
		c.svidExpiry = cred.certs[0].NotAfter
	}
	c.attestation = ca.Attestation{Cluster: name, Node: who.Node, Time: who.AttestedAt}
	if who.PodUID != "" {
		c.attestation.PodHash = PodHash(name, who.PodUID)
	} else {
		c.attestation.AccountUID = who.ServiceAccountUID
	}
	return c, nil
}

func hasOwnCA(cluster, account string) *Denial {
	return denied(codes.PermissionDenied, ReasonCluster, "cluster %s has its own CA: this server accepts only the "+
		"tokens of its downstreamAccount, %s, and issues no SVIDs to it", cluster, account)
}

// cluster selects a cluster by name. The name may be omitted only if there is one cluster. The token's issuer is not
// used.
func (s *Service) cluster(name string) (string, ClusterConfig, *Denial) {
	if name == "" && len(s.clusters) == 1 {
		for name, c := range s.clusters {
			return name, c, nil
		}
	}
	if c, ok := s.clusters[name]; ok && name != "" {
		return name, c, nil
	}
	return "", ClusterConfig{}, unauthenticated(ReasonCluster, "clusterid %.80q is not configured; known clusters: %v",
		name, slices.Sorted(maps.Keys(s.clusters)))
}

// byCertificate accepts a valid SVID from this CA to renew the same identity, as long as its last token is recent
// enough and its pod, or for a VM its ServiceAccount, still exists.
func (s *Service) byCertificate(ctx context.Context, cred callCredentials) (caller, *Denial) {
	id, paths, d := s.verifyWorkload(cred.certs)
	if d != nil {
		return caller{}, d
	}
	namespace, account, _ := id.Workload()
	att, err := ca.AttestationOf(cred.certs[0])
	if err != nil || att == nil {
		return caller{}, unauthenticated(ReasonSVID,
			"the certificate of %s has no token attestation time; authenticate with a token", id)
	}
	if d := cmp.Or(s.notRevoked(id, cred.certs[0]), s.notTainted(paths)); d != nil {
		return caller{}, d
	}
	cluster, ok := s.clusters[att.Cluster]
	if !ok || (cred.cluster != "" && cred.cluster != att.Cluster) {
		return caller{}, unauthenticated(ReasonCluster, "the certificate of %s was issued for cluster %.80q", id,
			att.Cluster)
	}
	if cluster.DownstreamAccount != "" {
		return caller{}, hasOwnCA(att.Cluster, cluster.DownstreamAccount)
	}
	limit := cluster.RenewalAge()
	if age := time.Since(att.Time); age > limit {
		return caller{}, unauthenticated(ReasonAttestationAge,
			"%s last presented a token %s ago; a token is required after %s",
			id, text.Duration(age), text.Duration(limit))
	}
	if err := checkAlive(ctx, cluster.Cluster, namespace, account, att); err != nil {
		return caller{}, asDenial(err)
	}
	// Record this SVID as an ancestor, so that revoking it also revokes the new one.
	att.Ancestry = att.Ancestry.Next(hex.EncodeToString(cred.certs[0].SerialNumber.Bytes()))
	return caller{
		remote: cred.remote, attestation: *att, shown: cred.certs[0], paths: paths, svidExpiry: cred.certs[0].NotAfter,
		Caller: Caller{
			ID: id, Method: MethodMTLS, Cluster: att.Cluster, Namespace: namespace, ServiceAccount: account,
			Node: att.Node, CredentialID: audit.CertificateID(cred.certs[0].SerialNumber),
			AttestedAt: att.Time, Expiry: cred.certs[0].NotAfter,
		},
	}, nil
}

// verifyWorkload verifies a client's chain against the roots of its trust domain, and requires a workload identity from
// one of this CA's issuers. Another CA under the same root could state any identity and attestation.
func (s *Service) verifyWorkload(certs []*x509.Certificate) (trust.ID, [][]*x509.Certificate, *Denial) {
	pair, err := s.authority.Issuers()
	if err != nil {
		return trust.ID{}, nil, notReady(err)
	}
	id, paths, err := trust.Verify(certs, trust.Only(pair.First.Bundle()), time.Now())
	if err != nil {
		return trust.ID{}, nil, unauthenticated(ReasonSVID, "%v", err)
	}
	if _, _, ok := id.Workload(); !ok || id.Reserved() {
		return trust.ID{}, nil, unauthenticated(ReasonSVID, "%s is not a workload identity", id)
	}
	own := func(path []*x509.Certificate) bool { return len(path) > 1 && s.distributor.OwnIssuer(path[1]) }
	if !slices.ContainsFunc(paths, own) {
		return trust.ID{}, nil, cmp.Or(s.notTainted(paths), unauthenticated(ReasonSVID,
			"the certificate of %s is under a root of this CA, but not from one of its issuers; authenticate with a "+
				"token", id))
	}
	return id, paths, nil
}

// notRevoked rejects a revoked certificate, whatever the reason, because its key may be compromised. That includes one
// that was renewed from a revoked serial. The caller can use a token instead, unless the identity itself is revoked.
func (s *Service) notRevoked(id trust.ID, cert *x509.Certificate) *Denial {
	set := s.distributor.Revoked()
	switch {
	case set.Identity(id.String()):
		return revoked(id)
	case cert == nil: // the call had a token
		return nil
	}
	switch revoked, sure := set.Certificate(cert); {
	case revoked:
		return unauthenticated(ReasonSVIDRevoked, "certificate %x is revoked; authenticate with a token",
			cert.SerialNumber)
	case !sure:
		return notReady(errors.New("revocations are still being loaded from the issuance log"))
	}
	return nil
}

// notTainted rejects a certificate that chains to a root only through a tainted key, whose holder could forge any
// identity. The caller can use a token instead.
func (s *Service) notTainted(paths [][]*x509.Certificate) *Denial {
	for _, path := range paths {
		if !slices.ContainsFunc(path[1:], s.distributor.Tainted) {
			return nil
		}
	}
	if len(paths) == 0 { // the call had a token
		return nil
	}
	return unauthenticated(ReasonSVIDTainted,
		"certificate %x chains to a root only through a tainted authority; authenticate with a token",
		paths[0][0].SerialNumber)
}

// stillAllowed repeats the checks for revocation, taint and enrollment just before signing, because a request may have
// waited in the queue or in its batch.
func (s *Service) stillAllowed(id trust.ID, c caller) *Denial {
	if d := cmp.Or(s.notRevoked(id, c.shown), s.notTainted(c.paths), s.stillEnrolled(c)); d != nil {
		return d
	}
	if _, err := s.authority.Issuers(); err != nil { // the replica may have learned of a taint meanwhile
		return notReady(err)
	}
	return nil
}

// asDenial returns the *Denial in err, and gives a transient one a retry hint if it has none. Any other error becomes
// an internal error.
func asDenial(err error) *Denial {
	if d, ok := errors.AsType[*Denial](err); ok {
		if d.Code == codes.Unavailable && d.RetryAfter == 0 {
			d = &Denial{Code: d.Code, Reason: d.Reason, Detail: d.Detail, RetryAfter: defaultRetry}
		}
		return d
	}
	return &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: err.Error()}
}

func notReady(err error) *Denial {
	return &Denial{Code: codes.Unavailable, Reason: ReasonNotReady, Detail: err.Error(), RetryAfter: defaultRetry}
}
