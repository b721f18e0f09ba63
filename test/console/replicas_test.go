package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

// replicated is three replicas on an API server, with a node agent and three sidecars, and a browser.
type replicated struct {
	installation.Cluster
	*browser
	released        installation.Installation // the same files, with the last release's binary
	listen, metrics map[string]string         // by replica
	running         map[string]*process.Process
}

func TestThreeReplicasThroughAnUpgradeAndARestart(t *testing.T) {
	if !process.Full() {
		t.Skip("it waits out the grace of absent agents; set CHANCERY_FULL=1")
	}
	chromium := process.Tool(t, "chromium")
	released := process.Tool(t, "released-70f804cba/chancery")
	s := &replicated{
		Cluster: installation.NewCluster(t), listen: map[string]string{}, metrics: map[string]string{},
		running: map[string]*process.Process{},
	}
	s.released = installation.Installation{Dir: s.Dir, Binary: released}
	s.install(t)
	ui := s.Command(t, "ui", "-c", s.Path("b/server.yaml"), "--no-browser").Start("ui")
	ui.WaitLog(t, waitTimeout, "/login?token=")
	s.browser = startBrowser(t, chromium)
	s.load(t, 200, chromedp.Navigate(regexp.MustCompile(`http://\S+`).FindString(ui.Log())))
	s.base = eval[string](t, s.browser, "location.href")

	s.mixedReleases(t)
	s.restartWithLateAgents(t)
}

// install starts the replicas a and b, and c with the last release. Only the sidecar old runs that release too.
func (s *replicated) install(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	_, err := s.Client.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	must(t, err)
	for _, name := range []string{"a", "b", "c"} {
		s.listen[name] = process.FreeAddr(t)
		s.metrics[name] = process.FreeAddr(t)
		s.Write(t, name+"/server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %[1]q, metrics: %[2]q,
 auditLog: audit.jsonl, issuanceLog: log,
 state: {kubernetes: {namespace: default, kubeconfig: %[3]q}, sealingKey: %[4]q, replica: %[5]s},
 clusters: [{name: k, issuer: %[6]q, audiences: [chancery], kubeconfig: %[3]q, nodeAgents: [default/agent]}]}`,
			s.listen[name], s.metrics[name], s.AdminKubeconfig, s.Path("key/state.key"), name, s.Issuer))
	}
	s.Write(t, "key/.keep", "")
	s.released.Command(t, "authority", "init", "-c", s.Path("c/server.yaml")).Must()
	s.startReplica(t, s.released, "c")
	s.startReplica(t, s.Installation, "b")
	s.startReplica(t, s.Installation, "a")

	s.Write(t, "agent/key/.keep", "")
	s.Write(t, "agent/state/.keep", "")
	s.startAgent(t, s.Installation, "agent", "a",
		"trustDomain: cluster.local, node: {stateDir: state}, cache: {keyFile: key/cache.key}")
	const identity = "identity: spiffe://cluster.local/ns/default/sa/"
	s.startAgent(t, s.Installation, "prompt", "a", identity+"prompt")
	s.startAgent(t, s.Installation, "late", "a", identity+"late")
	s.startAgent(t, s.released, "old", "c", identity+"old")
}

func (s *replicated) startReplica(t *testing.T, with installation.Installation, name string) {
	s.running[name] = with.Start(t, "server", name+"/server.yaml")
	s.running[name].WaitReady(t, s.metrics[name])
}

// startAgent creates a running pod, and starts its agent, which knows only one replica.
func (s *replicated) startAgent(t *testing.T, with installation.Installation, name, replica, config string) {
	s.WritePodToken(t, name+"/token", apiserver.NewPod(name, name, "n1"))
	pods := s.Client.CoreV1().Pods("default")
	pod, err := pods.Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	pod.Status.Phase = corev1.PodRunning
	_, err = pods.UpdateStatus(t.Context(), pod, metav1.UpdateOptions{})
	must(t, err)
	s.Write(t, name+"/run/.keep", "")
	s.Write(t, name+"/agent.yaml", fmt.Sprintf(`{server: %q, serverRoots: %q, cluster: k, tokenFile: token,
 socket: run/agent.sock, metrics: "127.0.0.1:0", %s}`, s.listen[replica], s.Path("b/roots.pem"), config))
	s.running[name] = with.Start(t, "agent", name+"/agent.yaml")
}

func (s *replicated) mixedReleases(t *testing.T) {
	release := func(in installation.Installation) string {
		return regexp.MustCompile(`version ([^,]+)`).FindStringSubmatch(in.Command(t, "version").Must())[1]
	}
	current := release(s.Installation)
	old := release(s.released)
	s.reloadUntil(t, "", "No problems found", "3 replicas checked", "Connected agents 4")
	agents := fmt.Sprintf("agents %s (3), %s (1)", current, old)
	s.shows(t, "#context", fmt.Sprintf("Servers %s (2), %s (1); %s", current, old, agents))
	s.audit(t, "replicas-mixed")
	s.agree(t)
	s.reloadUntil(t, "nodes", "n1 healthy", "Node agent default/agent", "3 sidecars", "a, c")
	s.audit(t, "replicas-nodes")
	s.reloadUntil(t, "pod?name=default/old", "3 of 3 replicas can issue", "on replica c; release "+old)

	t.Log("an open page follows the upgrade of a replica")
	s.open(t, "authority")
	s.shows(t, "main", "ready "+old)
	must(t, s.running["c"].Stop(t, waitTimeout))
	s.waitFor(t, "main", "not asked", "are missing: c.")
	s.startReplica(t, s.Installation, "c")
	s.reloadUntil(t, "", "No problems found", "Connected agents 4")
	s.shows(t, "#context", "Servers "+current+"; "+agents)
}

func (s *replicated) restartWithLateAgents(t *testing.T) {
	s.reloadUntil(t, "nodes", "3 sidecars")
	eval[bool](t, s.browser, "window.neverReloaded = true")
	for _, name := range []string{"agent", "late"} {
		must(t, s.running[name].Signal(syscall.SIGSTOP))
		defer s.running[name].Signal(syscall.SIGCONT)
	}
	s.running["a"].Kill()
	s.startReplica(t, s.Installation, "a")
	s.waitFor(t, "main", "2 sidecars", "not seen")
	s.agree(t, "node.no-agent")
	s.waitFor(t, "main", "n1 critical")

	for _, name := range []string{"agent", "late"} {
		must(t, s.running[name].Signal(syscall.SIGCONT))
	}
	s.waitFor(t, "main", "n1 healthy", "3 sidecars")
	s.waitFor(t, "#context", "No problems")
	if !eval[bool](t, s.browser, "window.neverReloaded === true") {
		t.Error("the page was reloaded")
	}
	s.agree(t)
}

// hostOnly matches the findings that the test's own directory may cause, which only doctor and the gauge can see.
var hostOnly = regexp.MustCompile(`^(disk|place|folder|sealing-key)\.`)

// agree waits until status, doctor, the overview and the gauges of the replicas a and b have exactly these findings. It
// leaves the browser's page as it is.
func (s *replicated) agree(t *testing.T, want ...string) {
	t.Helper()
	matches := func(pattern, text string) []string {
		return collect.Map(regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1),
			func(m []string) string { return m[1] })
	}
	process.Eventually(t, 2*waitTimeout, "the same findings everywhere", func() error {
		views := map[string][]string{}
		for _, command := range []string{"status", "doctor"} {
			out, _, _ := s.Command(t, command, "-c", s.Path("b/server.yaml"), "-o", "json").Run()
			var r struct{ Findings []health.Finding }
			must(t, json.Unmarshal([]byte(out), &r))
			views[command] = collect.Map(r.Findings, func(f health.Finding) string { return f.ID })
		}
		overview, err := chromedp.Run(s.ctx,
			chromedp.Evaluate[string](`fetch("./").then((r) => r.text())`, chromedp.EvalAwaitPromise))
		must(t, err)
		views["console"] = matches(`<div class="muted"><code>([a-z.-]+)</code>`, strings.ReplaceAll(overview, "<wbr>", ""))
		for _, replica := range []string{"a", "b"} {
			metrics, err := process.HTTPGet(http.DefaultClient, "http://"+s.metrics[replica]+"/metrics")
			must(t, err)
			views["gauge of "+replica] = matches(`chancery_findings\{code="(.*?)".*\} [1-9]`, string(metrics))
		}
		for _, got := range views {
			if got = slices.DeleteFunc(slices.Clone(got), hostOnly.MatchString); !slices.Equal(collect.Distinct(got), want) {
				return fmt.Errorf("want %q, got %q", want, views)
			}
		}
		return nil
	})
}
