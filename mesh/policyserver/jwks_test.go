package policyserver

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/policy"
)

const jwks = `{"keys":[{"kty":"EC","crv":"P-256","use":"sig","kid":"a","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}`

func tokens(uri string) string {
	return "apiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {namespace: shop, name: tokens}\nspec: {jwtRules: [{issuer: 'https://issuer.example', jwksUri: '" + uri + "'}]}\n---\n"
}

func keyed(s *policy.Set) bool {
	return s != nil && len(s.Requests) == 1 && strings.Contains(s.Requests[0].Rules[0].JWKS, "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU")
}

// TestKeysOverRestarts checks that fetched JWKS are included in policy sets, and stay there when the object becomes
// invalid and after a restart during which the JWKS endpoint is down.
func TestKeysOverRestarts(t *testing.T) {
	var asked atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.Write([]byte(jwks))
	}))
	defer server.Close()
	config := func() *Config {
		return &Config{JWKS: JWKSConfig{AllowHTTP: true, AllowNetworks: []string{"127.0.0.0/8"}}}
	}
	files := map[string]string{"a.yaml": tokens(server.URL)}
	first := newFixture(t, config(), files)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- first.Run(ctx) }()
	first.until("keys", keyed)
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		if data, _ := os.ReadFile(first.env.KeysFile); strings.Contains(string(data), "f83OJ3D2") {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("the keys are not stored: %s", data)
		}
	}
	if info, err := os.Stat(first.env.KeysFile); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	first.write("a.yaml", strings.Replace(tokens(server.URL), "issuer:", "issuers:", 1))
	for deadline := time.Now().Add(30 * time.Second); first.Health.Status().Invalid != 1; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(first.Health.Status())
		}
	}
	if set, _, _ := first.sub.Set(); !keyed(set) {
		t.Errorf("%+v", set)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	server.Close()

	second := newFixture(t, config(), files, first.env.KeysFile)
	second.run()
	if set := second.until("the set", func(s *policy.Set) bool { return s != nil }); !keyed(set) {
		t.Errorf("the first set that is told after a restart has no keys: %+v", set.Requests[0])
	}
	for _, s := range second.attachers.All().Statuses(nil) {
		if !s.Accepted {
			t.Errorf("%+v", s)
		}
	}
}

// TestKeysThatFailAreTold checks that an object's status has a warning with the reason why its JWKS cannot be fetched.
func TestKeysThatFailAreTold(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer server.Close()
	w := newFixture(t, &Config{JWKS: JWKSConfig{AllowHTTP: true, AllowNetworks: []string{"127.0.0.0/8"}}}, map[string]string{"a.yaml": tokens(server.URL)})
	w.run()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		all := w.attachers.All().Statuses(nil)
		if len(all) == 1 && slices.ContainsFunc(all[0].Warnings, func(p policy.Problem) bool {
			return p.Field == "spec.jwtRules[0].jwksUri" && strings.Contains(p.Message, "HTTP status 502")
		}) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%+v", all)
		}
	}
}

// TestKeysOnABadDisk fails each step of writing the JWKS cache file. The file must hold the old or the new keys, and a
// retry must succeed.
func TestKeysOnABadDisk(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "keys.json")
	w := newFixture(t, &Config{}, nil, file)
	const former = `{"former": true}`
	failures := 0
	for n := 0; ; n++ {
		if err := os.WriteFile(file, []byte(former), 0o600); err != nil {
			t.Fatal(err)
		}
		w.sources.keys.stored = ""
		steps := 0
		remove := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
			if steps++; steps == n+1 {
				return errors.New("the disk is full")
			}
			return do(-1)
		})
		err := w.sources.keys.store()
		remove()
		data, readErr := os.ReadFile(file)
		if readErr != nil {
			t.Fatal(readErr)
		}
		if is := string(data); is != former && !strings.Contains(is, `"sources"`) {
			t.Errorf("step %d: the file has %q", n, is)
		}
		if steps <= n {
			if err != nil {
				t.Error(err)
			}
			break
		}
		if err != nil {
			failures++
			if w.sources.keys.stored != "" {
				t.Errorf("step %d: it counts as stored", n)
			}
			if err := w.sources.keys.store(); err != nil {
				t.Errorf("step %d: %v, with the disk well again", n, err)
			}
		}
	}
	if failures < 3 {
		t.Errorf("only %d steps failed", failures)
	}
}

// TestNewKeysOfAnInvalidObject checks that newly fetched keys reach the workloads selected by an object's last good
// version, even though its current, invalid version has a different selector.
func TestNewKeysOfAnInvalidObject(t *testing.T) {
	var next atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !next.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		w.Write([]byte(jwks))
	}))
	defer server.Close()
	good := strings.Replace(tokens(server.URL), "spec: {", "spec: {selector: {matchLabels: {app: web}}, ", 1)
	w := newFixture(t, &Config{JWKS: JWKSConfig{AllowHTTP: true, AllowNetworks: []string{"127.0.0.0/8"}}}, map[string]string{"a.yaml": good})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- w.sources.files.run(ctx) }()
	w.until("the object without keys", func(s *policy.Set) bool { return s != nil && len(s.Requests) == 1 && !keyed(s) })
	w.write("a.yaml", strings.NewReplacer("issuer:", "issuers:", "app: web", "app: other").Replace(good))
	for deadline := time.Now().Add(30 * time.Second); w.Health.Status().Invalid != 1; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(w.Health.Status())
		}
	}
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	next.Store(true)
	w.run()
	w.until("the keys", func(s *policy.Set) bool {
		if len(s.Requests) != 1 {
			t.Fatalf("the workload has %d RequestAuthentications", len(s.Requests))
		}
		return keyed(s)
	})
}
