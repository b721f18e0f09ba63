package podauth

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"
	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/process"
)

// shortOutage ends the service for known pods as soon as the watch no longer counts as synced.
func shortOutage(_ *apiServer, c *Config) { c.MaxOutage = MinMaxOutage }

// link is the network to an API server that also has the ServiceAccounts foo/web and istio-system/ztunnel.
type link struct {
	s       *apiServer
	failure atomic.Pointer[func(*http.Request) error] // nil while the link works
	closed  atomic.Pointer[chan struct{}]             // ends the ServiceAccount watches
	stale   atomic.Bool                               // resumed watches are told that their version is too old
}

var webAccount = corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "foo", Name: "web", UID: "sa-uid"}}

var linkFailures = map[string]func(*http.Request) error{
	"refused":                   func(*http.Request) error { return errors.New("connection refused") },
	"balancer without backends": func(*http.Request) error { return io.EOF },
	"packets dropped":           func(r *http.Request) error { <-r.Context().Done(); return r.Context().Err() },
}

func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	if fail := l.failure.Load(); fail != nil {
		return nil, (*fail)(r)
	}
	return inMemory{l}.RoundTrip(r)
}

func (l *link) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch q := r.URL.Query(); {
	case l.stale.Load():
		if !q.Has("watch") || q.Has("sendInitialEvents") {
			http.Error(w, "starting", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintln(w, `{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","reason":"Expired","code":410}}`)
	case strings.HasSuffix(r.URL.Path, "/foo/serviceaccounts/web"):
		l.s.reply(w, http.StatusOK, &webAccount, "v1", "ServiceAccount")
	case !strings.HasSuffix(r.URL.Path, "/serviceaccounts"):
		l.s.ServeHTTP(w, r)
	case q.Has("sendInitialEvents"):
		w.WriteHeader(http.StatusUnprocessableEntity)
	case q.Has("watch"):
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusOK)
		select {
		case <-r.Context().Done():
		case <-*l.closed.Load():
		}
	default:
		l.s.reply(w, http.StatusOK, &corev1.ServiceAccountList{
			ListMeta: metav1.ListMeta{ResourceVersion: "1"},
			Items: []corev1.ServiceAccount{
				webAccount,
				{ObjectMeta: metav1.ObjectMeta{Namespace: "istio-system", Name: "ztunnel", UID: "sa-z"}},
			},
		}, "v1", "ServiceAccountList")
	}
}

func (l *link) closeWatches() {
	close(*l.closed.Swap(new(make(chan struct{}))))
	l.s.with(func() {
		for events := range l.s.watches {
			close(events)
		}
		clear(l.s.watches)
	})
}

func (l *link) cut(failure string) {
	l.failure.Store(new(linkFailures[failure]))
	l.closeWatches()
	synctest.Wait()
}

// linked is like watched, with ServiceAccounts, a node agent's pod, and a link that can fail.
func linked(t *testing.T, f func(watching, *link), change func(*apiServer, *Config)) {
	t.Helper()
	l := new(link)
	watched(t, func(w watching) {
		time.Sleep(10 * time.Second)
		f(w, l)
	}, func(s *apiServer, c *Config) {
		l.s = s
		l.closed.Store(new(make(chan struct{})))
		ztunnel := podAs("ztunnel-1", "uid-z", "node-1", "ztunnel")
		ztunnel.Namespace = "istio-system"
		s.put(ztunnel)
		var err error
		c.Client, err = newClient(&rest.Config{Host: "http://api.invalid", Transport: l})
		if err != nil {
			t.Fatal(err)
		}
		c.CheckAccounts = true
		if change != nil {
			change(s, c)
		}
	})
}

func (w watching) token(changes ...func(tokentest.Object)) string {
	return tokentest.Sign(w, "p256", "p256", jose.ES256, tokentest.Claims(changes...))
}

func (w watching) present(token string, code codes.Code, reason string) csr.Caller {
	w.Helper()
	caller, err := w.c.Authenticate(w.Context(), token)
	tokentest.WantDenial(w, err, code, reason)
	return caller
}

func ofPod(name, uid string) func(tokentest.Object) {
	return tokentest.SetKube("pod", tokentest.Object{"name": name, "uid": uid})
}

// knownPodChecks returns the results of the checks for foo/web-0 that need no token of its own.
func (w watching) knownPodChecks() []error {
	ctx := w.Context()
	return []error{
		w.c.Alive(ctx, "foo", "web", "node-1", csr.PodHash("Kubernetes", "uid-0")),
		w.c.OnNode(ctx, agent(), "foo", "web"),
		w.c.PodOnNode(ctx, agent(), "foo", "web", "uid-0"),
	}
}

func TestD18KnownPodsAreServedForADay(t *testing.T) {
	for failure := range linkFailures {
		t.Run(failure, func(t *testing.T) {
			limit := 24 * time.Hour
			configured := time.Duration(0)
			if failure != "packets dropped" && !process.Full() { // a day of quick failures is many retries
				limit = 3 * time.Hour
				configured = 3 * time.Hour
			}
			linked(t, func(w watching, l *link) {
				token := w.token()
				linkerd := w.token(tokentest.Set("aud", []string{csr.LinkerdAudience}))
				connected := w.c.UntilCutOff()
				l.cut(failure)
				began := time.Now()
				for _, at := range []time.Duration{
					time.Second, 6 * time.Second, 61 * time.Second, 4 * time.Minute, 20 * time.Minute,
					time.Hour, limit / 2, limit - time.Second,
				} {
					time.Sleep(at - time.Since(began))
					caller := w.present(token, 0, "")
					_, err := w.c.AuthenticateLinkerd(w.Context(), linkerd)
					if err := errors.Join(append(w.knownPodChecks(), err)...); err != nil {
						w.Errorf("after %s: %v", at, err)
					}
					if time.Since(began) != at {
						w.Errorf("after %s: known pods waited for the API server", at)
					}
					if caller.TokenExpired != (at >= time.Hour) || !caller.Expiry.After(time.Now()) ||
						caller.Expiry.After(began.Add(limit)) {
						w.Errorf("after %s: expired %t, counts until %s", at, caller.TokenExpired, caller.Expiry)
					}
					if cutOff := at > maxBroken; w.c.CutOff() != cutOff || (w.c.Ready() != nil) != cutOff {
						w.Errorf("after %s: cut off %t, ready %v", at, w.c.CutOff(), w.c.Ready())
					}
					if list, _ := w.c.NodePods(agent()); len(list.Pods) != 2 || (list.Error != "") != (at > maxNodeLag) {
						w.Errorf("after %s: the node's pods are %v", at, list)
					}
				}
				if connected.Err() == nil || w.c.UntilCutOff().Err() != nil {
					w.Error("streams must be closed once, when the replica is cut off")
				}

				time.Sleep(time.Second)
				w.present(token, codes.Unauthenticated, csr.ReasonTokenExpired)
				w.auth(codes.Unavailable, csr.ReasonPodUnknown)
				for _, err := range w.knownPodChecks() {
					tokentest.WantDenial(w, err, codes.Unavailable, csr.ReasonPodUnknown)
				}
				if list, _ := w.c.NodePods(agent()); len(list.Pods) != 0 || list.Error == "" {
					w.Errorf("past the limit, the node's pods are %v", list)
				}
			}, func(_ *apiServer, c *Config) { c.MaxOutage = configured })
		})
	}
}

// The watch stays open and silent, so the outage is noticed late.
func TestD18SilentOutage(t *testing.T) {
	linked(t, func(w watching, l *link) {
		token := w.token()
		l.failure.Store(new(linkFailures["packets dropped"]))
		for range 2 * 60 * 6 {
			time.Sleep(10 * time.Second)
			w.present(token, 0, "")
		}
		if !w.c.CutOff() {
			w.Error("the outage is not reported")
		}
	}, nil)
}

func TestD18RefusalsDuringAnOutage(t *testing.T) {
	linked(t, func(w watching, l *link) {
		now := time.Now()
		w.s.put(podAs("web-1", "uid-1", "node-1", "web"))
		w.s.put(podAs("web-2", "uid-2", "", "web"))
		terminating := podAs("web-3", "uid-3", "node-1", "web")
		terminating.DeletionTimestamp = new(metav1.NewTime(now.Add(time.Minute)))
		w.s.put(terminating)
		w.s.remove("foo", "web-1")
		synctest.Wait()
		expired := map[string]struct{ token, reason string }{
			"expired before the outage": {w.token(tokentest.Set("exp", now.Unix())), csr.ReasonTokenExpired},
			"not valid yet then":        {w.token(tokentest.Set("nbf", now.Unix()+600)), csr.ReasonTokenExpired},
			"unknown pod":               {w.token(ofPod("web-9", "uid-9")), csr.ReasonTokenExpired},
			"earlier pod of that name":  {w.token(ofPod("web-0", "uid-8")), csr.ReasonTokenExpired},
			"deleted pod":               {w.token(ofPod("web-1", "uid-1")), csr.ReasonTokenExpired},
			"unscheduled pod":           {w.token(ofPod("web-2", "uid-2")), csr.ReasonTokenExpired},
			"terminating pod":           {w.token(ofPod("web-3", "uid-3")), csr.ReasonPodGone},
			"no pod":                    {w.token(tokentest.SetKube("pod", nil)), csr.ReasonTokenExpired},
			"other audience":            {w.token(tokentest.Set("aud", []string{"x"})), csr.ReasonTokenAudience},
			"other node": {
				w.token(tokentest.SetKube("node", tokentest.Object{"name": "node-2"})), csr.ReasonPodMismatch,
			},
		}
		l.cut("refused")
		time.Sleep(2 * time.Hour)
		for name, c := range expired {
			w.Log(name)
			w.present(c.token, codes.Unauthenticated, c.reason)
		}
		w.auth(codes.Unavailable, csr.ReasonPodUnknown, ofPod("web-9", "uid-9"))
		tokentest.WantDenial(w, w.c.PodOnNode(w.Context(), agent(), "foo", "web", "uid-9"),
			codes.Unavailable, csr.ReasonPodUnknown)
		tokentest.WantDenial(w, w.c.AccountAlive(w.Context(), "foo", "new", ""), codes.Unavailable, csr.ReasonPodUnknown)
	}, func(_ *apiServer, c *Config) { c.AllowUnboundTokens = true })
}

func TestD18EndOfAnOutage(t *testing.T) {
	linked(t, func(w watching, l *link) {
		w.s.put(podAs("web-1", "uid-1", "node-1", "web"))
		synctest.Wait()
		kept := w.token()
		deleted := w.token(ofPod("web-1", "uid-1"), tokentest.Set("exp", time.Now().Unix()+86400))
		l.cut("balancer without backends")
		w.s.remove("foo", "web-1")
		time.Sleep(2 * time.Hour)
		w.present(kept, 0, "")
		w.present(deleted, 0, "")

		l.failure.Store(nil)
		for w.c.CutOff() {
			time.Sleep(100 * time.Millisecond)
		}
		w.present(deleted, codes.Unauthenticated, csr.ReasonPodGone)
		w.present(kept, codes.Unauthenticated, csr.ReasonTokenExpired)
		if err := errors.Join(w.knownPodChecks()...); err != nil {
			w.Error(err)
		}

		time.Sleep(time.Minute)
		l.cut("refused")
		time.Sleep(2 * maxBroken)
		w.present(kept, codes.Unauthenticated, csr.ReasonTokenExpired) // it expired before this outage
	}, nil)
}

// An API server that accepts a watch only to reject its resourceVersion has not ended the outage.
func TestD18RejectedWatchDoesNotRestartTheOutage(t *testing.T) {
	linked(t, func(w watching, l *link) {
		l.failure.Store(new(func(*http.Request) error { return syscall.ECONNREFUSED })) // the reflector resumes
		l.closeWatches()
		time.Sleep(time.Hour)
		l.stale.Store(true)
		l.failure.Store(nil)
		time.Sleep(time.Minute)
		if lag, _ := w.c.Index.watch.Lag(time.Now()); lag < time.Hour {
			w.Errorf("the index is an hour old, but counts as %s old", lag)
		}
	}, nil)
}

func TestD18TokenReviewDuringAnOutage(t *testing.T) {
	for failure := range linkFailures {
		t.Run(failure, func(t *testing.T) {
			linked(t, func(w watching, l *link) {
				replaced := w.token(tokentest.Set("jti", "a"))
				reviewed := w.token(tokentest.Set("jti", "b"))
				unseen := w.token(tokentest.Set("jti", "c"))
				w.present(replaced, 0, "")
				w.present(reviewed, 0, "")
				l.cut(failure)
				began := time.Now()
				for _, at := range []time.Duration{10 * time.Second, 5 * time.Minute, 119 * time.Minute} {
					time.Sleep(at - time.Since(began))
					w.present(reviewed, 0, "")
					start := time.Now()
					w.present(unseen, codes.Unavailable, csr.ReasonNotReady)
					w.present(replaced, codes.Unavailable, csr.ReasonNotReady)
					if time.Since(start) > 0 {
						w.Errorf("after %s: every caller waits for the API server", at)
					}
				}
				time.Sleep(time.Minute)
				w.present(reviewed, codes.Unauthenticated, csr.ReasonTokenExpired)
			}, func(s *apiServer, c *Config) {
				c.TokenReview = Always
				c.MaxOutage = 2 * time.Hour
				s.review = func(spec authn.TokenReviewSpec) authn.TokenReviewStatus {
					return authn.TokenReviewStatus{Authenticated: true, Audiences: spec.Audiences, User: authn.UserInfo{
						Username: "system:serviceaccount:foo:web",
						Extra:    map[string]authn.ExtraValue{extraPodName: {"web-0"}, extraPodUID: {"uid-0"}},
					}}
				}
			})
		})
	}
}

func TestPastReviewsOfDeletedPodsAreDropped(t *testing.T) {
	var r pastReviews
	for i := range 10 * minPrune {
		uid := fmt.Sprint(i)
		r.put("a", uid, satoken.Answer{Caller: csr.Caller{PodUID: uid}}, func(uid string) bool { return uid == "0" })
	}
	if _, kept := r.get("a", "0"); !kept || len(r.answers) > minPrune || len(r.latest) != len(r.answers) {
		t.Errorf("the live pod is kept: %t; %d answers for %d pods", kept, len(r.answers), len(r.latest))
	}
}
