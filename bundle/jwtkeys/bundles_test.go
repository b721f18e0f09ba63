package jwtkeys

import (
	"crypto/ed25519"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// sentKeys verifies a replica's last update for agents, and returns the key IDs that go-spiffe reads, by trust domain.
func sentKeys(t *testing.T, m *member) map[string][]string {
	t.Helper()
	s := m.sent.Bundles
	all := new(chanceryv1.JWTBundles)
	if !ed25519.Verify(s.GetKey(), append([]byte("chancery jwt bundles v1\n"), s.GetBundles()...), s.GetSignature()) ||
		proto.Unmarshal(s.GetBundles(), all) != nil || all.GetVersion() != m.Document().Version {
		t.Fatalf("invalid update: %v", all)
	}
	ids := map[string][]string{}
	for _, b := range all.GetBundles() {
		name := b.GetTrustDomain()
		parsed := must(jwtbundle.Parse(spiffeid.RequireTrustDomainFromString(name), b.GetJwks()))
		for id := range parsed.JWTAuthorities() {
			ids[name] = append(ids[name], id)
		}
	}
	return ids
}

func TestBundlesFollowMigrationAndFederation(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		ours := []string{a.signsWith()}
		since := a.sent.Since
		expect := func(when string, want map[string][]string) {
			t.Helper()
			f.after(0)
			if got := sentKeys(t, a); !reflect.DeepEqual(got, want) {
				t.Errorf("%s: agents have %v; want %v", when, got, want)
			}
		}
		a.change(t, func(d *document.Document) { d.State(td).CRLNumber++ })
		if expect("at first", map[string][]string{"cluster.local": ours}); a.sent.Since != since {
			t.Error("an unrelated change is sent to agents")
		}

		to := must(trust.ParseDomain("new.example"))
		a.change(t, func(d *document.Document) {
			s := d.State(td)
			root := *must(d.Active(td, document.KindRoot))
			s.Rotation = &document.Rotation{
				Kind: document.KindRoot, FromRoot: root.ID,
				Migration: &document.Migration{From: td.String(), To: to.String()},
			}
			other := newFleet(t).add("a", nil).Document()
			root = *must(other.Active(td, document.KindRoot))
			root.Domain = to.String()
			s.Authorities = append(s.Authorities, root)
		})
		expect("during a migration", map[string][]string{"cluster.local": ours, "new.example": ours})
		a.change(t, func(d *document.Document) {
			s := d.State(td)
			s.Become(td, to)
			s.DropRoot(s.Rotation.FromRoot)
			s.EndRotation("done", time.Now())
		})
		expect("after it", map[string][]string{"new.example": ours})

		jwk := string(must(SPIFFEBundles(a.Document(), td, 0))[0].Keys[0].JWK)
		theirs := must(spiffebundle.Parse(must(trust.ParseDomain("peer.example")), fmt.Appendf(nil,
			`{"keys": [%s, %s, {"kty": "EC", "use": "jwt-svid", "kid": "broken"}]}`,
			strings.Replace(jwk, ours[0], "good", 1),
			strings.NewReplacer(ours[0], "wit", "jwt-svid", "wit-svid").Replace(jwk))))
		a.change(t, func(d *document.Document) {
			d.Federated, _, _ = document.StoreFederated(nil, theirs, "admin", false, time.Now())
		})
		expect("with a federated domain", map[string][]string{"new.example": ours, "peer.example": {"good"}})
	})
}

func TestDiscoveryResponses(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		h := f.add("a", &Config{Issuer: "https://id.example/a/b/"}).c.Discovery.Wrap(http.NotFoundHandler())
		expect := func(method, path string, code int, parts ...string) {
			t.Helper()
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
			for _, part := range parts {
				if !strings.Contains(w.Header().Get("Cache-Control")+w.Body.String(), part) {
					t.Errorf("%s lacks %s: %s", path, part, w.Body)
				}
			}
			if w.Code != code {
				t.Errorf("%s %s: status %d; want %d", method, path, w.Code, code)
			}
		}
		expect("GET", "/a/b"+keysPath, http.StatusServiceUnavailable)
		f.after(0)
		expect("GET", "/a/b"+keysPath, http.StatusOK, `"use":"sig"`, `"alg":"ES256"`, "max-age=300")
		expect("GET", "/a/b"+configurationPath, http.StatusOK,
			`"issuer":"https://id.example/a/b/"`, `"jwks_uri":"https://id.example/a/b/.well-known/jwks.json"`)
		expect("POST", "/a/b"+keysPath, http.StatusMethodNotAllowed)
		expect("GET", configurationPath, http.StatusNotFound)
	})
}
