package sds

import (
	"context"
	"slices"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// workloadService is the SPIFFE Workload API. Each message on a stream is the full state, sent only when it
// differs from the one before.
type workloadService struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	attestor *attestor
	streams  *StreamSet
	receipts *receipts
	metrics  *Metrics
}

// HeaderKeysInMemory is a gRPC header. A Workload API client that sets it to "true" promises not to export its private
// keys, so rotations stop waiting for it when it exits.
const HeaderKeysInMemory = "chancery-keys-in-memory"

var errWithdrawn = status.Error(codes.PermissionDenied,
	"no identity issued: all of the caller's identities were withdrawn")

// FetchX509SVID streams the caller's SVIDs. A caller that has no SVID yet waits. One that loses its last SVID gets
// PermissionDenied (Workload API, section 4.1). A new call gets Unavailable while all its SVIDs have expired.
func (s *workloadService) FetchX509SVID(
	_ *workload.X509SVIDRequest, stream workload.SpiffeWorkloadAPI_FetchX509SVIDServer,
) error {
	return deliver(s, stream, APIX509SVID, SVIDVersion, SVIDResponse)
}

// FetchX509Bundles streams the bundles of all trust domains that the caller may verify.
func (s *workloadService) FetchX509Bundles(
	_ *workload.X509BundlesRequest, stream workload.SpiffeWorkloadAPI_FetchX509BundlesServer,
) error {
	return deliver(s, stream, APIX509Bundles, BundlesVersion, BundlesResponse)
}

// noneValid reports whether every SVID of a view has expired or is not yet valid.
func noneValid(v *View) bool {
	valid := func(id *trust.Identity) bool { return pki.Current(id.Leaf(), time.Now()) }
	return len(v.Identities) > 0 && !slices.ContainsFunc(v.Identities, valid)
}

// deliver sends the result of render whenever the view's version changes. The version is empty while there is nothing
// to send.
func deliver[T any](
	s *workloadService, stream grpc.ServerStreamingServer[T], api string,
	version func(*View) string, render func(*View) (*T, error),
) error {
	sub, source, err := s.streams.open(stream.Context(), s.attestor, api)
	if err != nil {
		return err
	}
	defer s.streams.close(sub)
	if acknowledges(stream.Context(), sub) {
		sub.acks = expectAcknowledgments(stream.Context(), sub, s.receipts)
		defer sub.acks.close()
	}
	first, _ := source()
	describeClient(stream.Context(), sub, first)
	sent := ""
	for {
		view, changed := source()
		current := version(view)
		withheld := false
		switch {
		case view.Withdrawn != "":
			return s.metrics.denied(view.Withdrawn)
		case current == "" && sent != "":
			return errWithdrawn
		case current == sent: // nothing to send
		case api == APIX509SVID && sent == "" && noneValid(view):
			// An open stream is kept instead, because its caller still needs new roots and CRLs to verify peers.
			if from := view.Identities[0].Leaf().NotBefore; time.Now().Before(from) {
				return status.Errorf(codes.Unavailable,
					"the SVID is not valid before %s, and the agent has not been able to replace it", text.Time(from))
			}
			return status.Errorf(codes.Unavailable,
				"the SVID expired at %s, and the agent has not been able to renew it",
				text.Time(view.Identities[0].NotAfter()))
		case api == APIX509SVID && !sub.recordSVIDs(view): // the caller keeps its current SVID
			withheld = true
		default:
			var failure error
			msg, err := limits.Build(stream.Context(), func() (msg *T) {
				if msg, failure = render(view); failure == nil && sub.acks != nil {
					failure = sub.acks.attach(msg, view)
				}
				return msg
			})
			if err != nil {
				return err
			}
			if failure != nil {
				sub.logger().Error("cannot build the Workload API response",
					"api", api, "uid", sub.peer.UID, "reason", failure.Error())
				return status.Error(codes.Internal, "the agent cannot serve this identity; see its log")
			}
			if err := stream.Send(msg); err != nil {
				return err
			}
			s.metrics.pushes.WithLabelValues(api).Inc()
		}
		if !withheld {
			sent = current
		}
		if !withheld && sent != "" {
			sub.recordDelivery(sent, view)
		}
		select {
		case <-changed:
		case <-sub.retryTimer():
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		case <-s.streams.stopping:
			return errStopping
		}
	}
}

// describeClient tells the consumer table, if there is one, how a client keeps its keys and which program it is.
func describeClient(ctx context.Context, sub *subscription, first *View) {
	if sub.consumer == nil {
		return
	}
	// A client that acknowledges writes its key to files, so a declaration in its registration or pod does not apply.
	declared := first.KeysInMemory && sub.acks == nil
	if declared || slices.Contains(metadata.ValueFromIncomingContext(ctx, HeaderKeysInMemory), "true") {
		sub.consumer.KeysInMemory()
	}
	if first.Signal != nil {
		sub.consumer.ExpectsSignal()
	}
	sub.consumer.SetVerifier(workloadVerifier(ctx, sub.api))
}
