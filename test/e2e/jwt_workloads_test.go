package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	jose "github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const jwtAudience = "api"

// jwtWorkload is go-spiffe's client of one agent, with a watch on its JWT bundles.
type jwtWorkload struct {
	*Agent
	id     string
	client *workloadapi.Client
	source *workloadapi.JWTSource
}

// startJWTSite starts a server and two sidecar agents. A nil config leaves JWT-SVIDs disabled.
func startJWTSite(t *testing.T, config any, svidTTL time.Duration) (s *Server, web, db *jwtWorkload) {
	t.Helper()
	const issuer = "https://cluster.test"
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	jwks, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Use: "sig"}}})
	cluster := clusterYAML{Name: "k", Issuer: issuer, Audiences: []string{audience}, JWKSFile: t.TempDir() + "/jwks.json"}
	writeFile(t, cluster.JWKSFile, string(jwks), 0o600)
	s = NewServer(t, serverYAML{Clusters: []clusterYAML{cluster}, JWT: config, IssuanceLog: "log"})
	s.Start(t)
	s.WaitReady(t)
	start := func(name string) *jwtWorkload {
		pod := Pod{Namespace: "shop", Name: name, UID: name, ServiceAccount: name, ServiceAccountUID: name, Node: "n"}
		token := signRS256(t, key, "k", (&Kube{&apiserver.Server{Issuer: issuer}}).Claims(pod, audience))
		w := &jwtWorkload{Agent: StartAgent(t, s, AgentConfig{Pod: pod, Token: token, TTL: svidTTL})}
		w.id = pod.SPIFFEID(trustDomain)
		w.connect(t)
		return w
	}
	return s, start("web"), start("db")
}

func (w *jwtWorkload) connect(t *testing.T) {
	t.Helper()
	w.WaitLog(t, waitTimeout, "identity renewed") // an SDS fetch would count as a consumer, which migrations wait for
	client, err := workloadapi.New(t.Context(), workloadapi.WithAddr("unix://"+w.Socket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	source, err := workloadapi.NewJWTSource(ctx, workloadapi.WithClient(client))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { source.Close() })
	w.client = client
	w.source = source
}

func (w *jwtWorkload) fetch(ctx context.Context, more ...string) (*jwtsvid.SVID, error) {
	return w.source.FetchJWTSVID(ctx, jwtsvid.Params{Audience: jwtAudience, ExtraAudiences: more})
}

func (w *jwtWorkload) mustFetch(t *testing.T, more ...string) *jwtsvid.SVID {
	t.Helper()
	svid, err := w.fetch(t.Context(), more...)
	if err != nil || svid.ID.String() != w.id {
		t.Fatalf("fetching a JWT-SVID of %s: %v", w.id, err)
	}
	return svid
}

// validate has both the agent and go-spiffe validate a token.
func (w *jwtWorkload) validate(ctx context.Context, svid *jwtsvid.SVID) (byAgent, byBundle error) {
	_, byAgent = w.client.ValidateJWTSVID(ctx, svid.Marshal(), jwtAudience)
	_, byBundle = jwtsvid.ParseAndValidate(svid.Marshal(), w.source, []string{jwtAudience})
	return byAgent, byBundle
}

// jwtKeyID also checks the header against the JWT-SVID standard.
func jwtKeyID(t *testing.T, svid *jwtsvid.SVID) string {
	signed, err := jose.ParseSignedCompact(svid.Marshal(), []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		t.Error(err)
		return ""
	}
	header := signed.Signatures[0].Protected
	if !maps.Equal(header.ExtraHeaders, map[jose.HeaderKey]any{"typ": "JWT"}) || header.JSONWebKey != nil {
		t.Errorf("unexpected header: %+v", header)
	}
	return header.KeyID
}

// exchangeJWTs does with go-spiffe what testdata/jwt_workload.py does, and sends the same lines.
func exchangeJWTs(t *testing.T, a, b *jwtWorkload, stop <-chan struct{}, lines chan<- string) {
	keys := map[string]bool{}
	validated := 0
	for n, tick := 0, time.Tick(10*time.Millisecond); ; n++ {
		select {
		case <-stop:
			lines <- fmt.Sprint("validated ", validated)
			return
		case <-tick:
		}
		a, b = b, a
		for _, more := range [][]string{nil, {fmt.Sprint("go-", n)}} {
			svid, err := a.fetch(context.Background(), more...)
			if err == nil {
				err = errors.Join(b.validate(context.Background(), svid))
			}
			if err != nil || svid.ID.String() != a.id {
				t.Errorf("go-spiffe, with a token of %s: %v", a.id, err)
				continue
			}
			validated += 2
			if key := jwtKeyID(t, svid); !keys[key] {
				keys[key] = true
				lines <- "key " + key
			}
		}
	}
}

func startPySpiffe(t *testing.T, python string, sockets ...string) (stdin io.Writer, _ <-chan string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), python, append([]string{"testdata/jwt_workload.py"}, sockets...)...)
	cmd.Stderr = t.Output()
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	lines := make(chan string, 1000)
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(lines)
		for scanner := bufio.NewScanner(stdout); scanner.Scan(); {
			if strings.HasPrefix(scanner.Text(), "failure") {
				t.Errorf("py-spiffe: %s", scanner.Text())
			} else {
				lines <- scanner.Text()
			}
		}
	})
	t.Cleanup(func() { reader.Wait(); cmd.Wait() })
	return stdin, lines
}

// TestJWTWorkloadsAcrossKeyRotation checks that go-spiffe and py-spiffe exchange tokens through two agents without a
// failure during a key rotation, and that tokens are rejected once their key is tainted.
func TestJWTWorkloadsAcrossKeyRotation(t *testing.T) {
	t.Parallel()
	python := Tool(t, "py-spiffe")
	s, web, db := startJWTSite(t, map[string]any{"ttl": "20s"}, time.Hour)
	oldKey := jwtKeyID(t, web.mustFetch(t))
	stdin, fromPython := startPySpiffe(t, python, web.Socket, db.Socket)
	stopped := make(chan struct{})
	fromGo := make(chan string, 1000)
	var loop sync.WaitGroup
	loop.Go(func() { exchangeJWTs(t, web, db, stopped, fromGo) })
	stop := sync.OnceFunc(func() { close(stopped); loop.Wait() })
	defer stop()
	expect := func(prefix string, clients ...<-chan string) {
		t.Helper()
		for _, lines := range clients {
			select {
			case line := <-lines:
				if t.Log(line); !strings.HasPrefix(line, prefix) {
					t.Fatalf("got %q; want %q", line, prefix)
				}
			case <-time.After(time.Minute):
				t.Fatalf("a client did not report %q", prefix)
			}
		}
	}
	expect("key "+oldKey, fromGo, fromPython)

	var rotated struct{ Next string }
	if err := json.Unmarshal([]byte(MustRun(t, "jwt", "rotate", "--wait", "-o", "json", "-c", s.Config)), &rotated); err != nil {
		t.Fatal(err)
	}
	if rotated.Next == "" || rotated.Next == oldKey {
		t.Fatalf("the new key is %q", rotated.Next)
	}
	expect("key "+rotated.Next, fromGo, fromPython)
	for _, w := range []*jwtWorkload{web, db} {
		process.Within(t, time.Minute, "the cached token is renewed", func() error {
			if key := jwtKeyID(t, w.mustFetch(t)); key != rotated.Next {
				return fmt.Errorf("it has key %s", key)
			}
			return nil
		})
	}
	stop()
	fmt.Fprintln(stdin, "stop")
	expect("validated ", fromGo, fromPython)

	tainted := web.mustFetch(t, "fresh")
	MustRun(t, "jwt", "taint", rotated.Next, "-c", s.Config)
	fmt.Fprintln(stdin, tainted.Marshal())
	for _, w := range []*jwtWorkload{web, db} {
		if err, _ := w.validate(t.Context(), tainted); err == nil || !strings.Contains(err.Error(), "(key)") {
			t.Errorf("the agent's verdict on a tainted key's token: %v", err)
		}
		process.Within(t, time.Minute, "go-spiffe loses the key", func() error {
			if _, err := w.validate(t.Context(), tainted); err == nil || !strings.Contains(err.Error(), "no JWT authority") {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}
	expect("rejected", fromPython)
	replacement := web.mustFetch(t, "fresh")
	if err, _ := web.validate(t.Context(), replacement); err != nil || jwtKeyID(t, replacement) == rotated.Next {
		t.Errorf("the token after the taint: %v", err)
	}
}

// TestJWTWorkloadsWithoutAServer checks, with default settings, that agents serve cached tokens and validate tokens
// while the server is down.
func TestJWTWorkloadsWithoutAServer(t *testing.T) {
	t.Parallel()
	s, web, db := startJWTSite(t, struct{}{}, time.Hour)
	token := web.mustFetch(t)
	db.mustFetch(t)
	MustRun(t, "revoke", db.id, "-c", s.Config)
	if _, err := db.fetch(t.Context()); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a revoked identity: %v", err)
	}

	s.Kill()
	if web.mustFetch(t).Marshal() != token.Marshal() {
		t.Error("the cached token was replaced")
	}
	if _, err := web.fetch(t.Context(), "uncached"); status.Code(err) != codes.Unavailable {
		t.Errorf("a new audience without a server: %v", err)
	}

	db.Kill()
	db.Start(t) // without an SVID cache, so it has no identity
	Eventually(t, waitTimeout, "the restarted agent validates", func() error {
		_, err := workloadapi.ValidateJWTSVID(t.Context(), token.Marshal(), jwtAudience, workloadapi.WithAddr("unix://"+db.Socket))
		return err
	})
	s.Start(t)
	Eventually(t, waitTimeout, "tokens are signed again", func() error {
		_, err := web.fetch(t.Context(), "uncached")
		return err
	})
}

// TestJWTWorkloadsAcrossAMigration checks that a workload that requests its old ID during a trust domain migration
// keeps getting tokens that its peers accept.
func TestJWTWorkloadsAcrossAMigration(t *testing.T) {
	t.Parallel()
	s, web, db := startJWTSite(t, struct{}{}, 10*time.Second)
	old := web.mustFetch(t)
	exchange := func() error {
		svid, err := web.client.FetchJWTSVID(t.Context(), jwtsvid.Params{Audience: jwtAudience, Subject: old.ID})
		if err == nil {
			err = errors.Join(db.validate(t.Context(), svid))
		}
		if err != nil {
			t.Fatal(err)
		}
		if svid.ID.String() != "spiffe://mesh.example"+old.ID.Path() {
			return fmt.Errorf("the subject is %s", svid.ID)
		}
		return nil
	}
	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "-c", s.Config)
	Eventually(t, waitTimeout, "tokens are in the new trust domain", exchange)
	skipTokens(t, s.Config, func() {
		if err := errors.Join(db.validate(t.Context(), old)); err != nil {
			t.Fatalf("the old token is rejected before it has expired: %v", err)
		}
	})
	process.Within(t, time.Minute, "the old trust domain is no longer trusted", func() error {
		if err, _ := db.validate(t.Context(), old); err == nil || !strings.Contains(err.Error(), "(trust_domain)") {
			return errors.Join(exchange(), fmt.Errorf("its token: %v", err))
		}
		return exchange()
	})
}

// skipTokens waits until a migration is blocked on old JWT-SVIDs, calls meanwhile, and overrides that gate.
func skipTokens(t *testing.T, config string, meanwhile func()) {
	t.Helper()
	Eventually(t, waitTimeout, "the migration waits for tokens", func() error {
		return contains(MustRun(t, "trust", "migrate", "status", "-c", config, "-o", "json"), `"name": "tokens"`)
	})
	meanwhile()
	MustRun(t, "trust", "migrate", "override", "tokens", "--because", "no old token is in use", "-c", config)
}

func TestJWTWorkloadsWhileDisabled(t *testing.T) {
	t.Parallel()
	_, web, _ := startJWTSite(t, nil, time.Hour) // its JWTSource has started
	_, err := web.fetch(t.Context())
	if status.Code(err) != codes.Unimplemented || !strings.Contains(err.Error(), "not enabled") {
		t.Errorf("got %v", err)
	}
	badInput(t, "jwt: {}", "svid", "fetch", "--jwt", "--audience", "a", "--socket", web.Socket)
}

func TestJWTCommandsWithDev(t *testing.T) {
	t.Parallel()
	dir := SocketDir(t)
	startDev(t, dir)
	socket := "--socket=" + filepath.Join(dir, "agent.sock")
	fetch := []string{"svid", "fetch", socket, "--jwt", "--audience", "a,b", "--audience", "c"}
	token := MustRun(t, fetch...)
	var listed struct {
		SVIDs []struct {
			SPIFFEID, Token string
			Claims          struct{ Aud []string }
		}
	}
	if err := json.Unmarshal([]byte(MustRun(t, append(fetch, "-o", "json")...)), &listed); err != nil {
		t.Fatal(err)
	}
	if len(listed.SVIDs) != 1 || listed.SVIDs[0].Token+"\n" != token || fmt.Sprint(listed.SVIDs[0].Claims.Aud) != "[a,b c]" {
		t.Fatalf("-o json: %+v", listed)
	}
	id := listed.SVIDs[0].SPIFFEID
	for _, selector := range []string{id, "/" + strings.SplitN(id, "/", 4)[3]} {
		if MustRun(t, append(fetch, "--id", selector)...) != token {
			t.Errorf("--id %s gives another token", selector)
		}
	}
	for _, input := range []string{token, "\ufeffBearer " + strings.TrimSpace(token) + " \r\n"} {
		if out, stderr, err := Run(t, input, "svid", "validate", socket, "--audience", "c"); err != nil || out != id+"\n" {
			t.Errorf("validate printed %q, %q: %v", out, stderr, err)
		}
	}
	for want, c := range map[string]struct{ stdin, argument string }{
		"(audience)":         {token, "--audience=a"},
		"(malformed)":        {token[:60], "--audience=c"},
		"one JWT-SVID":       {token + token, "--audience=c"},
		"more than":          {strings.Repeat(token, 5000), "--audience=c"},
		"one --audience":     {token, "-o=json"},
		"takes no arguments": {"", strings.TrimSpace(token)},
	} {
		out, stderr, err := Run(t, c.stdin, "svid", "validate", socket, c.argument)
		if err == nil || out != "" || !strings.Contains(stderr, want) || strings.Contains(stderr, token[:20]) {
			t.Errorf("want %q; got %q, %q: %v", want, out, stderr, err)
		}
	}
	badInput(t, "--audience", "svid", "fetch", socket, "--jwt")
	badInput(t, "requires --jwt", "svid", "fetch", socket, "--audience", "a")
	badInput(t, "--format", append(fetch, "--write", dir, "--format", "pem")...)
	badInput(t, "matches --id", append(fetch, "--id", "/other")...)
	badInput(t, "is not spiffe://other.test/a", append(fetch, "--id", "spiffe://other.test/a")...)
	badInput(t, "no agent is listening", "svid", "fetch", "--jwt", "--audience", "a", "--socket", dir+"/none.sock")
}
