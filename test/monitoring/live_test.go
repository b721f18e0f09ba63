package monitoring

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secret "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/test/process"
)

func TestWithRealPrometheus(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.await(`sum(up) == 4 and sum(chancery_agent_sync_connected) == 2 and count(chancery_ca_crl_seconds_left > 0) == 2`)
	w.awaitEvaluation()
	w.await(`absent(ALERTS)`)
	healthy := time.Now()
	for _, r := range rulesOf(t, w.objects).all() { // counters must exist before anything has gone wrong
		for _, s := range parse(r.Expr).selectors {
			if strings.Contains(s, "_total") && len(must(w.query(s))) == 0 {
				t.Errorf("%s: %s does not exist before its first increase", r.Alert, s)
			}
		}
	}

	w.admin("rotate", "start", "--root")
	w.await(`count(chancery_ca_rotation_phase{phase="distribute"}) == 2
		and count(chancery_ca_rotation_phase_estimate_seconds > 0) == 2`)
	w.awaitEvaluation()
	since := fmt.Sprintf("last_over_time(ALERTS[%dms])", time.Since(healthy).Milliseconds())
	if got := must(w.query(since)); got != nil {
		t.Errorf("a healthy system that rotates its root has alerts: %v", got)
	}

	w.admin("rotate", "pause")
	w.rejectSecret()
	w.beRefused()
	for _, name := range []string{"RotationPaused", "CallersRefused", "RequestsDenied"} {
		w.await(`ALERTS{alertname="Chancery` + name + `"}`)
	}
	w.await(`ALERTS{alertname="ChancerySDSRejected", alertstate="firing", instance="web"}`)
	w.checkQueries()
	w.checkFindings()

	w.api.APIServer().Kill()
	w.await(`count(ALERTS{alertname="ChanceryWatchLost"}) == 2`)
}

// checkFindings spoils a file of a server and one of an agent. Only doctor's checks notice these.
func (w *world) checkFindings() {
	w.await(`count(chancery_findings{code="unchecked"} == 0) == 4`)
	w.await(`sum(chancery_server_nodes_connected) == 1`)
	write(w.T, w.dir, "web.token", "no token")
	if err := os.Chmod(w.path("chancery-1", "server.yaml"), 0o666); err != nil {
		w.Fatal(err)
	}
	w.await(`ALERTS{alertname="ChanceryFinding", job="chancery-agent", code="token.unusable", severity="critical"}`)
	w.await(`ALERTS{alertname="ChanceryFinding", job="chancery-server", code="file.writable", severity="warning"}`)
}

// ofFleets matches the metrics that need a parent or a downstream cluster. The tests of server check those.
var ofFleets = regexp.MustCompile(`chancery_ca_(parent_up|downstream_)`)

// rejectSecret acts as a proxy that rejects its certificate.
func (w *world) rejectSecret() {
	conn := must(grpc.NewClient("unix://"+w.path("web.sock"), grpc.WithTransportCredentials(insecure.NewCredentials())))
	w.Cleanup(func() { conn.Close() })
	stream := must(secret.NewSecretDiscoveryServiceClient(conn).StreamSecrets(w.Context()))
	const typeURL = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"
	names := []string{"default"}
	if err := stream.Send(&discovery.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: names}); err != nil {
		w.Fatal(err)
	}
	if err := stream.Send(&discovery.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: names,
		ResponseNonce: must(stream.Recv()).GetNonce(), ErrorDetail: &status.Status{Message: "rejected"}}); err != nil {
		w.Fatal(err)
	}
}

// beRefused calls the node agent from outside a pod, and starts an agent that asks for another account's identity.
func (w *world) beRefused() {
	out, _ := exec.Command(w.bin, "svid", "fetch", "--socket", w.path("run", "agent.sock")).CombinedOutput()
	if !strings.Contains(string(out), "not_in_a_pod") {
		w.Errorf("the node agent did not refuse the test: %s", out)
	}
	process.Start(w.T, process.Config{Name: "misconfigured", Path: w.bin, Args: []string{"agent", "-c",
		write(w.T, w.dir, "other.yaml", tree{
			"servers": w.servers, "serverRoots": w.path("chancery-0", "roots.pem"), "tokenFile": w.path("web.token"),
			"cluster": "Kubernetes", "socket": w.path("other.sock"), "metrics": "127.0.0.1:0",
			"identity": "spiffe://cluster.local/ns/default/sa/other",
		})}})
}

// checkQueries checks the rules and the dashboard against what Prometheus has scraped.
func (w *world) checkQueries() {
	for _, r := range rulesOf(w.T, w.objects).all() {
		if strings.Contains(r.Expr, "kube_cronjob_") { // of kube-state-metrics, which does not run here
			continue
		}
		if ofFleets.MatchString(r.Expr) || r.Alert == "ChanceryFinding" { // whose series exist only with a finding
			continue
		}
		if err := w.exists(r.Expr, r.Annotations["summary"]); err != nil {
			w.Errorf("%s: %v", r.Alert, err)
		}
	}
	type panel struct {
		Type, Title string
		Targets     []struct{ Expr, LegendFormat string }
	}
	dashboard := w.objects["ConfigMap/chancery-dashboard"].Data["chancery.json"]
	panels := decode[struct{ Panels []panel }](w.T, []byte(dashboard)).Panels
	if len(panels) == 0 {
		w.Error("the dashboard has no panels")
	}
	for _, p := range panels {
		if (p.Type == "row") != (len(p.Targets) == 0) {
			w.Errorf("panel %q has %d queries", p.Title, len(p.Targets))
		}
		for _, target := range p.Targets {
			expr := strings.ReplaceAll(target.Expr, "$__rate_interval", "1m")
			if ofFleets.MatchString(expr) {
				must(w.query(expr))
				continue
			}
			w.await(strings.TrimSuffix(expr, " > 0")) // that filter hides healthy series
			if err := w.exists(expr, target.LegendFormat); err != nil {
				w.Errorf("panel %q: %v", p.Title, err)
			}
		}
	}
	for _, bad := range [][2]string{
		{`rate(chancery_nothing[1m])`}, {`up{job="none"}`}, {`up{none!="a"}`}, {`sum by (none) (up)`}, {`sum(up`},
		{`up`, `{{ $labels.none }}`}, {`up`, `{{none}}`},
	} {
		if w.exists(bad[0], bad[1]) == nil {
			w.Errorf("the check accepts %q", bad)
		}
	}
}

// exists checks that an expression runs, that each of its selectors matches a series, and that those series have the
// labels that the expression and a template name.
func (w *world) exists(expr, template string) error {
	if _, err := w.query(expr); err != nil {
		return err
	}
	names := parse(expr)
	for _, m := range templateLabel.FindAllStringSubmatch(template, -1) {
		names.labels = append(names.labels, m[1])
	}
	var all []labels
	for _, s := range names.selectors {
		series, err := w.query(s)
		if len(series) == 0 {
			return fmt.Errorf("no series matches %s (error: %v)", s, err)
		}
		all = append(all, series...)
	}
	for _, name := range names.labels {
		if !slices.ContainsFunc(all, func(l labels) bool { return l[name] != "" }) {
			return fmt.Errorf("none of %q has the label %s", names.selectors, name)
		}
	}
	return nil
}

var (
	templateLabel = regexp.MustCompile(`\{\{ *(?:\$labels\.)?(\w+) *\}\}`)
	labelList     = regexp.MustCompile(`\b(?:by|without|on|ignoring|group_left|group_right) \(([^)]*)\)`)
	// term matches a name, and either its matchers or the parenthesis that makes it a function.
	term     = regexp.MustCompile(`\b([a-zA-Z_][\w:]*)(\{[^}]*\}|\s*\()?`)
	matcher  = regexp.MustCompile(`(\w+)(?:=|!=|=~|!~)"`)
	keywords = []string{"and", "or", "unless", "bool", "offset", "group_left", "group_right"}
)

type names struct{ selectors, labels []string }

// parse finds the selectors and label names in PromQL. Any word that it does not know counts as a metric.
func parse(expr string) (n names) {
	for _, m := range labelList.FindAllStringSubmatch(expr, -1) {
		n.labels = append(n.labels, strings.Fields(strings.ReplaceAll(m[1], ",", " "))...)
	}
	for _, m := range term.FindAllStringSubmatch(labelList.ReplaceAllString(expr, ""), -1) {
		if !strings.HasSuffix(m[2], "(") && !slices.Contains(keywords, m[1]) {
			n.selectors = append(n.selectors, m[0])
		}
	}
	for _, m := range matcher.FindAllStringSubmatch(expr, -1) {
		n.labels = append(n.labels, m[1])
	}
	return n
}
