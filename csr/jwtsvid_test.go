package csr_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/trust"
)

// jwtKeys is a key source that counts signatures.
type jwtKeys struct {
	jose.Signer
	bundle            *jwtbundle.Bundle
	signed            atomic.Int32
	disabled, missing atomic.Bool
}

func (k *jwtKeys) Sign(payload []byte) (*jose.JSONWebSignature, error) {
	k.signed.Add(1)
	return k.Signer.Sign(payload)
}

func (k *jwtKeys) Await(context.Context) error {
	if k.disabled.Load() {
		return csr.ErrJWTDisabled
	}
	return nil
}

func (k *jwtKeys) Active() (*csr.JWTKey, error) {
	if k.missing.Load() {
		return nil, errors.New("no key")
	}
	return &csr.JWTKey{ID: "k1", Signer: k, TTL: 5 * time.Minute}, nil
}

// Lifetime takes an audience such as "1m" as a lifetime.
func (k *jwtKeys) Lifetime(audiences []string, _ time.Duration) time.Duration {
	if ttl, err := time.ParseDuration(audiences[0]); err == nil {
		return ttl
	}
	return 5 * time.Minute
}

// serveJWT moves the endpoint to a server that also signs JWT-SVIDs.
func (w *endpoint) serveJWT() *jwtKeys {
	key := newKey()
	k := &jwtKeys{bundle: jwtbundle.New(spiffeid.RequireTrustDomainFromString("cluster.local"))}
	k.Signer = must(jose.NewSigner(
		jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k1"}}, nil))
	if err := k.bundle.AddJWTAuthority("k1", key.Public()); err != nil {
		w.t.Fatal(err)
	}
	w.server = csr.NewServer(w.service, func() *trust.Identity { return w.own }, w.service.JWTService(k))
	w.serve()
	return k
}

func (w *endpoint) signJWT(c call, r *chanceryv1.SignJWTRequest) (*chanceryv1.SignJWTResponse, error) {
	return chanceryv1.NewJWTIssuanceClient(w.dial(c.show)).SignJWT(w.context(c), r)
}

func TestSignJWT(t *testing.T) {
	w := newEndpoint(t, withPods)
	keys := w.serveJWT()
	audiences := []string{"api", "quote\"\n"}
	tokens := map[string]string{} // by jti
	for _, c := range []call{bearer(token(claims{uid: "uid-web"})), shows(w.svid(webURI, freshPod("uid-web")))} {
		resp := must(w.signJWT(c, &chanceryv1.SignJWTRequest{Audiences: audiences}))
		svid := must(jwtsvid.ParseAndValidate(resp.GetToken(), keys.bundle, []string{"api"}))
		var payload map[string]any
		if err := json.Unmarshal(
			must(base64.RawURLEncoding.DecodeString(strings.Split(resp.GetToken(), ".")[1])), &payload); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(slices.Sorted(maps.Keys(payload)), " "); got != "aud exp iat jti sub" {
			t.Fatalf("the claims are %s", got)
		}
		if svid.ID.String() != webURI || resp.GetSpiffeId() != webURI || resp.GetKeyId() != "k1" ||
			!slices.Equal(svid.Audience, audiences) || !svid.Expiry.Equal(resp.GetExpires().AsTime()) ||
			payload["exp"].(float64)-payload["iat"].(float64) != 300 {
			t.Errorf("the token has %v; the response has %s, %v", payload, resp.GetSpiffeId(), resp.GetExpires())
		}
		tokens[payload["jti"].(string)] = resp.GetToken()
	}
	records := w.records(audit.JWT)
	if len(records) != 2 || len(tokens) != 2 || w.metric("chancery_csr_request_seconds", "jwt", "ok") != 2 {
		t.Fatalf("%d records of %d tokens, or a wrong count of requests", len(records), len(tokens))
	}
	logs := string(must(os.ReadFile(w.made.AuditFile))) + w.output.String()
	for _, r := range records {
		signed := tokens[r.TokenID]
		if signed == "" || r.SPIFFEID != webURI || r.KeyID != "k1" || !slices.Equal(r.Audiences, audiences) ||
			r.Requester.SPIFFEID != webURI || r.NotAfter == nil {
			t.Fatalf("the record is %+v", r)
		}
		if strings.Contains(logs, signed[strings.LastIndex(signed, "."):]) {
			t.Error("a token's signature was logged")
		}
	}
}

func TestAnAudiencesLifetimeIsLimitedByTheKeys(t *testing.T) {
	w := newEndpoint(t, withPods)
	keys := w.serveJWT()
	for audience, want := range map[string]float64{"1m": 60, "1h": 300} {
		resp := must(w.signJWT(bearer(token(claims{uid: "uid-web"})),
			&chanceryv1.SignJWTRequest{Audiences: []string{audience}}))
		c := must(jwtsvid.ParseAndValidate(resp.GetToken(), keys.bundle, []string{audience})).Claims
		if got := c["exp"].(float64) - c["iat"].(float64); got != want {
			t.Errorf("a token for %s lasts %v s, want %v s", audience, got, want)
		}
	}
}

func TestSignJWTRefusals(t *testing.T) {
	var r revoking
	w := newEndpoint(t, withPods, r.in)
	keys := w.serveJWT()
	r.set.Store(revocation.NewSet([]string{dbURI}, nil, true))
	web := bearer(token(claims{uid: "uid-web"}))
	api := []string{"api"}
	type request = chanceryv1.SignJWTRequest
	cases := []struct {
		name    string
		call    call
		request *request
		code    codes.Code
		reason  string
	}{
		{"no credential", call{}, &request{Audiences: api}, codes.Unauthenticated, csr.ReasonNoCredential},
		{"expired credential", bearer(token(claims{uid: "uid-web", expires: -time.Hour})), &request{Audiences: api},
			codes.Unauthenticated, csr.ReasonTokenExpired},
		{"no audience", web, &request{}, codes.InvalidArgument, csr.ReasonAudience},
		{"empty audience", web, &request{Audiences: []string{"a", ""}}, codes.InvalidArgument, csr.ReasonAudience},
		{"17 audiences", web, &request{Audiences: slices.Repeat(api, 17)}, codes.InvalidArgument, csr.ReasonAudience},
		{"long audience", web, &request{Audiences: []string{strings.Repeat("a", 1025)}},
			codes.InvalidArgument, csr.ReasonAudience},
		{"another identity", web, &request{Audiences: api, SpiffeId: "spiffe://cluster.local/ns/foo/sa/far"},
			codes.PermissionDenied, csr.ReasonNotNodeAgent},
		{"another trust domain", web, &request{Audiences: api, SpiffeId: "spiffe://other.example/ns/foo/sa/web"},
			codes.PermissionDenied, csr.ReasonIdentity},
		{"the server's identity", bearer(ztunnel()),
			&request{Audiences: api, SpiffeId: "spiffe://cluster.local/chancery/server"},
			codes.PermissionDenied, csr.ReasonIdentity},
		{"a registration", web, &request{Audiences: api, Registration: "r"},
			codes.PermissionDenied, csr.ReasonIdentity},
		{"revoked", bearer(token(claims{account: "db", uid: "uid-db"})), &request{Audiences: api},
			codes.PermissionDenied, csr.ReasonRevoked},
		{"revoked, through a node agent", bearer(ztunnel()), &request{Audiences: api, SpiffeId: dbURI},
			codes.PermissionDenied, csr.ReasonRevoked},
	}
	for _, c := range cases {
		_, err := w.signJWT(c.call, c.request)
		if st, reason, _ := refusal(err); st.Code() != c.code || reason != c.reason {
			t.Errorf("%s: %v (%s); want %s", c.name, err, reason, c.reason)
		}
	}
	keys.missing.Store(true)
	_, err := w.signJWT(web, &request{Audiences: api})
	wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "")
	keys.disabled.Store(true)
	_, err = w.signJWT(web, &request{Audiences: api})
	wantStatus(t, err, codes.FailedPrecondition, csr.ReasonJWTDisabled, "`jwt: {}`")
	if n := len(w.records(audit.Denied)); n != len(cases)+2 || keys.signed.Load() != 0 {
		t.Errorf("%d refusals were audited, and %d tokens signed", n, keys.signed.Load())
	}
}

func TestInvariant10NoJWTWithoutAnAuditRecord(t *testing.T) {
	w := newEndpoint(t)
	keys := w.serveJWT()
	w.made.Log.Restrict(func(audit.Record) error { return errors.New("the disk is full") })
	_, err := w.signJWT(bearer(token(claims{})), &chanceryv1.SignJWTRequest{Audiences: []string{"api"}})
	wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "")
	_, err = w.service.MintJWT(t.Context(), keys, web, []string{"api"}, time.Minute)
	wantStatus(t, err, codes.Unavailable, "", "the disk is full")
	if keys.signed.Load() != 0 {
		t.Error("a token was signed")
	}
}

func TestJWTSubjectFollowsTheMigration(t *testing.T) {
	m := newMoving(t)
	m.serveJWT()
	subject := func() string {
		return must(m.signJWT(bearer(token(claims{uid: "uid-web"})),
			&chanceryv1.SignJWTRequest{SpiffeId: webURI, Audiences: []string{"api"}})).GetSpiffeId()
	}
	m.phase(document.PhaseIssue)
	before := subject()
	m.phase(document.PhaseIssue, "foo")
	if after := subject(); before != webURI || after != in(newDomain, webURI) {
		t.Errorf("the subject is %s before the namespace moves, and %s after", before, after)
	}
}

func TestD19JWTSVIDsCountAgainstTheRateLimit(t *testing.T) {
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) { c.Admission.PerIdentity = admission.Rate{PerSecond: 1e-4} })
	w.serveJWT()
	for _, want := range []string{"", csr.ReasonBusy} {
		_, err := w.signJWT(bearer(token(claims{})), &chanceryv1.SignJWTRequest{Audiences: []string{"api"}})
		wantReason(t, err, want)
	}
}

func TestNoJWTWithoutAnIssuer(t *testing.T) {
	var lacksIssuer atomic.Bool
	w := newEndpoint(t, func(_ *endpoint, c *csr.Config) {
		working := standIn(c).Issuer
		standIn(c).Issuer = func() (*ca.Issuer, error) {
			if lacksIssuer.Load() {
				return nil, ca.ErrNotReady
			}
			return working()
		}
	})
	keys := w.serveJWT()
	lacksIssuer.Store(true)
	_, err := w.signJWT(bearer(token(claims{})), &chanceryv1.SignJWTRequest{Audiences: []string{"api"}})
	wantStatus(t, err, codes.Unavailable, csr.ReasonNotReady, "")
	if keys.signed.Load() != 0 {
		t.Error("a token was signed")
	}
}
