package csr

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// This file finds out who a caller is, from a token or from a client certificate. A token gives a new attestation: the
// record, in each SVID, of the cluster, the pod and the time of its holder's last token. A renewal by certificate
// copies the attestation of the old SVID, and so is possible only for a limited time.

// authenticator identifies the callers of gRPC calls. It is safe for concurrent use.
type authenticator struct {
	authority Authority
	clusters  clusterSet
	machines  Machines // nil if no machine can authenticate
	validity  *validity
	agents    *hub.Hub // gets the high-water marks that calls carry
	outcomes  *outcomeLog
}

// authenticate identifies the caller. On success, it also protects the caller's connection; see keepConnection.
func (a *authenticator) authenticate(ctx context.Context) (caller, *Denial) {
	c, d := a.identify(ctx)
	if d == nil {
		c.keepConnection(ctx)
	}
	return c, d
}

// authenticateUnrevoked authenticates the caller and denies revoked identities. It also passes the call's high-water
// mark to the hub; see mark.go.
func (a *authenticator) authenticateUnrevoked(ctx context.Context) (caller, *Denial) {
	c, d := a.authenticate(ctx)
	a.agents.ObserveHighWaterMark(ctx, markOf(ctx), func() bool { return d == nil })
	if d == nil && a.validity.identityRevoked(c.ID) {
		d = revoked(c.ID)
	}
	return c, d
}

// identify verifies the credentials of a call. A token takes precedence, because it renews the attestation. If the
// token is rejected or cannot be verified now, and the call also presents a valid SVID, the SVID is used: a long-lived
// machine's token may have expired, or a TokenReview may be impossible.
func (a *authenticator) identify(ctx context.Context) (caller, *Denial) {
	cred, denial := readCredentials(ctx)
	if denial != nil {
		return caller{remote: cred.remote}, denial
	}
	if cred.token == "" && len(cred.certs) == 0 {
		return caller{remote: cred.remote},
			unauthenticated(ReasonNoCredential, "send a token as authorization: Bearer TOKEN, or a client certificate")
	}
	// By a wrong clock, valid credentials would get a final denial, and the client would not try another replica.
	if _, err := a.authority.Issuers(); errors.Is(err, clock.ErrWrong) {
		return caller{remote: cred.remote}, notReady(err)
	}
	if cred.cluster == MachineCluster && a.machines != nil {
		return a.byMachine(ctx, cred)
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
		if c, denial = a.byToken(ctx, cred); denial == nil || !c.ID.IsZero() {
			return c, denial
		}
		// The certificate is tried only if the token was rejected, or could not be verified now.
		if (denial.Code != codes.Unauthenticated && denial.Reason != ReasonNotReady) || len(cred.certs) == 0 {
			return caller{remote: cred.remote}, denial
		}
	}
	c, certDenial := a.byCertificate(ctx, cred)
	if certDenial == nil {
		if denial != nil {
			a.outcomes.warnOfToken(c, denial)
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
func (a *authenticator) authenticateApart(ctx context.Context) (c caller, d *Denial) {
	var failed any
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { failed = recover() }()
		c, d = a.authenticate(ctx)
	}()
	<-done
	if failed != nil {
		panic(failed) // in the calling goroutine
	}
	return c, d
}

// byToken has the cluster that the call names verify the call's token.
func (a *authenticator) byToken(ctx context.Context, cred callCredentials) (caller, *Denial) {
	name, cluster, denial := a.clusters.named(cred.cluster)
	if denial != nil {
		return caller{}, denial
	}
	who, err := cluster.Cluster.Authenticate(ctx, cred.token)
	if err != nil {
		return caller{}, asDenial(err)
	}
	return a.tokenCaller(who, name, cred)
}

// tokenCaller completes a caller whose token the named cluster has verified.
func (a *authenticator) tokenCaller(who Caller, name string, cred callCredentials) (caller, *Denial) {
	var err error
	who.Cluster = name
	who.Method = MethodToken
	who.ID, err = trust.WorkloadID(a.authority.CurrentDomain(), who.Namespace, who.ServiceAccount)
	if err != nil {
		return caller{}, unauthenticated(ReasonTokenMalformed,
			"namespace and service account do not form a valid SPIFFE ID: %v", err)
	}
	who.AttestedAt = time.Now()
	c := caller{Caller: who, remote: cred.remote}
	caAccount := a.clusters[name].DownstreamAccount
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

// byCertificate accepts a valid SVID from this CA to renew the same identity, as long as its last token is recent
// enough and its pod, or for a VM its ServiceAccount, still exists.
func (a *authenticator) byCertificate(ctx context.Context, cred callCredentials) (caller, *Denial) {
	id, paths, d := a.validity.verifyWorkload(cred.certs)
	if d != nil {
		return caller{}, d
	}
	namespace, account, _ := id.Workload()
	att, err := ca.AttestationOf(cred.certs[0])
	if err != nil || att == nil {
		return caller{}, unauthenticated(ReasonSVID,
			"the certificate of %s has no token attestation time; authenticate with a token", id)
	}
	if d := cmp.Or(a.validity.notRevoked(id, cred.certs[0]), a.validity.notTainted(paths)); d != nil {
		return caller{}, d
	}
	cluster, ok := a.clusters[att.Cluster]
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
