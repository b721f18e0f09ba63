package jwtsvid

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

const ttl = 5 * time.Minute

// rig is an agent's cache with a scripted server. It runs in a synctest bubble, where sleeping takes no time.
type rig struct {
	Config
	t       *testing.T
	current *trust.Identity

	mu       sync.Mutex
	requests []*chanceryv1.SignJWTRequest
	keyID    string
	delay    time.Duration
	err      error
	revoked  *x509.Certificate
}

func inRig(t *testing.T, test func(*rig, *Source)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{Config: Config{NewCache(nil), OpenBundles("", pinned, discard), new(closures.Tracker)}, t: t, keyID: "k1"}
		r.learn(nil)
		r.renew(web)
		publish(t, r.Bundles, bundleOf("own.test", newJWK("k1")))
		test(r, r.source(t.Context()))
	})
}

func (r *rig) source(ctx context.Context) *Source {
	return r.NewSource(ctx, Identity{ID: web, PodUID: "pod", Registration: "reg"}, r, discard)
}

func (r *rig) renew(id trust.ID) {
	bundle := must(trust.NewBundle(id.Domain(), 1, nil))
	r.set(func() { r.current = &trust.Identity{ID: id, Chain: []*x509.Certificate{{}}, Bundle: bundle} })
}

func (r *rig) set(change func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
}

func (r *rig) SignJWT(ctx context.Context, q *chanceryv1.SignJWTRequest) (*chanceryv1.SignJWTResponse, error) {
	r.mu.Lock()
	r.requests = append(r.requests, q)
	resp := &chanceryv1.SignJWTResponse{
		Token: fmt.Sprint(len(r.requests), r.keyID, q.GetAudiences()), SpiffeId: r.current.ID.String(), KeyId: r.keyID,
		Expires: timestamppb.New(time.Now().Add(ttl)),
	}
	delay := r.delay
	err := r.err
	r.mu.Unlock()
	select {
	case <-time.After(delay):
		return resp, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *rig) Revoked(leaf *x509.Certificate) (is bool) {
	r.set(func() { is = leaf == r.revoked })
	return is
}

func (r *rig) calls() (n int) {
	r.set(func() { n = len(r.requests) })
	return n
}

func (r *rig) get(s *Source, audiences ...string) string {
	r.t.Helper()
	_, token, err := s.Token(r.t.Context(), r.current, audiences)
	if err != nil {
		r.t.Errorf("%.20q: %v", audiences, err)
	}
	return token
}

func (r *rig) fails(s *Source, code codes.Code, audiences ...string) {
	r.t.Helper()
	if _, token, err := s.Token(r.t.Context(), r.current, audiences); status.Code(err) != code {
		r.t.Errorf("got %q, %v; want %s", token, err, code)
	}
}

func (r *rig) check(ok bool, problem string) {
	r.t.Helper()
	if !ok {
		r.t.Errorf("%s (%d calls)", problem, r.calls())
	}
}

var errDown = errors.New("connection refused")

func TestCacheIsKeyedByIdentityAndAudienceSet(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		first := r.get(s, "a", "b")
		q := r.requests[0]
		r.check(q.GetSpiffeId() == web.String() && q.GetPodUid() == "pod" && q.GetRegistration() == "reg", "wrong request")
		r.check(r.get(s, "b", "a") == first, "the order of audiences matters")
		for _, other := range []string{"a", "ab", "a b", "a 1:b"} {
			r.check(r.get(s, other) != first, "another audience shares the token")
		}
		r.check(r.get(r.source(r.t.Context()), "a", "b") != first, "another pod shares the token")
		r.renew(web)
		r.check(r.get(s, "a", "b") == first, "a renewed X.509-SVID dropped the token")
		r.check(testutil.ToFloat64(r.Cache.fetches.WithLabelValues("cached")) == 2, "hits are not counted")

		r.renew(must(trust.ParseID("spiffe://new.test/web")))
		publish(r.t, r.Bundles, bundleOf("own.test", newJWK("k1")), bundleOf("new.test", newJWK("k1")))
		subject, _, _ := s.Token(r.t.Context(), r.current, []string{"a", "b"})
		r.check(subject == r.current.ID, "the token did not follow a migration")
	})
}

func TestConcurrentCallersShareOneRequest(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		r.delay = time.Second
		impatient, cancel := context.WithTimeout(r.t.Context(), time.Millisecond)
		defer cancel()
		_, _, err := s.Token(impatient, r.current, []string{"a"})
		r.check(status.Code(err) == codes.DeadlineExceeded, "the caller's deadline was ignored")
		var callers sync.WaitGroup
		for range 50 {
			callers.Go(func() { r.get(s, "a") })
		}
		callers.Wait()
		r.check(r.calls() == 1, "the request was not shared")
	})
}

func TestTokenIsRenewedAtHalfItsLifetime(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		first := r.get(s, "a")
		time.Sleep(ttl/2 - time.Second)
		r.check(r.get(s, "a") == first, "renewed early")
		time.Sleep(time.Second)
		r.check(r.get(s, "a") != first, "not renewed")
	})
}

func TestTokenIsServedUntilExpiryWithoutAServer(t *testing.T) {
	for name, outage := range map[string]func(*rig){
		"down":          func(r *rig) { r.err = errDown },
		"hanging":       func(r *rig) { r.delay = time.Hour },
		"busy":          func(r *rig) { r.err = &client.Refused{Code: codes.ResourceExhausted} },
		"agent's token": func(r *rig) { r.err = &client.Refused{Code: codes.Unauthenticated} },
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig, s *Source) {
				first := r.get(s, "a")
				expires := time.Now().Add(ttl)
				r.set(func() { outage(r) })
				for ; time.Until(expires) > 3*time.Second; time.Sleep(100 * time.Millisecond) {
					began := time.Now()
					r.check(r.get(s, "a") == first && time.Since(began) <= renewalWait, "the token was lost or late")
				}
				r.check(r.calls() > 2 && r.calls() <= int(ttl/2/retryDelay)+1, "retries are not paced")
				time.Sleep(time.Until(expires))
				r.fails(s, codes.Unavailable, "a")
			})
		})
	}
}

func TestTokenIsDropped(t *testing.T) {
	for name, event := range map[string]func(*rig, *Source){
		"key tainted":               func(r *rig, _ *Source) { publish(r.t, r.Bundles, bundleOf("own.test", newJWK("k2"))) },
		"SVID revoked":              func(r *rig, _ *Source) { r.revoked = r.current.Leaf() },
		"SVID revoked and replaced": func(r *rig, _ *Source) { r.revoked = r.current.Leaf(); r.renew(web) },
		"later SVID revoked":        func(r *rig, _ *Source) { r.renew(web); r.revoked = r.current.Leaf() },
		"identity denied": func(r *rig, s *Source) {
			r.err = &client.Refused{Code: codes.PermissionDenied, Reason: "IDENTITY_REVOKED"}
			r.fails(s, codes.PermissionDenied, "b")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRig(t, func(r *rig, s *Source) {
				r.get(s, "a")
				event(r, s)
				r.err = errDown
				r.fails(s, codes.Unavailable, "a")
				r.check(r.Cache.bytes == 0, "the token is still in memory")
			})
		})
	}
	inRig(t, func(r *rig, s *Source) {
		ctx, withdraw := context.WithCancel(r.t.Context())
		r.get(r.source(ctx), "a")
		withdraw()
		synctest.Wait()
		r.check(r.Cache.bytes == 0 && len(r.Cache.holders) == 0, "a withdrawn identity keeps its tokens")
		r.get(s, "a")
		time.Sleep(ttl)
		r.get(s, "b")
		r.check(s.tokens.order.Len() == 1, "an expired token stays in memory")
	})
}

func TestTokenWaitsForItsKey(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		old := r.get(s, "cached")
		time.Sleep(ttl / 2)
		r.keyID = "k2"
		r.fails(s, codes.Unavailable, "a")
		r.check(r.get(s, "cached") == old, "the old token should stand in")
		time.AfterFunc(2*time.Second, func() { publish(r.t, r.Bundles, bundleOf("own.test", newJWK("k2"))) })
		began := time.Now()
		r.check(strings.Contains(r.get(s, "a"), "k2") && time.Since(began) == 2*time.Second, "not released with its key")

		r.set(func() { r.keyID = "tainted" })
		time.AfterFunc(time.Millisecond, func() { r.set(func() { r.keyID = "k2" }) })
		r.check(strings.Contains(r.get(s, "b"), "k2"), "a token of a key that was just tainted is not replaced")
	})
}

func TestServerErrors(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		for from, to := range map[codes.Code]codes.Code{
			codes.FailedPrecondition: codes.Unavailable,
			codes.InvalidArgument:    codes.InvalidArgument, codes.Internal: codes.Unavailable,
		} {
			r.err = client.Failures{{Who: "server", Err: &client.Refused{Code: from}}}
			r.fails(s, to, "a")
		}
		r.err = &client.Refused{Code: codes.FailedPrecondition, Reason: reasonDisabled}
		r.fails(s, codes.Unimplemented, "a")
		r.err = nil
		r.renew(must(trust.ParseID("spiffe://own.test/other")))
		r.fails(s, codes.Unavailable, "a")
	})
}

func TestOneIdentityCannotEvictTheOthers(t *testing.T) {
	for _, limit := range []int{maxBytes, 100 << 10} {
		inRig(t, func(r *rig, quiet *Source) {
			r.Cache.limit = limit
			first := r.get(quiet, "a")
			greedy := r.source(r.t.Context())
			for i := range 400 {
				r.get(greedy, fmt.Sprint(i), strings.Repeat("x", 15<<10))
			}
			r.check(r.Cache.bytes <= limit && greedy.tokens.bytes <= maxIdentityBytes, "the cache is too large")
			r.check(r.get(quiet, "a") == first, "the token was evicted")
			second := r.get(quiet, "b")
			r.check(r.get(quiet, "b") == second, "a new token finds no room")
		})
	}
}

func TestOneIdentityCannotTakeAllCalls(t *testing.T) {
	inRig(t, func(r *rig, quiet *Source) {
		r.delay = time.Hour
		greedy := r.source(r.t.Context())
		for i := range maxPending {
			go greedy.Token(r.t.Context(), r.current, []string{fmt.Sprint(i)})
		}
		synctest.Wait()
		began := time.Now()
		r.check(r.calls() == maxIdentityCalls, "calls are not limited")
		r.fails(greedy, codes.Unavailable, "one more")
		r.set(func() { r.delay = 0 })
		r.get(quiet, "a")
		r.check(time.Since(began) == 0, "a caller had to wait")
	})
}

func TestCallersWaitForTheFirstBundles(t *testing.T) {
	inRig(t, func(r *rig, _ *Source) {
		r.Bundles = OpenBundles("", pinned, discard)
		s := r.source(r.t.Context())
		_, _, err := s.Validate(r.t.Context(), "token", "a")
		r.check(status.Code(err) == codes.Unavailable, "a token was judged without bundles")
		r.Bundles.Take(nil) // the roots arrive first
		time.AfterFunc(time.Second, func() { publish(r.t, r.Bundles, bundleOf("own.test", newJWK("k1"))) })
		sets, _ := s.Bundles(r.t.Context())
		r.check(len(sets) == 1, "the first answer has no keys")
		time.Sleep(absenceWait)
		r.check(r.Bundles.Version() == 1, "the keys were lost")

		r.Bundles = OpenBundles("", pinned, discard)
		r.Bundles.Take(nil)
		_, _, err = r.source(r.t.Context()).Validate(r.t.Context(), "token", "a")
		r.check(status.Code(err) == codes.InvalidArgument, "a server without keys leaves the agent unavailable")
	})
}
