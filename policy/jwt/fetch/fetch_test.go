package fetch

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// newKeys returns a JWKS with n keys, both as served and in the fetcher's normalized form.
func newKeys(t testing.TB, n int) (came, written string) {
	t.Helper()
	var keys []any
	for i := range n {
		k := pkitest.NewKey()
		point, err := k.PublicKey.Bytes()
		if err != nil {
			t.Fatal(err)
		}
		text := base64.RawURLEncoding.EncodeToString
		keys = append(keys, map[string]any{"kty": "EC", "use": "sig", "crv": "P-256", "kid": fmt.Sprint(i), "x": text(point[1:33]), "y": text(point[33:])})
	}
	data, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		t.Fatal(err)
	}
	set, err := jwt.ParseKeys(string(data))
	if err != nil {
		t.Fatal(err)
	}
	return string(data), set.Public()
}

func objectOf(rules ...policy.JWTRule) *policy.RequestAuthentication {
	for i := range rules {
		if rules[i].Issuer == "" {
			rules[i].Issuer = "issuer"
		}
		rules[i].At = fmt.Sprintf("spec.jwtRules[%d]", i)
	}
	return &policy.RequestAuthentication{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "ns", Name: "a"}, Rules: rules}
}

// site is an HTTPS server on loopback that serves the handlers registered on mux.
type site struct {
	*httptest.Server
	mux *http.ServeMux
}

func newSite(t testing.TB) *site {
	mux := http.NewServeMux()
	s := &site{httptest.NewTLSServer(mux), mux}
	t.Cleanup(s.Close)
	return s
}

func (s *site) gives(path, body string) {
	s.mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { w.Write([]byte(body)) })
}

func (s *site) roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(s.Certificate())
	return pool
}

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}

func run(t testing.TB, f *Fetcher) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// settled waits until every source has been fetched or has failed.
func settled(t testing.TB, f *Fetcher) map[string]Status {
	t.Helper()
	deadline := time.Now().Add(wait.Limit)
	for time.Now().Before(deadline) {
		all := map[string]Status{}
		tried := true
		for _, s := range f.Status() {
			all[s.Issuer+s.URI] = s
			tried = tried && (s.Error != "" || !s.Fetched.IsZero())
		}
		if tried {
			return all
		}
		time.Sleep(5 * time.Millisecond)
	}
	t.Fatalf("not settled: %+v", f.Status())
	return nil
}

// TestFetchesByHTTPS checks fetching from a real HTTPS server by jwksUri and by OIDC discovery, and the error for each
// way that can fail.
func TestFetchesByHTTPS(t *testing.T) {
	s := newSite(t)
	came, written := newKeys(t, 3)
	many, _ := newKeys(t, MaxKeys+1)
	s.gives("/keys", came)
	s.gives("/good/.well-known/openid-configuration", fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q,"scopes_supported":["x"]}`, s.URL+"/good", s.URL+"/keys"))
	s.gives("/slash/.well-known/openid-configuration", fmt.Sprintf(`{"issuer":%q,"jwks_uri":%q}`, s.URL+"/slash/", s.URL+"/keys"))
	s.gives("/liar/.well-known/openid-configuration", fmt.Sprintf(`{"issuer":"https://else","jwks_uri":%q}`, s.URL+"/keys"))
	s.gives("/none/.well-known/openid-configuration", fmt.Sprintf(`{"issuer":%q}`, s.URL+"/none"))
	s.gives("/plain/.well-known/openid-configuration", fmt.Sprintf(`{"issuer":%q,"jwks_uri":"http://127.0.0.1/keys"}`, s.URL+"/plain"))
	s.gives("/page/.well-known/openid-configuration", `<html>`)
	s.gives("/html", "<html>")
	s.gives("/large", came+strings.Repeat(" ", MaxBody))
	s.gives("/many", many)
	s.gives("/secret", `{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}`)
	s.gives("/bad", `{"keys":[{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}]}`)
	s.mux.Handle("/moved", http.RedirectHandler("/keys", http.StatusFound))
	s.mux.Handle("/downgraded", http.RedirectHandler("http://127.0.0.1:1/keys", http.StatusFound))
	s.mux.Handle("/round", http.RedirectHandler("/round", http.StatusFound))
	// TCP cannot reach a multicast address, so a broken guard sends nothing.
	s.mux.Handle("/forbidden", http.RedirectHandler("https://224.0.0.1/keys", http.StatusFound))
	s.mux.HandleFunc("/teapot", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	uri := func(path string) policy.JWTRule { return policy.JWTRule{JWKSURI: s.URL + path} }
	issuer := func(path string) policy.JWTRule { return policy.JWTRule{Issuer: s.URL + path} }
	for _, tt := range []struct {
		name string
		rule policy.JWTRule
		want string // substring of the error; empty for success
	}{
		{"uri", uri("/keys"), ""},
		{"redirect", uri("/moved"), ""},
		{"discovery", issuer("/good"), ""},
		{"discovery of an issuer that ends with a slash", issuer("/slash/"), ""},
		{"discovery of another issuer", issuer("/liar"), `is for issuer "https://else"`},
		{"discovery without keys", issuer("/none"), "no jwks_uri"},
		{"discovery of plain HTTP", issuer("/plain"), "plain HTTP is not allowed"},
		{"discovery of a page", issuer("/page"), "not a discovery document"},
		{"discovery of nothing", issuer("/nothing"), "HTTP status 404"},
		{"discovery by a name", policy.JWTRule{Issuer: "accounts@example"}, "set jwksUri or jwks"},
		{"a page", uri("/html"), "not a key set"},
		{"large", uri("/large"), "more than 1048576 bytes"},
		{"many", uri("/many"), "257 keys; at most 256"},
		{"secrets", uri("/secret"), "only symmetric keys"},
		{"no good key", uri("/bad"), "not a point on the curve"},
		{"status", uri("/teapot"), "HTTP status 418"},
		{"redirect to plain HTTP", uri("/downgraded"), "plain HTTP is not allowed"},
		{"redirect in a circle", uri("/round"), "more than 3 redirects"},
		{"redirect to a forbidden address", uri("/forbidden"), "refusing to connect to 224.0.0.1"},
		{"plain HTTP", policy.JWTRule{JWKSURI: "http://127.0.0.1:1/keys"}, "plain HTTP is not allowed"},
		{"file", policy.JWTRule{JWKSURI: "file:///etc/passwd"}, "scheme is not https"},
		{"a user", policy.JWTRule{JWKSURI: "https://user:s3cret@127.0.0.1/keys"}, "URL contains a user"},
		{"no URI", policy.JWTRule{JWKSURI: "https://user:s3cret@[::1/%zz"}, "invalid URI"},
	} {
		f := New(Config{Roots: s.roots(), AllowAddresses: loopback})
		o := objectOf(tt.rule)
		f.Want([]*policy.RequestAuthentication{o})
		if p := f.Problems(o); len(p) != 1 || !strings.Contains(p[0].Message, "for the first time") {
			t.Errorf("%s: before: %v", tt.name, p)
		}
		changed := f.Changed()
		run(t, f)
		for _, st := range settled(t, f) {
			if tt.want == "" {
				<-changed
				if got := f.Fill(o).Rules[0].JWKS; st.Error != "" || got != written || o.Rules[0].JWKS != "" || f.Problems(o) != nil {
					t.Errorf("%s: %q, keys %s, problems %v", tt.name, st.Error, got, f.Problems(o))
				}
				continue
			}
			if !strings.Contains(st.Error, tt.want) || strings.Contains(st.Error, "s3cret") {
				t.Errorf("%s: error %q, want %q", tt.name, st.Error, tt.want)
			}
			if got := f.Fill(o).Rules[0].JWKS; got != jwt.NoKeys {
				t.Errorf("%s: keys %s", tt.name, got)
			}
			field := "spec.jwtRules[0].jwksUri"
			if tt.rule.JWKSURI == "" {
				field = "spec.jwtRules[0].issuer"
			}
			if p := f.Problems(o); len(p) != 1 || p[0].Field != field || !strings.Contains(p[0].Message, "never fetched") {
				t.Errorf("%s: problems %v", tt.name, p)
			}
		}
	}
}

// TestVerifiesServers checks that a server with an untrusted certificate is rejected.
func TestVerifiesServers(t *testing.T) {
	s := newSite(t)
	came, _ := newKeys(t, 1)
	s.gives("/keys", came)
	f := New(Config{Roots: x509.NewCertPool(), AllowAddresses: loopback})
	f.Want([]*policy.RequestAuthentication{objectOf(policy.JWTRule{JWKSURI: s.URL + "/keys"})})
	run(t, f)
	for _, st := range settled(t, f) {
		if !strings.Contains(st.Error, "certificate") {
			t.Errorf("error %q", st.Error)
		}
	}
}

// TestDoesNotCallTheMachine checks that a policy cannot make the fetcher connect to a local address, whether by IP
// address or by host name.
func TestDoesNotCallTheMachine(t *testing.T) {
	s := newSite(t)
	called := atomic.Bool{}
	s.mux.HandleFunc("/", func(http.ResponseWriter, *http.Request) { called.Store(true) })
	_, port, err := net.SplitHostPort(s.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	f := New(Config{Roots: s.roots(), AllowHTTP: true})
	var rules []policy.JWTRule
	for _, host := range []string{"127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "[64:ff9b::7f00:1]", "0.0.0.0", "2130706433.nip.invalid"} {
		rules = append(rules, policy.JWTRule{JWKSURI: "https://" + host + ":" + port + "/"})
	}
	f.Want([]*policy.RequestAuthentication{objectOf(rules...)})
	run(t, f)
	refused := 0
	for uri, st := range settled(t, f) {
		if strings.Contains(st.Error, "refusing to connect to") {
			refused++
		} else if !strings.Contains(uri, "invalid") {
			t.Errorf("%s: %q", uri, st.Error)
		}
	}
	if called.Load() || refused < 4 {
		t.Errorf("called: %v; %d refused", called.Load(), refused)
	}
}

func TestAddressesThatAreNotCalled(t *testing.T) {
	for _, a := range []string{
		"127.0.0.1", "127.1.2.3", "::1", "0.0.0.0", "::", "0.1.2.3", "169.254.169.254", "169.254.0.1", "fe80::1%eth0", "224.0.0.1", "ff02::1", "255.255.255.255",
		"100.100.100.200", "168.63.129.16", "192.0.0.192", "fd00:ec2::254", "fd20:ce::254", "::ffff:127.0.0.1", "::ffff:169.254.169.254", "64:ff9b::a9fe:a9fe", "2002:7f00:1::",
		"::7f00:1",
	} {
		if err := checkAddress(net.JoinHostPort(a, "443"), nil); err == nil {
			t.Errorf("%s is called", a)
		}
	}
	for _, a := range []string{"10.1.2.3", "172.16.0.1", "192.168.1.1", "8.8.8.8", "fd12:3456::1", "2001:4860:4860::8888", "64:ff9b::808:808", "100.64.0.1"} {
		if err := checkAddress(net.JoinHostPort(a, "443"), nil); err != nil {
			t.Error(err)
		}
	}
	allowed := []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	if err := checkAddress("127.0.0.1:443", allowed); err != nil {
		t.Error(err)
	}
	if err := checkAddress("[::ffff:127.0.0.1]:443", allowed); err != nil {
		t.Error(err)
	}
	if checkAddress("127.0.0.2:443", allowed) == nil || checkAddress("localhost:443", nil) == nil {
		t.Error("what was not allowed is called")
	}
}

// pipes is an HTTP server on in-memory connections, for use with synctest's fake clock.
type pipes struct {
	conns chan net.Conn
	calls atomic.Int64
	body  atomic.Pointer[string] // if empty, the server responds with an error
}

func (p *pipes) Accept() (net.Conn, error) {
	if c, ok := <-p.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p *pipes) Close() error   { return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.calls.Add(1)
	body := *p.body.Load()
	switch body {
	case "":
		w.WriteHeader(http.StatusBadGateway)
	case "hang":
		<-r.Context().Done()
	}
	w.Write([]byte(body))
}

func (p *pipes) say(body string) { p.body.Store(&body) }

func newPipes(t *testing.T, c Config) (*pipes, *Fetcher) {
	p := &pipes{conns: make(chan net.Conn)}
	p.say("")
	server := &http.Server{Handler: p}
	go server.Serve(p)
	t.Cleanup(func() { close(p.conns); server.Close() })
	c.AllowHTTP = true
	f := New(c)
	transport := f.client.oidc.HTTP.Transport.(*http.Transport)
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		a, b := net.Pipe()
		select {
		case p.conns <- b:
			return a, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return p, f
}

// TestRefreshes checks the refresh schedule: exponential backoff from one minute until the first success, then a fetch
// within every minute. It also checks that the last good keys survive failures and that the rule's timeout applies.
func TestRefreshes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg := prometheus.NewRegistry()
		p, f := newPipes(t, Config{Metrics: reg})
		came, written := newKeys(t, 1)
		newer, newerWritten := newKeys(t, 2)
		o := objectOf(policy.JWTRule{JWKSURI: "http://keys.example/", Timeout: 2 * time.Second})
		f.Want([]*policy.RequestAuthentication{o})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); f.Run(ctx) }()
		defer func() { cancel(); <-done }()
		keys := func() string { return f.Fill(o).Rules[0].JWKS }
		step := func(d time.Duration, calls int64, want, what string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := p.calls.Load(); got != calls || keys() != want {
				t.Fatalf("%s: %d calls, want %d; keys %s", what, got, calls, keys())
			}
		}
		step(0, 1, jwt.NoKeys, "at once")
		step(53*time.Second, 1, jwt.NoKeys, "not before a minute less a tenth")
		step(14*time.Second, 2, jwt.NoKeys, "a minute later")
		p.say(came)
		changed := f.Changed()
		step(94*time.Second, 2, jwt.NoKeys, "not before two minutes less a tenth")
		step(38*time.Second, 3, written, "two minutes later")
		<-changed
		step(time.Until(f.Status()[0].Fetched.Add(40*time.Second)), 3, written, "it keeps that")
		step(10*time.Second, 4, written, "50 seconds later")
		p.say("")
		failed := f.Changed()
		for began := time.Now(); p.calls.Load() == 4; synctest.Wait() {
			if time.Since(began) > time.Minute {
				t.Fatal("it is not fetched again")
			}
			time.Sleep(10 * time.Second)
		}
		step(0, 5, written, "last good")
		if s := f.Status()[0]; !strings.Contains(s.Error, "502") || s.Fetched.IsZero() {
			t.Errorf("status %+v", s)
		}
		if m := f.Problems(o); len(m) != 1 || !strings.Contains(m[0].Message, "refreshing them failed") {
			t.Errorf("problems %v", m)
		}
		<-failed
		changed = f.Changed()
		before := p.calls.Load()
		time.Sleep(10 * time.Hour)
		synctest.Wait()
		if calls := p.calls.Load() - before; calls < 720 || calls > 900 || keys() != written { // every 40 to 50 seconds
			t.Errorf("%d calls in 10 hours of failures; keys %s", calls, keys())
		}
		select {
		case <-changed:
			t.Error("the same failure once more is told as a change")
		default:
		}
		p.say("hang")
		time.Sleep(70 * time.Minute)
		synctest.Wait()
		if s := f.Status()[0]; !strings.Contains(s.Error, "no response within 2s") || keys() != written {
			t.Errorf("status %+v", s)
		}
		p.say(newer)
		time.Sleep(70 * time.Minute)
		synctest.Wait()
		<-changed
		if keys() != newerWritten || f.Problems(o) != nil {
			t.Errorf("newer keys did not come: %+v", f.Status())
		}
		if n, err := testutil.GatherAndCount(reg, "chancery_policy_jwks_fetches_total"); err != nil || n != 2 {
			t.Errorf("%d results counted: %v", n, err)
		}
	})
}

// TestForgets checks that a source that no policy uses is no longer fetched, and that its keys are dropped after an
// hour.
func TestForgets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := newPipes(t, Config{})
		came, written := newKeys(t, 1)
		p.say(came)
		o := objectOf(policy.JWTRule{JWKSURI: "http://keys.example/"})
		all := []*policy.RequestAuthentication{o}
		f.Want(all)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); f.Run(ctx) }()
		defer func() { cancel(); <-done }()
		synctest.Wait()
		f.Want(nil)
		time.Sleep(50 * time.Minute)
		synctest.Wait()
		if calls := p.calls.Load(); calls != 1 || len(f.Status()) != 0 {
			t.Fatalf("%d calls; %v", calls, f.Status())
		}
		f.Want(all)
		if f.Fill(o).Rules[0].JWKS != written {
			t.Error("the keys are gone after 50 minutes")
		}
		synctest.Wait()
		f.Want(nil)
		time.Sleep(90 * time.Minute)
		f.Want(nil)
		if f.total != 0 || len(f.sources) != 0 || f.Fill(o).Rules[0].JWKS != jwt.NoKeys {
			t.Errorf("%d bytes, %d sources are kept", f.total, len(f.sources))
		}
	})
}

// TestRestores checks that the last good keys survive a restart, and that nothing is restored from invalid state.
func TestRestores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, f := newPipes(t, Config{})
		came, written := newKeys(t, 1)
		p.say(came)
		o := objectOf(policy.JWTRule{JWKSURI: "http://keys.example/"}, policy.JWTRule{Issuer: "http://issuer.example"}, policy.JWTRule{JWKS: jwt.NoKeys})
		f.Want([]*policy.RequestAuthentication{o})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); f.Run(ctx) }()
		synctest.Wait()
		cancel()
		<-done
		state, err := f.State()
		if err != nil {
			t.Fatal(err)
		}
		again := New(Config{})
		changed := again.Changed()
		if err := again.Restore(state); err != nil {
			t.Fatal(err)
		}
		<-changed
		again.Want([]*policy.RequestAuthentication{o})
		filled := again.Fill(o)
		if filled.Rules[0].JWKS != written || filled.Rules[1].JWKS != jwt.NoKeys || again.total != len(written) {
			t.Errorf("restored: %+v, %d bytes", filled, again.total)
		}
		if s := again.Status(); len(s) != 2 || !s[1].Fetched.Equal(f.Status()[1].Fetched) {
			t.Errorf("restored: %+v, want %+v", s, f.Status())
		}
		for name, bad := range map[string]string{
			"no JSON": "x", "more": string(state) + "x", "version": `{"version":2,"sources":[]}`, "unknown field": `{"version":1,"sources":[],"x":1}`,
			"no source": `{"version":1,"sources":[{"keys":"{}"}]}`, "two sources": `{"version":1,"sources":[{"uri":"u","issuer":"i","keys":"{}"}]}`,
			"bad keys": strings.Replace(string(state), "]}", `,{"uri":"u","keys":"{}","fetched":"2026-01-01T00:00:00Z"}]}`, 1),
		} {
			empty := New(Config{})
			if err := empty.Restore([]byte(bad)); err == nil || len(empty.sources) != 0 {
				t.Errorf("%s: %v, %d sources", name, err, len(empty.sources))
			}
		}
	})
}

// TestBounds checks the limits on the number of sources and on total size, and that unused sources are evicted to make
// room.
func TestBounds(t *testing.T) {
	f := New(Config{})
	var rules []policy.JWTRule
	for i := range MaxSources + 10 {
		rules = append(rules, policy.JWTRule{JWKSURI: fmt.Sprintf("https://keys.example/%05d", i)})
	}
	o := objectOf(rules...)
	f.Want([]*policy.RequestAuthentication{o})
	if n := len(f.Status()); n != maxOwnSources {
		t.Errorf("%d sources", n)
	}
	p := f.Problems(o)
	if last := p[len(p)-1]; len(p) != len(rules) || !strings.Contains(last.Message, "not fetched") {
		t.Errorf("%d problems, the last: %v", len(p), last)
	}
	other := objectOf(policy.JWTRule{JWKSURI: "https://another.example/"})
	f.Want([]*policy.RequestAuthentication{other})
	if s := f.Status(); len(s) != 1 || s[0].URI != "https://another.example/" {
		t.Errorf("no room was made: %v", s)
	}

	synctest.Test(t, func(t *testing.T) {
		pipe, f := newPipes(t, Config{})
		came, _ := newKeys(t, 1)
		pipe.say(came)
		o := objectOf(policy.JWTRule{JWKSURI: "http://keys.example/"})
		f.total = MaxTotal
		f.Want([]*policy.RequestAuthentication{o})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); f.Run(ctx) }()
		defer func() { cancel(); <-done }()
		synctest.Wait()
		if s := f.Status(); !strings.Contains(s[0].Error, "all key sets to more than") || f.Fill(o).Rules[0].JWKS != jwt.NoKeys {
			t.Errorf("%+v", s)
		}
	})
}

// TestManyAtATime checks that all sources are fetched when they outnumber the concurrency limit and one of them hangs.
func TestManyAtATime(t *testing.T) {
	s := newSite(t)
	came, written := newKeys(t, 1)
	s.gives("/", came)
	s.mux.HandleFunc("/hang", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	f := New(Config{Roots: s.roots(), AllowAddresses: loopback})
	rules := []policy.JWTRule{{JWKSURI: s.URL + "/hang", Timeout: time.Second}}
	for i := range 5 * atATime {
		rules = append(rules, policy.JWTRule{JWKSURI: fmt.Sprintf("%s/%d", s.URL, i)})
	}
	o := objectOf(rules...)
	f.Want([]*policy.RequestAuthentication{o})
	run(t, f)
	settled(t, f)
	for i, r := range f.Fill(o).Rules[1:] {
		if r.JWKS != written {
			t.Errorf("source %d has no keys", i)
		}
	}
}

func FuzzRestore(f *testing.F) {
	_, written := newKeys(f, 1)
	data, err := json.Marshal(kept{1, []keptSet{{URI: "https://a", Keys: written, Fetched: time.Unix(1, 0).UTC()}, {Issuer: "b", Keys: written}}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte(`{"version":1,"sources":[{}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		a := New(Config{})
		if a.Restore(data) != nil {
			return
		}
		state, err := a.State()
		if err != nil {
			t.Fatal(err)
		}
		if err := New(Config{}).Restore(state); err != nil {
			t.Errorf("what was taken is not taken again: %v", err)
		}
	})
}
