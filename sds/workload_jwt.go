package sds

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// APIJWTBundles labels the metrics of FetchJWTBundles streams.
const APIJWTBundles = "workload_jwt_bundles"

const (
	// The server has the same limits. The agent checks them first, so that an oversized request costs no memory or
	// call.
	maxAudiences     = 16
	maxAudienceBytes = 1024
	// identityWait is how long a unary call waits for the caller's first identity.
	identityWait = 5 * time.Second

	emptyKeySet = `{"keys":[]}`
)

// JWTSource supplies the JWT-SVIDs of one identity. Its errors are gRPC statuses that are sent to the caller. It must
// be safe for concurrent use.
type JWTSource interface {
	// Token returns a JWT-SVID and its subject. current is the identity's X.509-SVID. The audiences are unique.
	Token(ctx context.Context, current *trust.Identity, audiences []string) (subject trust.ID, token string, err error)
}

// JWTKeys holds the keys that verify JWT-SVIDs. The rules of JWTSource apply.
type JWTKeys interface {
	// Domain returns the caller's trust domain for as long as it has no identity.
	Domain() trust.Domain
	// Bundles returns the key set of each trust domain, and a channel that is closed when they change. It may wait
	// briefly for the first ones. The caller must not modify them.
	Bundles(ctx context.Context) (map[trust.Domain][]byte, <-chan struct{})
	// Validate returns the subject and the claims of a JWT-SVID that is valid for the audience.
	Validate(ctx context.Context, token, audience string) (trust.ID, map[string]any, error)
}

// Restores is implemented by JWTKeys whose validation refuses the tokens from before an identity's restore.
type Restores interface {
	// LastRestore returns the time of the latest restore, and a channel that is closed when that may have changed.
	LastRestore() (time.Time, <-chan struct{})
}

var errNoJWT = status.Error(codes.Unimplemented, "this agent serves the X.509 profile only")

// FetchJWTSVID returns a token for each of the caller's identities, or for the requested one.
func (s *workloadService) FetchJWTSVID(
	ctx context.Context, req *workload.JWTSVIDRequest,
) (*workload.JWTSVIDResponse, error) {
	view, source, err := s.jwtView(ctx, func(v *View) bool { return len(v.Identities) > 0 })
	if err != nil {
		return nil, err
	}
	audiences, err := uniqueAudiences(req.GetAudience())
	if err != nil {
		return nil, err
	}
	selected, err := view.selectIdentities(req.GetSpiffeId())
	if err != nil {
		return nil, err
	}
	svids := make([]*workload.JWTSVID, len(selected))
	errs := make([]error, len(selected))
	fetch := func(n int) {
		i := selected[n]
		subject, token, err := view.JWT[i].Token(ctx, view.Identities[i], audiences)
		svids[n] = &workload.JWTSVID{SpiffeId: subject.String(), Svid: token, Hint: view.Hint(i)}
		errs[n] = err
	}
	var others sync.WaitGroup
	for n := 1; n < len(selected); n++ {
		others.Go(func() { fetch(n) })
	}
	fetch(0)
	others.Wait()

	latest, _ := source()
	resp := new(workload.JWTSVIDResponse)
	denial := errWithdrawn
	for n, err := range errs {
		switch {
		case status.Code(err) == codes.PermissionDenied: // the caller's other identities are still authorized
			denial = err
		case err != nil:
			return nil, err
		case slices.Contains(latest.JWT, view.JWT[selected[n]]): // not withdrawn while the token was signed
			resp.Svids = append(resp.Svids, svids[n])
		}
	}
	if len(resp.Svids) == 0 {
		return nil, denial
	}
	return resp, attachOrigins(ctx, resp, view)
}

// uniqueAudiences validates a request's audiences and removes duplicates.
func uniqueAudiences(requested []string) (unique []string, _ error) {
	if len(requested) == 0 {
		return nil, status.Error(codes.InvalidArgument, "audience is required")
	}
	if len(requested) > maxAudiences {
		return nil, status.Errorf(codes.InvalidArgument, "%d audiences; the limit is %d", len(requested), maxAudiences)
	}
	for _, a := range requested {
		if a == "" || len(a) > maxAudienceBytes {
			return nil, status.Errorf(codes.InvalidArgument,
				"an audience has %d bytes; it must have 1 to %d", len(a), maxAudienceBytes)
		}
		unique = collect.AppendNew(unique, a)
	}
	return unique, nil
}

// selectIdentities returns the index of the requested identity, or of all if none is requested.
func (v *View) selectIdentities(requested string) (indexes []int, _ error) {
	if requested == "" {
		for i := range v.Identities {
			indexes = append(indexes, i)
		}
		return indexes, nil
	}
	if _, err := trust.ParseID(requested); err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "spiffe_id: %v", err)
	}
	if i := slices.Index(v.Identities, v.identity(requested)); i >= 0 {
		return []int{i}, nil
	}
	return nil, status.Errorf(codes.PermissionDenied, "no identity issued: the caller is not %s", requested)
}

// ValidateJWTSVID validates a token on the caller's behalf.
func (s *workloadService) ValidateJWTSVID(
	ctx context.Context, req *workload.ValidateJWTSVIDRequest,
) (*workload.ValidateJWTSVIDResponse, error) {
	view, _, err := s.jwtView(ctx, func(v *View) bool { return v.JWTKeys != nil })
	switch {
	case err != nil:
		return nil, err
	case req.GetAudience() == "":
		return nil, status.Error(codes.InvalidArgument, "audience is required")
	case req.GetSvid() == "":
		return nil, status.Error(codes.InvalidArgument, "svid is required")
	}
	subject, claims, err := view.JWTKeys.Validate(ctx, req.GetSvid(), req.GetAudience())
	if err != nil {
		return nil, err
	}
	encoded, err := structpb.NewStruct(claims)
	if err != nil { // its text would quote a claim
		return nil, status.Error(codes.InvalidArgument, "the token's claims cannot be represented in protobuf")
	}
	return &workload.ValidateJWTSVIDResponse{SpiffeId: subject.String(), Claims: encoded}, nil
}

// jwtView attests the caller of a unary method, and returns its view once that is ready.
func (s *workloadService) jwtView(ctx context.Context, ready func(*View) bool) (*View, Source, error) {
	_, source, err := s.attestor.attest(ctx)
	if err != nil {
		return nil, nil, err
	}
	source = source.forWorkloadAPI()
	var timeout <-chan time.Time
	for {
		view, changed := source()
		if err := s.checkJWTView(view, changed == nil); err != nil || ready(view) {
			return view, source, err
		}
		if timeout == nil {
			timeout = time.After(identityWait)
		}
		select {
		case <-changed:
		case <-timeout:
			return nil, nil, status.Error(codes.Unavailable, "no identity for the caller yet; see the agent's log")
		case <-ctx.Done():
			return nil, nil, status.FromContextError(ctx.Err()).Err()
		case <-s.streams.stopping:
			return nil, nil, errStopping
		}
	}
}

// checkJWTView returns an error if a view cannot serve the JWT profile. An empty view means that the first identity is
// still being issued, unless final is set.
func (s *workloadService) checkJWTView(v *View, final bool) error {
	switch {
	case v.Withdrawn != "":
		return s.metrics.denied(v.Withdrawn)
	case len(v.Identities) == 0 && v.JWTKeys == nil && final:
		return errWithdrawn
	case len(v.Identities) > 0 && (v.JWTKeys == nil || len(v.JWT) != len(v.Identities)):
		return errNoJWT
	}
	return nil
}

// FetchJWTBundles streams the JWT keys of all trust domains that the caller may verify. The stream is no consumer of
// roots, so root rotations do not wait for it. It repeats the keys after a restore, so that writers of token files
// fetch new tokens.
func (s *workloadService) FetchJWTBundles(
	_ *workload.JWTBundlesRequest, stream workload.SpiffeWorkloadAPI_FetchJWTBundlesServer,
) error {
	ctx := stream.Context()
	_, source, err := s.attestor.attest(ctx)
	if err != nil {
		return err
	}
	open := s.metrics.streams.WithLabelValues(APIJWTBundles)
	open.Inc()
	defer open.Dec()
	var sent map[string][]byte
	var sentAfter time.Time // the latest restore when they were sent
	for {
		view, changed := source()
		// An empty view is final if it can never change, or if this stream has already been served.
		if err := s.checkJWTView(view, changed == nil || sent != nil); err != nil {
			return err
		}
		var rotated, revocations <-chan struct{}
		var restored time.Time
		if r, ok := view.JWTKeys.(Restores); ok {
			restored, revocations = r.LastRestore()
		}
		if view.JWTKeys != nil {
			var sets map[trust.Domain][]byte
			sets, rotated = view.JWTKeys.Bundles(ctx)
			next := jwtBundlesOf(view, sets)
			if !maps.EqualFunc(next, sent, bytes.Equal) || !restored.Equal(sentAfter) {
				if err := stream.Send(&workload.JWTBundlesResponse{Bundles: next}); err != nil {
					return err
				}
				s.metrics.pushes.WithLabelValues(APIJWTBundles).Inc()
				sent = next
				sentAfter = restored
			}
		}
		select {
		case <-changed:
		case <-rotated:
		case <-revocations:
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-s.streams.stopping:
			return errStopping
		}
	}
}

// jwtBundlesOf returns the key sets by trust domain ID. The caller's own trust domain is always present, even without
// keys: the standard requires it, and go-spiffe's BundleSource waits for it.
func jwtBundlesOf(v *View, sets map[trust.Domain][]byte) map[string][]byte {
	out := make(map[string][]byte, len(sets)+1)
	if len(v.Identities) == 0 {
		out[v.JWTKeys.Domain().URI()] = []byte(emptyKeySet)
	}
	for _, id := range v.Identities {
		out[id.ID.Domain().URI()] = []byte(emptyKeySet)
	}
	for domain, set := range sets {
		out[domain.URI()] = set
	}
	return out
}
