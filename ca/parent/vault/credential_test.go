package vault

import (
	"crypto"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/parent/https"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const day = 24 * time.Hour

func TestTokenIsRenewedUntilItsLimit(t *testing.T) {
	for name, c := range map[string]struct {
		renewable  bool
		limit      time.Duration // of the token's age
		warnedFrom time.Duration // 0: never
	}{
		"periodic":      {true, 1000 * day, 0},
		"limited":       {true, 60 * day, 57 * day},
		"not renewable": {false, 30 * day, 27 * day},
	} {
		t.Run(name, func(t *testing.T) {
			start := time.Now()
			now := start
			expiry := start.Add(30 * day)
			down := false
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch call := r.Method + " " + r.URL.Path; {
				case down:
					w.WriteHeader(http.StatusServiceUnavailable)
				case r.Header.Get("X-Vault-Token") != token || !now.Before(expiry):
					w.WriteHeader(http.StatusForbidden)
				case call == "GET /v1/auth/token/lookup-self":
					fmt.Fprintf(w, `{"auth": null, "data": {"ttl": %d, "creation_ttl": %d, "renewable": %t}}`,
						expiry.Sub(now)/time.Second, 30*day/time.Second, c.renewable)
				case call == "POST /v1/auth/token/renew-self" && c.renewable:
					expiry = start.Add(min(now.Sub(start)+30*day, c.limit))
					fmt.Fprintf(w, `{"data": null, "auth": {"lease_duration": %d}}`, expiry.Sub(now)/time.Second)
				default:
					t.Error("unexpected", call)
				}
			}))
			defer s.Close()
			file := filepath.Join(t.TempDir(), "token")
			write(t, file, "\xef\xbb\xbf"+token+" \r\n", 0o600)
			p := newParent(t, Config{Address: s.URL, Mount: "pki", TokenFile: file})
			var l lease
			for age := time.Duration(0); age < 90*day; age += day {
				now = start.Add(age)
				down = age > 10*day && age < 15*day
				want := "<nil>"
				if age >= c.limit {
					want = "it has expired, was revoked"
				} else if c.warnedFrom > 0 && age >= c.warnedFrom {
					want = "expires at"
				}
				if got := fmt.Sprint(p.maintain(t.Context(), &l, now)); !strings.Contains(got, want) {
					t.Fatalf("after %d days: got %s; want %s", age/day, got, want)
				}
			}
		})
	}
}

func TestLimitedTokenIsNotUsedUp(t *testing.T) {
	var calls atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		fmt.Fprint(w, `{"data": {"ttl": 60, "creation_ttl": 60, "renewable": true, "num_uses": 9}}`)
	}))
	defer s.Close()
	file := filepath.Join(t.TempDir(), "token")
	write(t, file, token, 0o600)
	p := newParent(t, Config{Address: s.URL, Mount: "pki", TokenFile: file})
	l := new(lease)
	for i := range 3 {
		err := p.maintain(t.Context(), l, time.Now().Add(time.Duration(i)*day))
		if !strings.Contains(fmt.Sprint(err), "limit on its uses") || calls.Load() != 1 {
			t.Errorf("%d calls: %v", calls.Load(), err)
		}
	}
}

func TestLoginWithAppRoleOrCertificate(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in map[string]string
		json.NewDecoder(r.Body).Decode(&in)
		byRole := r.URL.Path == "/v1/auth/approle/login" && in["role_id"] == "r" && in["secret_id"] == "s3cret"
		byCertificate := r.URL.Path == "/v1/auth/cert/login" && in["name"] == "mesh" && len(r.TLS.PeerCertificates) > 0
		if !byRole && !byCertificate {
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"errors": ["invalid %s"]}`, in["secret_id"])
			return
		}
		fmt.Fprintf(w, `{"auth": {"client_token": %q}}`, loginToken)
	}))
	s.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	s.StartTLS()
	defer s.Close()
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		write(t, path, text, 0o600)
		return path
	}
	certificate := file(string(trust.EncodeCertificates(s.Certificate())))
	key := file(string(pkitest.Must(trust.EncodeKey(s.TLS.Certificates[0].PrivateKey.(crypto.Signer)))))
	for _, c := range []struct {
		config Config
		want   string
	}{
		{Config{AppRole: &AppRole{"r", file("s3cret\n"), "approle"}}, loginToken},
		{Config{AppRole: &AppRole{"r", file("stale\n"), "approle"}}, "invalid [secret]"},
		{Config{Cert: &Cert{"mesh", "cert"}, Options: &https.Options{Certificate: certificate, Key: key}}, loginToken},
		{Config{Cert: &Cert{"mesh", "cert"}, Options: &https.Options{Certificate: certificate, Key: certificate}}, "clientKey: "},
	} {
		c.config.Address = s.URL
		c.config.Roots = certificate
		c.config.Mount = "pki"
		got, _, err := newParent(t, c.config).token(t.Context())
		if !strings.Contains(fmt.Sprint(got, err), c.want) {
			t.Errorf("got %q, %v; want %s", got, err, c.want)
		}
	}
}

func TestRefusedSecretIDIsNotSentAgain(t *testing.T) {
	for status, want := range map[int]int32{http.StatusBadRequest: 1, http.StatusForbidden: 1, http.StatusServiceUnavailable: 6} {
		var logins atomic.Int32
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			logins.Add(1)
			w.WriteHeader(status)
		}))
		defer s.Close()
		file := filepath.Join(t.TempDir(), "secret")
		p := newParent(t, Config{Address: s.URL, Mount: "pki", AppRole: &AppRole{"r", file, "approle"}})
		try := func(secret string) {
			t.Helper()
			write(t, file, secret, 0o600)
			for range 6 {
				p.token(t.Context())
			}
			if got := logins.Swap(0); got != want {
				t.Fatalf("status %d: %d logins, want %d", status, got, want)
			}
		}
		try("first")
		try("second")
		if want == 1 {
			if err := p.maintain(t.Context(), new(lease), time.Now()); !strings.Contains(fmt.Sprint(err), "lockout") {
				t.Errorf("status %d is reported as %v", status, err)
			}
			p.refused.Load().until = time.Now()
			try("second")
		}
	}
}

func TestStandbyIsAskedAgainWithTheSameToken(t *testing.T) {
	var calls atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if calls.Add(1) == 1 || r.Header.Get("X-Vault-Token") != loginToken {
			w.WriteHeader(http.StatusPreconditionFailed)
		}
	}))
	defer s.Close()
	p := newParent(t, Config{Address: s.URL, Mount: "pki", TokenFile: "unused"})
	if err := p.call(t.Context(), "v1/pki/root/sign-intermediate", loginToken, request{}, nil); err != nil {
		t.Error(err)
	}
}
