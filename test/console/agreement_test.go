package console

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/chancery-project/chancery/test/process"
)

const samples = "../../deploy/samples/"

// TestConsoleAgreesWithTheCommands submits each form twice, with a change in between.
func TestConsoleAgreesWithTheCommands(t *testing.T) {
	chromium := process.Tool(t, "chromium")
	if !process.Full() {
		t.Skip("takes over a minute; set CHANCERY_FULL=1")
	}
	s := &scenario{mesh: startMesh(t), browser: startBrowser(t, chromium)}
	s.load(t, 200, chromedp.Navigate(s.urls()[0]))
	s.base = eval[string](t, s.browser, "location.href")
	t.Run("Explain", s.explainTwice)
	t.Run("TCP", s.tcp)
	t.Run("DenyAll", s.denyAll)
	t.Run("OtherForms", s.otherForms)
	t.Run("Searches", s.searches)
	t.Run("Unknown", s.unknown)
	t.Run("Migration", s.migration)
	t.Run("Outage", s.outageOnEveryPage)
}

// submit fills in fields, given as names and values, and presses the form's button. A page must load.
func (s *scenario) submit(t *testing.T, fields ...string) {
	t.Helper()
	for i := 0; i < len(fields); i += 2 {
		eval[string](t, s.browser, `document.querySelector("[name=%s]").value = %q`, fields[i], fields[i+1])
	}
	s.load(t, 200, chromedp.Click("form button"))
}

func (s *scenario) hides(t *testing.T, selector, text string) {
	t.Helper()
	if got := s.text(t, selector); strings.Contains(got, text) {
		t.Errorf("%s has %q: %s", selector, text, got)
	}
}

// output returns what a command prints, whatever its exit code.
func (s *scenario) output(t *testing.T, args ...string) string {
	out, _ := s.command(t, append(args, "-c", "server.yaml")...).Output()
	return string(out)
}

// usePolicies adds to the server's policies, and waits until it lists one with the name.
func (s *scenario) usePolicies(t *testing.T, more, name string) {
	s.write(t, "policies.yaml", policies+"---\n"+more)
	process.Eventually(t, waitTimeout, "policy "+name, func() error {
		if out := s.output(t, "policy", "status"); !strings.Contains(out, name) {
			return fmt.Errorf("the server has: %s", out)
		}
		return nil
	})
}

func sample(t *testing.T, name string) string {
	data, err := os.ReadFile(samples + name + "/policy.yaml")
	must(t, err)
	return string(data)
}

func (s *scenario) explainTwice(t *testing.T) {
	s.reloadUntil(t, "workload?name=shop/cart", "Explain a request")
	s.submit(t, "from", "shop/frontend", "port", "8080")
	s.shows(t, "#verdict", "allowed GET /")
	s.usePolicies(t, "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, "+
		"metadata: {name: closed, namespace: shop}, spec: {action: DENY, rules: [{}]}}", "shop/closed")
	s.submit(t)
	s.shows(t, "#verdict", "denied GET /")
	process.Eventually(t, waitTimeout, "the focus on the verdict", func() error {
		if !s.focused(t, "#decision") {
			return fmt.Errorf("it is on %s", eval[string](t, s.browser, "document.activeElement.tagName"))
		}
		return nil
	})
	for range 2 { // a link to the page itself must load it too
		s.load(t, 200, chromedp.Click(`a[href*="from="][href*="checkout"]`))
	}
}

func (s *scenario) tcp(t *testing.T) {
	s.startAgent(t, "default", "mongodb", 0, "cluster: Kubernetes\nlabels: {app: mongodb}\n")
	s.usePolicies(t, sample(t, "http-fields-on-tcp"), "default/deny")
	s.reloadUntil(t, "workload?name=default/mongodb", "Explain a request")
	for port, want := range map[string][2]string{
		"27017": {"denied A connection", "denied: a connection"},
		"9000":  {"but denied if the port is TCP", "if it is plain TCP, the connection is denied"},
	} {
		s.submit(t, "from", "foo/reviews", "port", port)
		s.shows(t, "#verdict", want[0], "to port "+port)
		s.audit(t, "explain-"+port)
		out := s.run(t, "policy", "explain", "--from", "foo/reviews", "--to", "default/mongodb:"+port)
		if !strings.Contains(out, want[1]) {
			t.Errorf("the command lacks %q: %s", want[1], out)
		}
	}
	s.submit(t, "port", "27017", "path", "/x")
	s.shows(t, "[role=alert]#decision", "taken as plain TCP")
	s.submit(t, "port", "")
	s.shows(t, "#decision", "allowed GET /x", "port 8080 is only an example")
	s.hides(t, "#verdict", "TCP")
}

func (s *scenario) denyAll(t *testing.T) {
	s.open(t, "mesh")
	s.submit(t, "q", "payments")
	s.shows(t, "tbody td:last-child", "0 of 2")
	s.usePolicies(t, strings.ReplaceAll(sample(t, "deny-all"), "namespace: default", "namespace: payments"),
		"payments/deny-all")
	s.submit(t)
	s.shows(t, "tbody td:last-child", "2 of 2")
}

func (s *scenario) otherForms(t *testing.T) {
	agent := func(name string) { s.startAgent(t, name, name, 0, "cluster: Kubernetes\nlabels: {}\n") }
	machine := func(name string) { s.startMachine(t, name) }
	refused := func(name string) { s.startAgent(t, name, name, 0, "cluster: nowhere\n") }
	for _, c := range []struct {
		page, field, value, found string
		add                       func(name string)
	}{
		{"access", "q", "new-access", "1–1 of 1", agent}, {"graph", "q", "new-graph", "1–1 of 1", agent},
		{"nodes", "q", "new-nodes", "1–1 of 1", machine}, {"registrations", "q", "new-registrations", "1–1 of 1", machine},
		{"refusals", "q", "nowhere", "CLUSTER_UNKNOWN", refused},
		{"pod", "name", "spiffe://cluster.local/ns/new-pod/sa/new-pod", "a certificate for it is in use", agent},
	} {
		s.open(t, c.page)
		s.submit(t, c.field, c.value)
		s.hides(t, "main", c.found)
		c.add("new-" + c.page)
		process.Eventually(t, waitTimeout, "the form of "+c.page, func() error {
			s.submit(t)
			return s.lacks(t, "main", []string{c.found})
		})
	}
	s.audit(t, "diagnosis-identity")
}

// serials waits until the log has n certificates of an identity, and returns their serials, the oldest first.
func (s *scenario) serials(t *testing.T, id string, n int) (all []string) {
	process.Eventually(t, waitTimeout, "the log", func() error {
		all = nil
		for _, m := range regexp.MustCompile(`intent (\w+) `).FindAllStringSubmatch(s.run(t, "log", "search", id), -1) {
			all = append(all, m[1])
		}
		if len(all) < n {
			return fmt.Errorf("it has %q", all)
		}
		return nil
	})
	return all
}

func (s *scenario) searches(t *testing.T) {
	const cart, catalog = "/ns/shop/sa/cart", "/ns/shop/sa/catalog"
	must(t, s.agents["shop/cart"+podSuffix].Stop(t, waitTimeout))
	s.startAgent(t, "shop", "cart", 1, "cluster: Kubernetes\nlabels: {app: cart}\n")
	older := s.serials(t, cart, 2)[0]
	asOpenSSL := strings.TrimSuffix(regexp.MustCompile("..").ReplaceAllString(strings.ToUpper(older), "$0:"), ":")

	s.open(t, "identities")
	s.submit(t, "q", asOpenSSL)
	s.shows(t, "#log", cart, "not revoked", "1–1 of 1")
	s.output(t, "revoke", older)
	s.submit(t)
	s.shows(t, "#log .critical", "revoked")
	s.submit(t, "q", "spiffe://cluster.local"+cart)
	s.shows(t, "#log", "not revoked", "1–2 of 2")
	s.audit(t, "identities-log")
	s.open(t, "revocations?q="+cart)
	s.shows(t, "tbody", older, cart, "unspecified", "1 certificate")

	covered := s.serials(t, catalog, 1)[0]
	s.submit(t, "q", covered)
	s.shows(t, "main", "No revocation matches")
	s.output(t, "revoke", catalog)
	s.submit(t)
	s.shows(t, "main", catalog, "1–1 of 1")
	s.output(t, "revoke", covered)
	s.submit(t)
	const counted = "no certificates beyond those of other revocations"
	s.shows(t, "main", counted, "1–2 of 2")
	s.audit(t, "revocations-serial")
	if out := s.output(t, "revoke", "list"); !strings.Contains(out, catalog+"  "+counted) {
		t.Errorf("revoke list: %s", out)
	}
	s.output(t, "restore", catalog)
	s.submit(t)
	s.shows(t, "main", "this serial stays revoked", "identity restored")
	s.audit(t, "revocations-restored")

	// Identities shows only the end of a serial. No revocation names this one, and its agent keeps reporting it.
	const checkout = "/ns/shop/sa/checkout"
	inUse := s.serials(t, checkout, 1)[0]
	s.output(t, "revoke", checkout)
	for _, digits := range []int{10, 20} {
		s.submit(t, "q", inUse[len(inUse)-digits:])
		s.shows(t, "main", checkout, "1–1 of 1")
	}
	s.submit(t, "q", "0123456789")
	s.shows(t, "main", "It is not known", "search for the whole one")

	s.open(t, "identities")
	s.submit(t, "q", strings.Repeat("ab", 20))
	s.shows(t, "main", "No certificate matches")
}

// unknown stops a machine's agent while something is revoked.
func (s *scenario) unknown(t *testing.T) {
	must(t, s.startMachine(t, "db-1").Stop(t, waitTimeout))
	s.output(t, "revoke", "/postgres")
	process.Eventually(t, waitTimeout, "what status does not know", func() error {
		var status struct{ Unknown []string }
		must(t, json.Unmarshal([]byte(s.output(t, "status", "-o", "json")), &status))
		if !strings.Contains(fmt.Sprint(status.Unknown), "absent agents") {
			return fmt.Errorf("status has %q", status.Unknown)
		}
		s.open(t, "")
		return s.lacks(t, "main", strings.Split(strings.Join(status.Unknown, "`"), "`"))
	})
	s.shows(t, "#context", "Release")
	s.audit(t, "overview-unknown")
}

func (s *scenario) migration(t *testing.T) {
	s.output(t, "revoke", "/ns/shop/sa/former")
	s.run(t, "trust", "migrate", "start", "--to", "mesh.example")
	process.Eventually(t, waitTimeout, "the new name", func() error {
		s.open(t, "revocations?q="+url.QueryEscape("spiffe://mesh.example/ns/shop/sa/former"))
		return s.lacks(t, "main", []string{"1–1 of 1"})
	})
	s.shows(t, "#context", "cluster.local → mesh.example")
	s.audit(t, "migration")
	s.submit(t, "q", "spiffe://stranger.example/ns/shop/sa/former")
	s.shows(t, "main", "No revocation matches")
	s.open(t, "pod?name=spiffe://mesh.example/ns/shop/sa/former")
	s.shows(t, "#verdict", "it is revoked")
}

func (s *scenario) outageOnEveryPage(t *testing.T) {
	s.open(t, "nodes")
	must(t, s.server.Signal(syscall.SIGSTOP))
	s.waitFor(t, "main", "server.silent", "did not respond")
	s.hides(t, "main", "rpc error")
	s.audit(t, "frozen")
	must(t, s.server.Signal(syscall.SIGCONT))
	// await acts as if the user had just returned to the tab, which spares the wait for the page's timer.
	await := func(page string, outage bool) {
		process.Eventually(t, waitTimeout, "page "+page, func() error {
			eval[bool](t, s.browser, `document.dispatchEvent(new Event("visibilitychange"))`)
			if text := s.text(t, "main"); strings.Contains(text, "is not listening") != outage {
				return fmt.Errorf("it shows: %s", text)
			}
			return nil
		})
	}
	for _, page := range []string{"", "authority", "rotation", "clusters", "nodes", "identities", "registrations",
		"revocations", "refusals", "mesh", "graph", "global", "access", "pod?name=" + slowPod, "workload?name=shop/search",
	} {
		s.reloadUntil(t, page, "As of")
		must(t, s.server.Stop(t, waitTimeout))
		await(page, true)
		if eval[bool](t, s.browser, `document.querySelector(".badge.ok, table") !== null`) {
			t.Errorf("page %q keeps old data: %s", page, s.text(t, "body"))
		}
		s.startServer(t)
		await(page, false)
	}

	t.Log("an outage keeps what was typed")
	s.waitFor(t, "main", "Explain a request") // its agent has reconnected
	eval[string](t, s.browser, `document.querySelector("[name=path]").value = "/typed"`)
	must(t, s.server.Stop(t, waitTimeout))
	await("workload", true)
	s.startServer(t)
	s.waitFor(t, "main", "Explain a request")
	if got := eval[string](t, s.browser, `document.querySelector("[name=path]").value`); got != "/typed" {
		t.Errorf("the field holds %q", got)
	}

	t.Log("a page that was opened in an outage gets its title")
	must(t, s.server.Stop(t, waitTimeout))
	s.load(t, 502, chromedp.Reload())
	s.startServer(t)
	s.waitFor(t, "h1", "Who may call shop/")

	t.Log("a paused page shows an outage")
	s.open(t, "")
	must(t, chromedp.Do(s.ctx, chromedp.Click("#pause")))
	must(t, s.server.Stop(t, waitTimeout))
	await("paused", true)
	s.shows(t, "#pause", "Resume")
}
