package console

import (
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/chancery-project/chancery/test/process"
)

// deployments are the workloads of the screenshot, besides pods.
var deployments = []struct {
	namespace, account string
	replicas           int
}{
	{"shop", "frontend", 5}, {"shop", "cart", 2}, {"shop", "checkout", 3}, {"shop", "catalog", 3},
	{"shop", "recommendations", 2}, {"payments", "fraud-check", 2}, {"shipping", "tracking", 3},
	{"shipping", "labels", 1}, {"accounts", "login", 4}, {"accounts", "profile", 2}, {"monitoring", "grafana", 1},
}

// TestScreenshotForTheManual shows a root rotation in a larger mesh with machines. It waits for two stopped agents.
func TestScreenshotForTheManual(t *testing.T) {
	if os.Getenv("CHANCERY_SCREENSHOTS") == "" {
		t.Skip("needs a directory for the picture in CHANCERY_SCREENSHOTS")
	}
	m := startMesh(t)
	b := startBrowser(t, process.Tool(t, "chromium"))
	stopped := m.populate(t)
	b.load(t, 200, chromedp.Navigate(m.urls()[0]))
	b.base = eval[string](t, b, "location.href")
	b.reloadUntil(t, "", "Connected agents 38")
	for _, p := range []*process.Process{stopped, m.agents[slowPod]} {
		must(t, p.Signal(syscall.SIGSTOP))
		defer p.Signal(syscall.SIGCONT)
	}
	m.run(t, "rotate", "start", "--root")
	b.reloadUntil(t, "", "36 of 38", "Listed below", slowPod)
	eval[bool](t, b, `document.querySelector("footer").hidden = true`) // it shows a temporary directory
	b.screenshot(t, "console")
	for _, page := range []string{"nodes", "authority", "rotation", "identities", "refusals", "mesh", "graph", "access"} {
		b.open(t, page)
		b.audit(t, "large-"+page)
	}
	b.reloadUntil(t, "nodes", "Machine agent", "2 SVIDs", "1–7 of 7", "not acknowledged")
}

// populate adds pods, machines with a registration each, and refusals. It returns the agent of the last pod.
func (m *mesh) populate(t *testing.T) (last *process.Process) {
	random := rand.New(rand.NewPCG(1, 2))
	suffix := func(n int) (s string) {
		const letters = "bcdfghjklmnpqrstvwxz2456789"
		for range n {
			s += string(letters[random.IntN(len(letters))])
		}
		return s
	}
	start := func(namespace, account, pod, cluster string) *process.Process {
		// The lifetimes are those that remain in a mesh that has run for days.
		return m.startPod(t, pod, namespace, account, pod, random.IntN(5), fmt.Sprintf(
			"cluster: %s\nsvidTTL: %dm\nlabels: {app: %s}\n", cluster, 600+random.IntN(840), account))
	}
	for i, d := range deployments {
		template := d.account + "-" + suffix(9) + "-"
		for range d.replicas {
			pod := template + suffix(5)
			if i < 2 { // these have restarted, so that more was issued than is in use
				p := start(d.namespace, d.account, pod, "Kubernetes")
				p.WaitFor(t, waitTimeout, pod, func() error { return m.ready(pod + ".addr") })
				must(t, p.Stop(t, waitTimeout))
			}
			last = start(d.namespace, d.account, pod, "Kubernetes")
			last.WaitFor(t, waitTimeout, pod, func() error { return m.ready(pod + ".addr") })
		}
	}
	m.startMachine(t, "db-1")
	m.startMachine(t, "db-2")
	refused := start("shop", "reviews", "reviews-"+suffix(9)+"-"+suffix(5), "staging")
	refused.WaitLog(t, waitTimeout, "CLUSTER_UNKNOWN")
	must(t, refused.Stop(t, waitTimeout))
	return last
}
