package console

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/chancery-project/chancery/test/process"
)

// scenario is one browser session. Its steps build on each other.
type scenario struct {
	*mesh
	*browser
	origin string
}

func TestConsoleInChromium(t *testing.T) {
	chromium := process.Tool(t, "chromium")
	s := &scenario{mesh: startMesh(t), browser: startBrowser(t, chromium)}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"SignIn", s.signIn}, {"EveryPageWithoutScripts", s.everyPage}, {"KeyboardOnly", s.keyboard},
		{"ExplainAgreesWithTheCommand", s.explain}, {"MarkupStaysText", s.markup}, {"LiveRotation", s.rotation},
		{"MachinesAndRevocations", s.inventory}, {"NoConsoleErrorAndNoOtherOrigin", s.quiet}, {"NoStaleHealth", s.outage},
	} {
		if !t.Run(step.name, step.run) && s.base == "" { // not signed in
			return
		}
	}
}

func (s *scenario) signIn(t *testing.T) {
	first := s.urls()[0]
	s.origin, _, _ = strings.Cut(first, "/login")
	// As in `chancery ui`, the browser comes from a file, which is another site.
	s.write(t, "open.html", `<meta http-equiv="refresh" content="0;url=`+first+`">`)
	must(t, chromedp.Do(s.ctx, chromedp.Navigate("file://"+s.dir+"/open.html")))
	process.Eventually(t, waitTimeout, "the overview", func() error {
		title, err := chromedp.Run(s.ctx, chromedp.Title())
		if err == nil && !strings.HasPrefix(title, "Overview") {
			err = fmt.Errorf("the title is %q", title)
		}
		return err
	})
	s.base = eval[string](t, s.browser, "location.href")
	if _, token, _ := strings.Cut(first, "token="); strings.Contains(s.base, token) {
		t.Errorf("the token is still in the address %s", s.base)
	}
	if got := eval[string](t, s.browser, "document.cookie"); got != "" {
		t.Errorf("scripts can read the cookie %q", got)
	}
	for address, want := range map[string]int{s.base: 1, "http://127.0.0.1:1/": 0} { // this makes no request
		got, err := chromedp.Call(s.ctx, network.GetCookies, network.GetCookiesParams{URLs: []string{address}})
		must(t, err)
		if len(got.Cookies) != want {
			t.Errorf("the browser would send %d cookies to %s, want %d", len(got.Cookies), address, want)
		}
	}

	s.load(t, 403, chromedp.Navigate(first))
	s.shows(t, "main", "already used", "shows a new URL")
	s.waitFor(t, "#resume:not([hidden])", "Go to the overview")
	s.audit(t, "signin")
	s.follow(t, "#resume a")
	s.shows(t, "h1", "Overview")
	urls := s.urls()
	if len(urls) != 2 {
		t.Fatalf("the console printed %q, want one new URL", urls)
	}
	s.load(t, 200, chromedp.Navigate(urls[1]))
	s.shows(t, "h1", "Overview")
}

func (s *scenario) everyPage(t *testing.T) {
	s.scripts(t, false)
	defer s.scripts(t, true)
	for _, p := range []struct {
		name, path string
		want       []string
	}{
		{"healthy", "", []string{"No problems found", "Certificates in use 8", "Connected agents 8",
			"Rotates in 364 d Expires in 10 y", "Rotates in 14 d Expires in 29 d", "CRL Renews in 3 d", "JWT key"}},
		{"nodes", "nodes", []string{"worker-1 healthy 3 sidecars", "worker-3 healthy 2 sidecars", "1–3 of 3"}},
		{"authority", "authority", []string{"root", "issuer", "in use", "ES256", "leader"}},
		{"no-rotation", "rotation", []string{"No rotation is in progress", "chancery rotate start"}},
		{"identities", "identities", []string{"spiffe://cluster.local/ns/shop/sa/cart", slowPod, "1–8 of 8"}},
		{"no-registrations", "registrations", []string{"There are no registrations"}},
		{"no-revocations", "revocations", []string{"Nothing is revoked"}},
		{"mesh", "mesh", []string{"shop 5 5 of 5 1 of 5 4 partly restricted", "payments 2 0 of 2 2 with plaintext"}},
		{"graph", "graph", []string{"ledger Anyone even in plaintext: all requests",
			"Every workload in monitoring: some requests", "checkout in shop: some requests",
			"catalog Every workload with mutual TLS: some requests"}},
		{"no-refusals", "refusals", []string{"No recent refusals"}},
		{"access", "access", []string{"1–8 of 8", "app=cart", "STRICT", "2 authorizations", "open to all"}},
		{"workload", "workload?name=shop/cart", []string{"shop/cart-callers rule 1", "path is /admin*", "2 of "}},
		{"pod", "pod?name=" + slowPod, []string{"spiffe://cluster.local/ns/payments/sa/ledger"}},
	} {
		s.reloadUntil(t, p.path, p.want...)
		s.audit(t, p.name)
	}
	s.reloadUntil(t, "", "No problems")
	if text := s.text(t, "body"); strings.Count(text, "No problems")+strings.Count(text, "Healthy") != 1 {
		t.Errorf("the overview repeats that all is well: %s", text)
	}
	s.open(t, "authority")
	s.shows(t, "tr:has(.depth-0) + tr .depth-1", "issuer")
	s.open(t, "nodes?q=worker-3")
	s.load(t, 200, chromedp.Navigate(eval[string](t, s.browser, `document.querySelector("tbody a").href`)))
	s.shows(t, "main", "Only on worker-3", slowPod, "1–2 of 2")
}

func (s *scenario) keyboard(t *testing.T) {
	s.open(t, "")
	s.follow(t, `nav a[href$="identities"]`)
	if s.press(t, kb.Tab); !s.focused(t, ".skip") {
		t.Fatal("the first stop is not the skip link")
	}
	if s.press(t, kb.Enter+kb.Tab); !s.focused(t, "main *") {
		t.Fatal("the skip link does not lead to the content")
	}
	s.follow(t, ".histogram a")
	s.shows(t, "table", "payments/gateway") // the shortest lifetime
	s.shows(t, ".pager", "1–1 of 1")
	s.tabTo(t, "#q")
	s.load(t, 200, chromedp.KeyEvent("PAYMENTS ledger"+kb.Enter))
	s.shows(t, ".pager", "1–1 of 1")
	s.follow(t, "tbody a")
	s.shows(t, "h1", slowPod)

	s.follow(t, `nav a[href$="mesh"]`)
	s.follow(t, `tbody a[href$="namespace=shop"]`)
	s.shows(t, ".pager", "1–5 of 5")
	s.follow(t, `.graph .called a`)
	s.shows(t, "h1", "Who may call shop/")

	s.follow(t, `nav a[href$="access"]`)
	s.tabTo(t, "#q")
	s.load(t, 200, chromedp.KeyEvent("app=cart"+kb.Enter))
	s.follow(t, "tbody a")
	s.tabTo(t, `[name="from"]`)
	s.press(t, "shop/frontend")
	s.tabTo(t, `[name="path"]`)
	s.load(t, 200, chromedp.KeyEvent("/admin/users"+kb.Enter))
	s.shows(t, "#decision", "denied GET /admin/users", "DENY policy AuthorizationPolicy shop/no-admin", "decides")
	s.audit(t, "explain")
}

func (s *scenario) explain(t *testing.T) {
	for _, c := range []struct{ from, method, path, outcome string }{
		{"shop/frontend", "POST", "/items", "allowed"}, {"shop/frontend", "DELETE", "/items", "denied"},
		{"monitoring/prometheus", "GET", "/metrics", "allowed"}, {"shop/checkout", "GET", "/x/../admin", "denied"},
		{"plaintext", "GET", "/", "denied"},
	} {
		var want struct{ From, Why string }
		must(t, json.Unmarshal([]byte(s.run(t, "policy", "explain", "--to", "shop/cart:8080", "--from", c.from,
			"--method", c.method, "--path", c.path, "-o", "json")), &want))
		s.open(t, "workload?"+url.Values{"name": {"shop/cart"}, "port": {"8080"}, "from": {c.from},
			"method": {c.method}, "path": {c.path}}.Encode())
		s.shows(t, "#decision .why", c.outcome+": ", want.Why)
		s.shows(t, fmt.Sprintf(`tr:has(a[href*="from=%s&"]) .badge`, url.QueryEscape(want.From)), c.outcome)
	}
	s.open(t, "workload?name=shop/cart&port=70000")
	s.shows(t, "[role=alert]#decision", "1 to 65535")
}

func (s *scenario) markup(t *testing.T) {
	s.startAgent(t, "shop", "reviews", 0, fmt.Sprintf("cluster: %q\n", markup))
	s.reloadUntil(t, "refusals", markup[:20])
	s.audit(t, "refusals")
	s.open(t, "")
	s.shows(t, `.warning:has(a[href$="refusals"])`, "Refused since the start")
	s.shows(t, "#problems", "the CA has refused")
	quoted := url.QueryEscape(`">` + markup)
	for name, page := range map[string]string{
		"markup-policy": "workload?name=shop/cart", "markup-name": "workload?name=x/" + url.QueryEscape("<img onerror>"),
		"markup-request": "workload?name=shop/cart&from=shop/cart&path=/" + quoted + "&headers=a:" + quoted,
		"markup-pod":     "pod?name=" + quoted,
	} {
		s.open(t, page)
		s.shows(t, "main", "<img ")
		s.audit(t, name)
	}
	s.open(t, "identities?q="+quoted)
	if got := eval[string](t, s.browser, `document.getElementById("q").value`); got != `">`+markup {
		t.Errorf("the search field holds %q", got)
	}
}

func (s *scenario) rotation(t *testing.T) {
	s.open(t, "rotation")
	eval[bool](t, s.browser, "window.neverReloaded = true")
	must(t, s.agents[slowPod].Signal(syscall.SIGSTOP))
	s.run(t, "rotate", "start", "--root", "--now")
	s.waitFor(t, "main", "of the root", "7 of 8")
	s.waitFor(t, ".pods tbody:not(:has(tr + tr))", slowPod)
	s.shows(t, "[aria-current=step]", "distribute")
	if gates := s.text(t, ".gates"); strings.Contains(gates, "ledger") {
		t.Errorf("only the list of consumers should name the pod: %s", gates)
	}
	s.waitFor(t, ".advice", "chancery why "+slowPod, "chancery rotate skip --")
	s.audit(t, "rotation")

	s.resize(t, 1280, 300)
	s.tabTo(t, ".pods a")
	scrolled := eval[float64](t, s.browser, "scrollY")
	s.waitForUpdate(t)
	if now := eval[float64](t, s.browser, "scrollY"); scrolled == 0 || now != scrolled || !s.focused(t, ".pods a") {
		t.Errorf("an update moved the focus, or the page from %v to %v", scrolled, now)
	}
	if !eval[bool](t, s.browser, "window.neverReloaded === true") {
		t.Error("the page was reloaded")
	}
	s.resize(t, 1280, 800)
	s.open(t, "")
	s.shows(t, ".pods", slowPod)
	s.audit(t, "overview")
	s.reloadUntil(t, "nodes", "worker-3 updating 1 agent has not acknowledged")

	s.open(t, "rotation")
	s.tabTo(t, "#pause")
	s.press(t, " ")
	s.shows(t, "#pause", "Resume")
	paused := s.text(t, "main")
	must(t, s.agents[slowPod].Signal(syscall.SIGCONT))
	process.Eventually(t, waitTimeout, "the next phase", func() error {
		if status := s.run(t, "rotate", "status"); strings.Contains(status, "now   distribute") {
			return fmt.Errorf("still waiting: %s", status)
		}
		return nil
	})
	// Timers fire in order, so this returns after the page's own has had its turn.
	_, err := chromedp.Run(s.ctx, chromedp.Evaluate[bool](`new Promise((done) => setTimeout(done,
		1500 * document.getElementById("pause").dataset.seconds, true))`, chromedp.EvalAwaitPromise))
	must(t, err)
	if got := s.text(t, "main"); got != paused {
		t.Errorf("the paused page changed to: %s", got)
	}
	s.press(t, " ")
	process.Eventually(t, waitTimeout, "the page to leave the phase", func() error {
		if got := s.text(t, "[aria-current=step]"); strings.Contains(got, "distribute") {
			return fmt.Errorf("the phase is %q", got)
		}
		return nil
	})
	s.audit(t, "rotation-advanced")
}

func (s *scenario) inventory(t *testing.T) {
	machine := s.startMachine(t, "db-1")
	s.reloadUntil(t, "nodes?q=machine", "db-1", "1–1 of 1", "SVIDs")
	must(t, machine.Stop(t, waitTimeout))
	s.reloadUntil(t, "nodes", "db-1 offline", "1 machine is offline", "last seen")
	s.audit(t, "offline")
	s.reloadUntil(t, "registrations?q=POSTGRES", "/postgres machine db-1 uid:")
	s.run(t, "revoke", "spiffe://cluster.local/postgres")
	s.reloadUntil(t, "registrations?q=POSTGRES", "/postgres revoked machine db-1 uid:")
	s.audit(t, "registrations")

	s.run(t, "revoke", "spiffe://cluster.local/ns/shop/sa/search", "--reason", "keyCompromise")
	s.reloadUntil(t, "revocations", "/ns/shop/sa/search revoked keyCompromise")
	s.audit(t, "revocations")
	s.reloadUntil(t, "mesh?q=payments", "2 open to all") // the denial of revoked identities is no protection
	s.reloadUntil(t, "revocations?q=cart", "No revocation matches")
	s.startPod(t, "new", "shop", "search", "search-new", 0, "cluster: Kubernetes\n")
	s.reloadUntil(t, "", "Pod shop/search-new was refused", "IDENTITY_REVOKED")
	s.audit(t, "refused")
}

func (s *scenario) waitForUpdate(t *testing.T) {
	before := s.text(t, "#as-of")
	process.Eventually(t, waitTimeout, "an update", func() error {
		if s.text(t, "#as-of") == before {
			return fmt.Errorf("the page is still %s", before)
		}
		return nil
	})
}

func (s *scenario) quiet(t *testing.T) {
	messages := s.recorded(&s.messages)
	if len(messages) != 1 || !strings.Contains(messages[0], "403") { // the reused token
		t.Errorf("console messages: %q", messages)
	}
	requests := s.recorded(&s.requests)
	if len(requests) < 20 {
		t.Errorf("only %d requests were recorded", len(requests))
	}
	for _, r := range requests {
		if (!strings.HasPrefix(r, s.origin+"/") && r != "file://"+s.dir+"/open.html") || r == s.origin+"/injected" {
			t.Errorf("the browser requested %s", r)
		}
	}
}

func (s *scenario) outage(t *testing.T) {
	s.write(t, "policies.yaml", policies+"---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, "+
		"metadata: {name: typo, namespace: shop}, spec: {action: PERMIT}}\n")
	s.reloadUntil(t, "", "shop/typo", "Remedy")
	s.audit(t, "problems")

	s.open(t, "rotation")
	must(t, s.server.Stop(t, waitTimeout))
	s.waitFor(t, "main", "critical", "is not listening", "Remedy")
	s.audit(t, "down")
	if text := s.text(t, "body"); strings.Contains(text, "of the root") || strings.Contains(text, "No problems") {
		t.Errorf("the page still shows old data: %s", text)
	}
	s.startServer(t)
	s.waitFor(t, "main", "of the root")

	must(t, s.ui.Stop(t, waitTimeout))
	s.waitFor(t, "main", "The console is not responding")
	if text := s.text(t, "body"); strings.Contains(text, "of the root") || strings.Contains(text, "problem") {
		t.Errorf("the page still shows old data: %s", text)
	}
}
