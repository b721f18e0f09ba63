package client

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

const (
	// RevokeTimeout bounds a call to a server, which may have to read a whole log and then wait for agents.
	RevokeTimeout = 2 * time.Minute
	// DefaultRevokeWait is how long a server waits for other replicas and for agents.
	DefaultRevokeWait = 5 * time.Second
	// listTimeout bounds a call that only waits.
	listTimeout = 75 * time.Second
)

// Revoke stores a revocation at the first replica that the address reaches, before it dials any other. A scoped admin
// can revoke a serial only at the replica that has issued it, so the others are tried if the first one refuses.
func Revoke(
	ctx context.Context, address string, q *chanceryv1.RevokeRequest,
) (*chanceryv1.RevokeResponse, Delivery, error) {
	var refused bool
	call := func(ctx context.Context, c chanceryv1.AdminClient) (*chanceryv1.RevokeResponse, bool, error) {
		resp, err := c.Revoke(ctx, q)
		refused = status.Code(err) == codes.PermissionDenied
		return resp, true, err
	}
	resp, d, err := awaitDelivery(ctx, address, q.GetWait(), call)
	if !refused || q.GetPredicate().GetSerial() == "" {
		return resp, d, err
	}
	all, dialErr := DialReplicas(ctx, address)
	if dialErr != nil {
		return resp, d, err
	}
	defer all.Close()
	for _, r := range all.Reached[1:] {
		if refused && r.GetScoped() && !r.Conn.Relayed {
			resp, d, err = awaitDeliveryAt(ctx, r.Conn, address, q.GetWait(), call)
		}
	}
	return resp, d, err
}

// ListRevocations returns the revocations.
func ListRevocations(ctx context.Context, address string) (*chanceryv1.ListRevocationsResponse, Delivery, error) {
	wait := durationpb.New(DefaultRevokeWait)
	return awaitDelivery(ctx, address, wait, func(ctx context.Context, c chanceryv1.AdminClient) (
		*chanceryv1.ListRevocationsResponse, bool, error,
	) {
		resp, err := c.ListRevocations(ctx, &chanceryv1.ListRevocationsRequest{Wait: wait})
		return resp, len(resp.GetRevocations()) > 0, err
	})
}

// MayCoverAny reports whether one of the listed revocations may cover an unexpired certificate. A certificate counts
// for only one of the revocations that cover it, so a count of 0 does not show that none is left.
func MayCoverAny(r *chanceryv1.Revocation, all []*chanceryv1.Revocation) bool {
	// Two revocations can cover the same certificate unless they name different identities.
	return r.GetCount() > 0 || slices.ContainsFunc(all, func(other *chanceryv1.Revocation) bool {
		a := document.IdentityPath(r.GetPredicate().GetSpiffeId())
		b := document.IdentityPath(other.GetPredicate().GetSpiffeId())
		return other.GetCount() > 0 && (a == "" || b == "" || a == b)
	})
}

// DescribeCount puts the count of one of the listed revocations into words.
func DescribeCount(r *chanceryv1.Revocation, all []*chanceryv1.Revocation) string {
	switch {
	case r.GetCount() > 0:
		return text.Count(r.GetCount(), "certificate")
	case MayCoverAny(r, all):
		return "no certificates beyond those of other revocations"
	}
	return "no unexpired certificates"
}

// maxReasonCode is the highest CRLReason of RFC 5280 section 5.3.1.
const maxReasonCode = 10

// RevocationOf returns the fields of an entry of ListRevocations that decide what it covers.
func RevocationOf(r *chanceryv1.Revocation) document.Revocation {
	p := r.GetPredicate()
	out := document.Revocation{
		ID: r.GetId(), Time: rpc.Time(r.GetTime()), Restored: rpc.OptionalTime(r.GetRestored()),
		Predicate: document.Predicate{
			Serial: p.GetSerial(), SPIFFEID: p.GetSpiffeId(), IssuedBefore: rpc.OptionalTime(p.GetIssuedBefore()),
		},
	}
	for code := range maxReasonCode + 1 {
		if trust.ReasonName(code) == r.GetReason() {
			out.Reason = code
		}
	}
	out.Cluster, out.Node, _ = strings.Cut(p.GetNode(), "/")
	return out
}
