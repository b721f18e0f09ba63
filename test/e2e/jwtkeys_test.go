package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/spiffebundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/process"
)

// jwtServer is a server with JWT-SVIDs, and a client of it.
type jwtServer struct {
	*Server
	t          *testing.T
	client     chanceryv1.JWTIssuanceClient
	credential string
}

func startJWTServer(t *testing.T, config map[string]any) *jwtServer {
	return runJWTServer(t, NewServer(t, withStaticCluster(t, serverYAML{JWT: config, IssuanceLog: "log"})))
}

// withStaticCluster makes a server accept the tokens of package tokentest.
func withStaticCluster(t *testing.T, config serverYAML) serverYAML {
	config.Clusters = []clusterYAML{{
		Name: "static", Issuer: tokentest.Issuer, Audiences: []string{tokentest.Audience},
		JWKSFile: tokentest.File(t, tokentest.KeySet(t, "p256")),
	}}
	return config
}

func runJWTServer(t *testing.T, s *Server) *jwtServer {
	s.Start(t)
	s.WaitReady(t)
	return &jwtServer{
		s, t, chanceryv1.NewJWTIssuanceClient(s.Dial(t)), tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims()),
	}
}

func (s *jwtServer) sign() *chanceryv1.SignJWTResponse {
	s.t.Helper()
	ctx := metadata.AppendToOutgoingContext(s.t.Context(), "authorization", "Bearer "+s.credential)
	resp, err := s.client.SignJWT(ctx, &chanceryv1.SignJWTRequest{Audiences: []string{"api"}}, grpc.WaitForReady(true))
	if err != nil {
		s.t.Fatal(err)
	}
	return resp
}

func (s *jwtServer) run(args ...string) string {
	s.t.Helper()
	return MustRun(s.t, append(args, "-c", s.Config)...)
}

// whileStopped restarts the server around a change.
func (s *jwtServer) whileStopped(change func()) {
	s.t.Helper()
	if err := s.Stop(s.t, time.Minute); err != nil {
		s.t.Fatal(err)
	}
	change()
	s.Start(s.t)
	s.WaitReady(s.t)
}

// bundle returns the exported bundle as go-spiffe reads it, and its sequence.
func (s *jwtServer) bundle() (*spiffebundle.Bundle, uint64) {
	s.t.Helper()
	b, err := spiffebundle.Parse(spiffeid.RequireTrustDomainFromString(trustDomain), []byte(s.run("trust", "export")))
	if err != nil {
		s.t.Fatal(err)
	}
	sequence, _ := b.SequenceNumber()
	return b, sequence
}

func TestOIDCDiscoveryAcrossARotation(t *testing.T) {
	t.Parallel()
	listen := process.FreeAddr(t)
	issuer := "http://" + listen + "/mesh/prod"
	s := startJWTServer(t, map[string]any{
		"issuer": issuer, "discovery": map[string]string{"listen": listen, "maxAge": "1s"},
	})
	first := s.sign()
	provider, err := oidc.NewProvider(t.Context(), issuer)
	if err != nil {
		t.Fatal(err)
	}
	verifier := provider.Verifier(&oidc.Config{ClientID: "api"})
	verify := func(r *chanceryv1.SignJWTResponse) {
		t.Helper()
		if got, err := verifier.Verify(t.Context(), r.GetToken()); err != nil || got.Subject != r.GetSpiffeId() {
			t.Fatalf("a token of key %s: %v", r.GetKeyId(), err)
		}
	}
	verify(first)
	if _, err := provider.Verifier(&oidc.Config{ClientID: "other"}).Verify(t.Context(), first.GetToken()); err == nil {
		t.Error("a token was accepted for another audience")
	}

	// The new type starts a rotation, and the verifier keeps the metadata that it read before.
	s.whileStopped(func() {
		s.yaml.JWT.(map[string]any)["keyType"] = "RS256"
		s.writeConfig(t)
	})
	var published []string
	last := first
	Eventually(t, waitTimeout, "the new key signs", func() error {
		last = s.sign()
		if verify(last); last.GetKeyId() != first.GetKeyId() {
			return nil
		}
		published = discoveredKeys(t, issuer)
		return fmt.Errorf("it publishes %v", published)
	})
	if !slices.Contains(published, last.GetKeyId()) {
		t.Errorf("key %s signs, but only %v were published before", last.GetKeyId(), published)
	}
	verify(first)
	signed, err := jose.ParseSignedCompact(last.GetToken(), []jose.SignatureAlgorithm{jose.RS256})
	if err != nil {
		t.Fatal(err)
	}
	if h := signed.Signatures[0].Protected.ExtraHeaders; !maps.Equal(h, map[jose.HeaderKey]any{"typ": "JWT"}) {
		t.Errorf("besides alg and kid, the header has %v", h)
	}

	s.run("jwt", "taint", last.GetKeyId())
	verify(s.sign())
	if _, err := provider.VerifierContext(t.Context(), &oidc.Config{ClientID: "api"}).Verify(
		t.Context(), last.GetToken()); err == nil {
		t.Error("a token of the tainted key was accepted")
	}
	MustRun(t, "log", "verify", filepath.Join(s.Dir, "log"))
}

func discoveredKeys(t *testing.T, issuer string) (ids []string) {
	resp, err := http.Get(issuer + "/.well-known/jwks.json")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var set jose.JSONWebKeySet
	if err := json.NewDecoder(resp.Body).Decode(&set); err != nil {
		t.Fatal(err)
	}
	for _, k := range set.Keys {
		ids = append(ids, k.KeyID)
	}
	return ids
}

// TestJWTKeysThroughRecovery runs with the default settings.
func TestJWTKeysThroughRecovery(t *testing.T) {
	t.Parallel()
	s := startJWTServer(t, map[string]any{})
	first := s.sign()
	if out := s.run("status", "--verbose"); !strings.Contains(out, first.GetKeyId()) {
		t.Errorf("the status lacks the key:\n%s", out)
	}
	_, sequence := s.bundle()
	withdrawn := func(when string, old *chanceryv1.SignJWTResponse) *chanceryv1.SignJWTResponse {
		t.Helper()
		fresh := s.sign()
		before := sequence
		var b *spiffebundle.Bundle
		if b, sequence = s.bundle(); sequence <= before || b.HasJWTAuthority(old.GetKeyId()) {
			t.Fatalf("%s: the sequence went from %d to %d, or the old key is published", when, before, sequence)
		}
		if _, err := jwtsvid.ParseAndValidate(fresh.GetToken(), b, []string{"api"}); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		return fresh
	}

	file := filepath.Join(s.Dir, "state.key")
	next := keys.NewSealingKey() + "\n"
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s.whileStopped(func() { writeFile(t, file, next+string(old), 0o600) })
	s.run("state", "reseal")
	export := filepath.Join(t.TempDir(), "export.json")
	s.run("state", "export", "-o", export)
	restore := func() { s.run("state", "import", export, "--as", "test", "--confirm", trustDomain) }
	s.whileStopped(func() {
		writeFile(t, file, next, 0o600)
		restore()
	})
	if id := s.sign().GetKeyId(); id != first.GetKeyId() {
		t.Fatalf("after a reseal and a restore, key %s signs", id)
	}

	s.run("jwt", "taint", first.GetKeyId())
	withdrawn("after the taint", first)
	s.whileStopped(restore)
	current := withdrawn("after restoring an export from before the taint", first)
	s.run("rotate", "start", "--issuer", "--reason", "compromised")
	withdrawn("after a compromise of the issuer", current)
}

// exchangeJWTSVIDs checks that each side of a federation validates the other's JWT-SVID with the fetched bundle.
func (f *federated) exchangeJWTSVIDs() {
	t := f.t
	at := workloadapi.WithAddr("unix://" + f.socket)
	id := "spiffe://" + spireDomain + "/web"
	theirs := strings.TrimSpace(f.spire.run("jwt", "mint", "-spiffeID", id, "-audience", "api"))
	if svid, err := workloadapi.ValidateJWTSVID(t.Context(), theirs, "api", at); err != nil || svid.ID.String() != id {
		t.Errorf("our agent does not accept SPIRE's JWT-SVID: %v", err)
	}
	ours, err := workloadapi.FetchJWTSVID(t.Context(), jwtsvid.Params{Audience: "web"}, at)
	if err != nil {
		t.Fatal(err)
	}
	fetched, err := spiffebundle.Parse(ours.ID.TrustDomain(),
		[]byte(f.spire.run("bundle", "list", "-id", "spiffe://"+trustDomain, "-format", "spiffe")))
	if err == nil {
		_, err = jwtsvid.ParseAndValidate(ours.Marshal(), fetched, []string{"web"})
	}
	if err != nil {
		t.Errorf("SPIRE's bundle of our trust domain does not verify our JWT-SVID: %v", err)
	}
}

func TestJWTKeysOnTwoReplicas(t *testing.T) {
	t.Parallel()
	store := postgresStore(t)
	sealingKey := filepath.Join(SocketDir(t), "key")
	config := func(name string) serverYAML {
		state := maps.Clone(store.state)
		state["sealingKey"] = sealingKey
		state["replica"] = name
		return serverYAML{State: state, JWT: map[string]any{"ttl": "2s"}}
	}
	a := runJWTServer(t, NewServer(t, withStaticCluster(t, config("a"))))
	second := writeServer(t, withStaticCluster(t, config("b")))
	second.Roots = a.Roots
	b := runJWTServer(t, second)
	agree := func(when, old string) (id string) {
		t.Helper()
		Eventually(t, waitTimeout, when+", both sign with one new key", func() error {
			if id = a.sign().GetKeyId(); id == old || id != b.sign().GetKeyId() {
				return errors.New(a.run("jwt", "keys"))
			}
			return nil
		})
		return id
	}
	first := agree("at the start", "")
	b.run("jwt", "rotate", "--wait")
	rotated := agree("after a rotation", first)
	b.run("jwt", "taint", rotated)
	current := agree("after a taint", rotated)

	b.Kill()
	a.run("jwt", "rotate")
	Eventually(t, waitTimeout, "the rotation waits for the replica that is down", func() error {
		if out := a.run("jwt", "keys"); !strings.Contains(out, "waits for replica b\n") {
			return errors.New(out)
		}
		return nil
	})
	if id := a.sign().GetKeyId(); id != current {
		t.Fatalf("key %s signs before every replica has it", id)
	}
	a.run("replica", "forget", "b")
	Eventually(t, waitTimeout, "the old keys are removed", func() error {
		if bundle, _ := a.bundle(); len(bundle.JWTAuthorities()) != 1 || bundle.HasJWTAuthority(current) {
			return errors.New(a.run("jwt", "keys"))
		}
		return nil
	})
}
