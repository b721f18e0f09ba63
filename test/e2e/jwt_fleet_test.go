package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
)

// tokenCluster is a cluster of a fleet, with one machine.
type tokenCluster struct {
	*machineAgent
	keys map[string]bool // IDs of the keys whose tokens have logged in
}

// joinTokenCluster adds a cluster whose config names no issuer. Its tokens are short-lived, so agents soon use a new
// key.
func joinTokenCluster(t *testing.T, parent *Server, name string) *tokenCluster {
	var added struct{ BundleKey, Root, JoinToken string }
	out := MustRun(t, "downstream", "add", name, "--server", parent.Listen, "-o", "json", "-c", parent.Config)
	if err := json.Unmarshal([]byte(out), &added); err != nil {
		t.Fatal(err)
	}
	root := filepath.Join(t.TempDir(), "root.pem")
	token := filepath.Join(t.TempDir(), "token")
	writeFile(t, root, added.Root, 0o600)
	writeFile(t, token, added.JoinToken, 0o600)
	s := NewServer(t, serverYAML{JWT: map[string]any{"ttl": "20s"}, Parent: map[string]any{"chancery": map[string]any{
		"server": parent.Listen, "cluster": name, "bundleKey": added.BundleKey, "joinTokenFile": token,
	}}}, "--root", root)
	s.Start(t)
	s.WaitReady(t)
	Eventually(t, waitTimeout, "the first key signs, so that `jwt rotate` adds another", func() error {
		return contains(MustRun(t, "jwt", "keys", "-c", s.Config), "ES256  active")
	})
	return &tokenCluster{joinMachineAgent(t, s, name), map[string]bool{}}
}

// login presents a token from the cluster's agent to OpenBao.
func (c *tokenCluster) login(t *testing.T, bao *openbao) error {
	t.Helper()
	svid, err := workloadapi.FetchJWTSVID(t.Context(), jwtsvid.Params{Audience: "bao"},
		workloadapi.WithAddr("unix://"+c.socket))
	if err != nil {
		t.Fatalf("%s has no token: %v", c.name, err)
	}
	signed, err := jose.ParseSignedCompact(svid.Marshal(), []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		t.Fatal(err)
	}
	user := &openbao{address: bao.address, client: bao.client}
	err = user.call("POST", "auth/jwt/login", map[string]any{"role": c.name, "jwt": svid.Marshal()}, nil)
	if err == nil {
		c.keys[signed.Signatures[0].Protected.KeyID] = true
	}
	return err
}

// TestOpenBaoAcceptsAFleetsTokens checks that OpenBao, trusting only the parent's OIDC issuer, accepts tokens from
// downstream clusters across key rotations, and rejects those of a forgotten cluster.
func TestOpenBaoAcceptsAFleetsTokens(t *testing.T) {
	t.Parallel()
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	bao := startEmptyOpenBao(t)
	listen := process.FreeAddr(t)
	issuer := "http://" + listen
	parent := startMachineServer(t, serverYAML{JWT: map[string]any{
		"issuer": issuer, "discovery": map[string]string{"listen": listen, "maxAge": "1s"},
	}})
	east := joinTokenCluster(t, parent, "east")
	west := joinTokenCluster(t, parent, "west")
	both := []*tokenCluster{east, west}
	Eventually(t, waitTimeout, "the parent serves a key of each CA", func() error {
		if ids := discoveredKeys(t, issuer); len(ids) != 3 {
			return fmt.Errorf("it serves %q", ids)
		}
		return nil
	})
	bao.must(t, "sys/auth/jwt", map[string]any{"type": "jwt"}, nil)
	config := map[string]any{"oidc_discovery_url": issuer, "bound_issuer": issuer, "jwt_supported_algs": "ES256"}
	bao.must(t, "auth/jwt/config", config, nil)
	for _, c := range both {
		bao.must(t, "auth/jwt/role/"+c.name, map[string]any{
			"role_type": "jwt", "user_claim": "sub", "bound_audiences": "bao", "token_type": "batch",
			"bound_subject": "spiffe://" + trustDomain + "/machine/" + c.name,
		}, nil)
	}

	logins := 0
	loginUntil := func(what string, done func() bool, clusters ...*tokenCluster) {
		t.Helper()
		Eventually(t, waitTimeout, what, func() error {
			for _, c := range clusters {
				logins++
				if err := c.login(t, bao); err != nil {
					t.Fatalf("login %d, of %s: %v", logins, c.name, err)
				}
			}
			if !done() {
				return errors.New(clusters[0].admin(t, "jwt", "keys"))
			}
			return nil
		})
	}
	for keys := 2; keys <= 3; keys++ {
		for _, s := range []*Server{parent, east.server, west.server} {
			MustRun(t, "jwt", "rotate", "-c", s.Config)
		}
		rotated := func() bool { return len(east.keys) == keys && len(west.keys) == keys }
		loginUntil("both clusters log in with their next keys", rotated, both...)
	}
	t.Logf("0 of %d logins failed through two rotations of each CA's key", logins)

	MustRun(t, "downstream", "forget", "east", "-c", parent.Config)
	if ids := discoveredKeys(t, issuer); slices.ContainsFunc(ids, func(id string) bool { return east.keys[id] }) {
		t.Errorf("the parent still serves a key of the forgotten cluster: %q", ids)
	}
	// OpenBao fetches the keys again only for a token of an unknown key, such as west's next one.
	west.admin(t, "jwt", "rotate")
	loginUntil("west logs in with its next key", func() bool { return len(west.keys) == 4 }, west)
	refused := func(c *tokenCluster) {
		t.Helper()
		if err := c.login(t, bao); err == nil || !strings.Contains(err.Error(), "signature") {
			t.Errorf("the login of the forgotten cluster %s: %v", c.name, err)
		}
	}
	refused(east)
	// Rewriting the config is the documented way to make OpenBao fetch the keys immediately.
	MustRun(t, "downstream", "forget", "west", "-c", parent.Config)
	bao.must(t, "auth/jwt/config", config, nil)
	refused(west)
}

// TestDiscoveryAsStaticFiles checks that `jwt discovery` writes the same documents that the server serves, so that a
// static web server can host them.
func TestDiscoveryAsStaticFiles(t *testing.T) {
	t.Parallel()
	listen := process.FreeAddr(t)
	dir := filepath.Join(t.TempDir(), "site")
	issuer := "http://" + listen + "/mesh"
	s := startJWTServer(t, map[string]any{"issuer": issuer, "discovery": map[string]string{"listen": listen}})
	s.sign()
	if out := s.run("jwt", "discovery", dir); !strings.Contains(out, "Wrote 1 key") || !strings.Contains(out, issuer) {
		t.Errorf("the command printed %q", out)
	}
	for _, name := range []string{"/.well-known/openid-configuration", "/.well-known/jwks.json"} {
		served, errServed := httpGet(http.DefaultClient, issuer+name)
		written, errWritten := os.ReadFile(dir + name)
		if err := errors.Join(errServed, errWritten); err != nil || !bytes.Equal(served, written) {
			t.Errorf("%s: the server has %s, and the file %s: %v", name, served, written, err)
		}
	}
}
