package proof

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/oidc"
)

// sources request a credential from a mock, which must answer with the body.
var sources = map[string]struct {
	body    string
	request func(context.Context) (any, error)
}{
	"EC2":    {"YQ==", func(ctx context.Context) (any, error) { return InstanceIdentity(ctx) }},
	"GCE":    {"a.b.c", func(ctx context.Context) (any, error) { return GCEToken(ctx, "a") }},
	"GitHub": {`{"value": "a.b.c"}`, func(ctx context.Context) (any, error) { return GitHubToken(ctx, "a") }},
}

// mockSources points every source at a handler on loopback, which gets the number of each request, from 1.
func mockSources(t *testing.T, handle func(int32, http.ResponseWriter, *http.Request)) *httptest.Server {
	var requests atomic.Int32
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handle(requests.Add(1), w, r)
	}))
	t.Cleanup(mock.Close)
	t.Setenv(metadataVariable, mock.URL)
	t.Setenv("GCE_METADATA_HOST", mock.Listener.Addr().String())
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_URL", mock.URL)
	t.Setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "secret")
	return mock
}

func TestCredentialsAreRequestedAgain(t *testing.T) {
	for name, source := range sources {
		for _, status := range []int{http.StatusTooManyRequests, http.StatusServiceUnavailable, 0} {
			mockSources(t, func(n int32, w http.ResponseWriter, r *http.Request) {
				second := name == "EC2" && status == http.StatusTooManyRequests // its request for the document
				switch {
				case (second && n != 2) || (!second && n != 1):
					fmt.Fprint(w, source.body)
				case status == 0:
					panic(http.ErrAbortHandler) // closes the connection
				default:
					w.WriteHeader(status)
				}
			})
			if _, err := source.request(t.Context()); err != nil {
				t.Errorf("%s after status %d: %v", name, status, err)
			}
		}
	}
}

func TestTheErrorNamesWhyAServiceFailed(t *testing.T) {
	for name, source := range sources {
		ctx, cancel := context.WithCancel(t.Context())
		mockSources(t, func(n int32, w http.ResponseWriter, r *http.Request) {
			if n > 1 { // time runs out during the second attempt
				cancel()
				<-r.Context().Done()
			}
			w.WriteHeader(http.StatusServiceUnavailable)
		})
		_, err := source.request(ctx)
		if got := fmt.Sprint(err); !strings.Contains(got, "status 503") || !strings.Contains(got, "2 attempts") ||
			strings.Contains(got, "hop limit") {
			t.Errorf("%s: got %v", name, err)
		}
		cancel()

		mockSources(t, func(n int32, w http.ResponseWriter, _ *http.Request) {
			if n == 1 {
				w.WriteHeader(http.StatusForbidden)
			}
			fmt.Fprint(w, source.body)
		})
		if _, err := source.request(t.Context()); !strings.Contains(fmt.Sprint(err), "403") {
			t.Errorf("%s: a refusal gave %v", name, err)
		}
	}
}

func TestOnlyAMissingAnswerSuggestsTheHopLimit(t *testing.T) {
	mock := mockSources(t, func(_ int32, _ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	for _, want := range []string{"hop limit", "unreachable"} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // the timeout is the subject
		if _, err := InstanceIdentity(ctx); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v; want %q", err, want)
		}
		cancel()
		mock.Close()
	}
}

func TestRetriesOutlastTheTimeoutOfARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		attempts := 0
		got, err := retry(t.Context(), func(ctx context.Context) (string, error) {
			switch attempts++; {
			case attempts == 1:
				<-ctx.Done()
				return "", ctx.Err()
			case time.Since(start) < 2*time.Minute:
				return "", &oidc.StatusError{URL: new(url.URL), Code: http.StatusTooManyRequests}
			}
			return "credential", nil
		})
		if got != "credential" || attempts > 80 {
			t.Errorf("got %q, %v, after %d attempts", got, err, attempts)
		}
	})
}
