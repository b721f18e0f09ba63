package satoken

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

func opener(file string) func(context.Context) (io.ReadCloser, error) {
	return func(context.Context) (io.ReadCloser, error) { return os.Open(file) }
}

// fileVerifier verifies with a file of the given keys.
func fileVerifier(t testing.TB, ids ...string) *Verifier {
	t.Helper()
	return newVerifier(t, Config{Keys: opener(tokentest.File(t, tokentest.KeySet(t, ids...)))})
}

func newVerifier(t testing.TB, cfg Config) *Verifier {
	t.Helper()
	cfg.Issuer = tokentest.Issuer
	cfg.Audiences = []string{tokentest.Audience, "chancery"}
	cfg.Poll = 5 * time.Minute
	v, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func verify(t testing.TB, v *Verifier, token string) (csr.Caller, error) {
	return v.Verify(t.Context(), token, time.Now())
}

// run runs the verifier until the test ends. For synctest bubbles.
func run(t testing.TB, v *Verifier) {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go v.Run(ctx)
}

func TestNewRefuses(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"issuer":           {func(c *Config) { c.Issuer = "" }, "issuer is empty"},
		"audiences":        {func(c *Config) { c.Audiences = nil }, "audiences is empty"},
		"empty audience":   {func(c *Config) { c.Audiences = []string{"a", ""} }, "empty entry"},
		"default audience": {func(c *Config) { c.Audiences = []string{tokentest.Issuer} }, "API server's own audience"},
		"nobody to vouch":  {func(c *Config) { c.Keys = nil }, "neither keys nor TokenReview"},
		"keys of another issuer only": {func(c *Config) {
			c.Additional = []Issuer{{Name: "other", Keys: c.Keys}}
			c.Keys = nil
			c.Review = func(context.Context, string) (Answer, error) { return Answer{}, nil }
		}, "the main issuer has none"},
		"poll": {func(c *Config) { c.Poll = 0 }, "poll must be"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Issuer: tokentest.Issuer, Audiences: []string{tokentest.Audience}, Keys: opener("/nonexistent"), Poll: time.Second}
			tc.change(&cfg)
			if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want an error with %q", err, tc.want)
			}
		})
	}
}

// TestD18Ask checks when Review is called and how its answer is cached. Package csr/podauth tests which tokens are
// reviewed.
func TestD18Ask(t *testing.T) {
	answer := Answer{Caller: csr.Caller{Namespace: "bar", ServiceAccount: "db"}, Audiences: []string{tokentest.Audience}}
	for name, tc := range map[string]struct {
		keys  bool
		asked int // in two calls
	}{"no key fits": {true, 1}, "no keys": {false, 2}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var asked []string
				cfg := Config{Review: func(_ context.Context, token string) (Answer, error) {
					asked = append(asked, token)
					return answer, nil
				}}
				if tc.keys {
					cfg.Keys = (&source{data: tokentest.KeySet(t, "p256")}).open
				}
				v := newVerifier(t, cfg)
				token := tokentest.Sign(t, "ed", "ed", jose.EdDSA, tokentest.Claims())
				for range 2 {
					got, err := verify(t, v, token)
					if got.Expiry.Before(time.Now()) {
						t.Errorf("the token is said to end at %s", got.Expiry)
					}
					got.Expiry = time.Time{}                // taken from the token
					if err != nil || got != answer.Caller { // taken from the review, not the token
						t.Errorf("got %+v and %v", got, err)
					}
				}
				if len(asked) != tc.asked || asked[0] != token {
					t.Errorf("asked about %d tokens, want %d", len(asked), tc.asked)
				}
				_, err := verify(t, v, tokentest.Sign(t, "ed", "ed", jose.EdDSA, tokentest.Claims(tokentest.Set("aud", "x"))))
				tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonTokenAudience)
				if len(asked) != tc.asked {
					t.Error("asked about a token for somebody else")
				}
			})
		})
	}
}
