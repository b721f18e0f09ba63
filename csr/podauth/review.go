package podauth

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	authn "k8s.io/api/authentication/v1"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
)

// Keys of what a TokenReview says beside the user name.
const (
	extraPodName    = "authentication.kubernetes.io/pod-name"
	extraPodUID     = "authentication.kubernetes.io/pod-uid"
	extraNode       = "authentication.kubernetes.io/node-name"
	extraCredential = "authentication.kubernetes.io/credential-id"
)

// reviewPause is how long no TokenReview is sent after one timed out during an outage, so that callers do not all wait.
const reviewPause = 30 * time.Second

var errReviewHung = errors.New("the API server is unreachable, and a recent request timed out")

// reviewer asks the API server about tokens, and repeats its last answers during an outage. It is safe for concurrent
// use.
type reviewer struct {
	client  *Client
	mode    Mode
	pods    *PodIndex // tells when there is an outage
	metrics *metrics

	reviews  calls[satoken.Answer] // limits the requests
	past     pastReviews
	lastHung atomic.Int64 // when a TokenReview last timed out during an outage, in Unix nanoseconds
}

// forAudiences returns the satoken.Config.Review function for some audiences.
func (r *reviewer) forAudiences(audiences []string) func(context.Context, string) (satoken.Answer, error) {
	return func(ctx context.Context, token string) (satoken.Answer, error) {
		return r.review(ctx, token, audiences)
	}
}

// review asks the API server about a token. If there is no answer during an outage, it returns the last answer that
// accepted the token.
func (r *reviewer) review(ctx context.Context, token string, audiences []string) (satoken.Answer, error) {
	start := time.Now()
	scope := strings.Join(audiences, " ")
	_, outage := r.pods.outage(start)
	a := satoken.Answer{}
	err := errReviewHung
	if !outage || start.Sub(time.Unix(0, r.lastHung.Load())) > reviewPause {
		a, err = r.requestReview(ctx, token, audiences)
	}
	switch _, denied := errors.AsType[*csr.Denial](err); {
	case err == nil:
		if a.Caller.PodUID != "" {
			r.past.put(scope, token, a, r.pods.has)
		}
		return a, nil
	case denied: // a verdict, as opposed to a failure to get one
		r.past.forget(scope, token)
		return satoken.Answer{}, err
	case outage:
		if time.Since(start) >= podTimeout { // the request hung, instead of failing at once
			r.lastHung.Store(time.Now().UnixNano())
		}
		if a, ok := r.past.get(scope, token); ok {
			return a, nil
		}
	}
	return satoken.Answer{}, deny(codes.Unavailable, csr.ReasonNotReady, "requesting a TokenReview: %v", err)
}

// requestReview sends a TokenReview. Calls with the same token share one answer, except with Always.
func (r *reviewer) requestReview(ctx context.Context, token string, audiences []string) (satoken.Answer, error) {
	ask := func(ctx context.Context) (satoken.Answer, error) { return r.askReview(ctx, token, audiences) }
	if r.mode == Always {
		return r.reviews.run(ctx, ask)
	}
	return r.reviews.shared(ctx, strings.Join(audiences, " ")+" "+token, ask)
}

// askReview makes the request itself. requestReview adds the limit on concurrent calls and the timeout.
func (r *reviewer) askReview(ctx context.Context, token string, audiences []string) (satoken.Answer, error) {
	start := time.Now()
	status, err := r.client.reviewToken(ctx, authn.TokenReviewSpec{Token: token, Audiences: audiences})
	r.metrics.reviewed(time.Since(start), err == nil)
	if err != nil {
		return satoken.Answer{}, err
	}
	caller, err := readReview(status, audiences)
	return satoken.Answer{Caller: caller, Audiences: status.Audiences}, err
}

// readReview returns the caller that a TokenReview has authenticated, or a denial. An API server that does not know
// audiences would leave status.audiences empty and have checked nothing; that is a refusal.
func readReview(s *authn.TokenReviewStatus, audiences []string) (csr.Caller, error) {
	refuse := func(format string, args ...any) (csr.Caller, error) {
		return csr.Caller{}, deny(codes.Unauthenticated, csr.ReasonTokenReview, "TokenReview: "+format, args...)
	}
	if !s.Authenticated {
		return refuse("not authenticated: %.300s", s.Error)
	}
	if !slices.ContainsFunc(s.Audiences, func(a string) bool { return slices.Contains(audiences, a) }) {
		return csr.Caller{}, deny(codes.Unauthenticated, csr.ReasonTokenAudience,
			"TokenReview: the token's audience is %.200q; expected one of %q", s.Audiences, audiences)
	}
	ns, sa, err := satoken.ParseUser(s.User.Username)
	if err != nil {
		return refuse("user: %v", err)
	}
	extra := func(key string) string {
		if v := s.User.Extra[key]; len(v) == 1 {
			return v[0]
		}
		return ""
	}
	caller := csr.Caller{
		Namespace: ns, ServiceAccount: sa, ServiceAccountUID: s.User.UID,
		PodName: extra(extraPodName), PodUID: extra(extraPodUID),
		Node: extra(extraNode), CredentialID: extra(extraCredential),
	}
	if caller.PodName != "" || caller.PodUID != "" {
		if err := satoken.CheckPod(caller.PodName, caller.PodUID); err != nil {
			return refuse("pod: %v", err)
		}
	}
	return caller, nil
}
