package sds

import (
	"context"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds/xds"
)

// secretService is Envoy's secret discovery service.
type secretService struct {
	secretv3.UnimplementedSecretDiscoveryServiceServer
	attestor   *attestor
	streams    *StreamSet
	resolver   secretResolver
	withholder withholder
	withdraws  bool // see Config.Withdraws
	metrics    *Metrics
}

// StreamSecrets serves state-of-the-world SDS. Each response holds all of the stream's resources that exist and omits
// unknown names. The protocol cannot remove a single secret.
func (s *secretService) StreamSecrets(stream secretv3.SecretDiscoveryService_StreamSecretsServer) error {
	sub, _, err := s.streams.open(stream.Context(), s.attestor, APIStateOfTheWorld)
	if err != nil {
		return err
	}
	defer s.streams.close(sub)
	in, push := withdrawable(s, stream, func(v *View) error {
		s.withholder.recordOrWithhold(sub, v)
		d := s.resolver.takeChanges(sub, v)
		sub.mu.Lock()
		resp := sub.Response(d, itemsFrom(v))
		sub.mu.Unlock()
		if resp == nil {
			return nil
		}
		s.metrics.pushes.WithLabelValues(sub.api).Inc()
		return stream.Send(resp)
	})
	return xds.Serve(in, sub.pump, handler(stream.Context(), sub, sub.Handle), push)
}

// DeltaSecrets serves delta SDS. Each response holds the changed resources and the names that have none.
func (s *secretService) DeltaSecrets(stream secretv3.SecretDiscoveryService_DeltaSecretsServer) error {
	sub, _, err := s.streams.open(stream.Context(), s.attestor, APIDelta)
	if err != nil {
		return err
	}
	defer s.streams.close(sub)
	in, push := withdrawable(s, stream, func(v *View) error {
		s.withholder.recordOrWithhold(sub, v)
		for { // removing a validation context takes two responses; see NobodyAnswer
			d := s.resolver.takeChanges(sub, v)
			sub.mu.Lock()
			resp := sub.DeltaResponse(d, itemsFrom(v))
			sub.mu.Unlock()
			if resp == nil {
				return nil
			}
			s.metrics.pushes.WithLabelValues(sub.api).Inc()
			if err := stream.Send(resp); err != nil {
				return err
			}
		}
	})
	return xds.Serve(in, sub.pump, handler(stream.Context(), sub, sub.HandleDelta), push)
}

// handler returns a function that applies each request of a stream under its lock.
func handler[R interface{ GetNode() *corev3.Node }](
	ctx context.Context, sub *subscription, apply func(R) error,
) func(R) error {
	return func(r R) error {
		// Envoy never exports its keys, so rotations need not wait for one that has exited.
		if r.GetNode().GetUserAgentName() == "envoy" && sub.consumer != nil {
			sub.consumer.KeysInMemory()
			sub.consumer.SetVerifier(verifierOf(r.GetNode()))
		}
		sub.mu.Lock()
		defer sub.mu.Unlock()
		defer func() { limits.Keep(ctx, sub.Bytes()) }()
		return apply(r)
	}
}

// FetchSecrets returns the requested resources that exist now.
func (s *secretService) FetchSecrets(
	ctx context.Context, r *discoveryv3.DiscoveryRequest,
) (*discoveryv3.DiscoveryResponse, error) {
	if err := secretType.CheckURL(r.GetTypeUrl()); err != nil {
		return nil, err
	}
	p, source, err := s.attestor.attest(ctx)
	if err != nil {
		return nil, err
	}
	view, _ := source()
	sub := s.streams.shared.newSubscription(APIStateOfTheWorld, p, view.Pod) // no other goroutine sees it
	sub.join()
	defer sub.leave(s.streams.stopping)
	defer sub.forget()
	if sub.consumer != nil {
		sub.consumer.SetVerifier(verifierOf(r.GetNode()))
	}
	if err := sub.Replace(r.GetResourceNames()); err != nil {
		return nil, err
	}
	view, _ = source() // subscribing may have changed the view
	if view.Withdrawn != "" {
		return nil, s.metrics.denied(view.Withdrawn)
	}
	s.withholder.recordOrWithhold(sub, view)
	d := s.resolver.takeChanges(sub, view)
	if len(d.Full) == 0 && len(d.Absent) == 0 {
		return nil, status.Error(codes.Unavailable, "no identity has been issued to this caller yet; try again")
	}
	return secretType.Snapshot(d.Full), nil
}
