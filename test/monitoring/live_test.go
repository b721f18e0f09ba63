package monitoring

import (
	"fmt"
	"os"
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
)

func TestWithRealPrometheus(t *testing.T) {
	t.Parallel()
	k := newMonitoredCluster(t)
	k.await(`sum(up) == 4 and sum(chancery_agent_sync_connected) == 2 and count(chancery_ca_crl_seconds_left > 0) == 2`)
	k.awaitEvaluation()
	k.await(`absent(ALERTS)`)
	healthy := time.Now()
	for _, r := range rulesOf(t, k.objects).all() { // counters must exist before anything has gone wrong
		for _, s := range parse(r.Expr).selectors {
			if strings.Contains(s, "_total") && len(must(k.query(s))) == 0 {
				t.Errorf("%s: %s does not exist before its first increase", r.Alert, s)
			}
		}
	}

	k.admin("rotate", "start", "--root")
	k.await(`count(chancery_ca_rotation_phase{phase="distribute"}) == 2
		and count(chancery_ca_rotation_phase_estimate_seconds > 0) == 2`)
	k.awaitEvaluation()
	since := fmt.Sprintf("last_over_time(ALERTS[%dms])", time.Since(healthy).Milliseconds())
	if got := must(k.query(since)); got != nil {
		t.Errorf("a healthy system that rotates its root has alerts: %v", got)
	}

	k.admin("rotate", "pause")
	k.rejectSecret()
	k.beRefused()
	for _, name := range []string{"RotationPaused", "CallersRefused", "RequestsDenied"} {
		k.await(`ALERTS{alertname="Chancery` + name + `"}`)
	}
	k.await(`ALERTS{alertname="ChancerySDSRejected", alertstate="firing", instance="web"}`)
	k.checkQueries()
	k.checkFindings()

	k.APIServer().Kill()
	k.await(`count(ALERTS{alertname="ChanceryWatchLost"}) == 2`)
}

// checkFindings spoils a file of a server and one of an agent. Only doctor's checks notice these.
func (k *monitoredCluster) checkFindings() {
	k.await(`count(chancery_findings{code="unchecked"} == 0) == 4`)
	k.await(`sum(chancery_server_nodes_connected) == 1`)
	k.Write(k.T, "web.token", "no token")
	if err := os.Chmod(k.Path("chancery-1/server.yaml"), 0o666); err != nil {
		k.Fatal(err)
	}
	k.await(`ALERTS{alertname="ChanceryFinding", job="chancery-agent", code="token.unusable", severity="critical"}`)
	k.await(`ALERTS{alertname="ChanceryFinding", job="chancery-server", code="file.writable", severity="warning"}`)
}

// ofFleets matches the metrics that need a parent or a downstream cluster. The tests of server check those.
var ofFleets = regexp.MustCompile(`chancery_ca_(parent_up|downstream_)`)

// rejectSecret acts as a proxy that rejects its certificate.
func (k *monitoredCluster) rejectSecret() {
	conn := must(grpc.NewClient("unix://"+k.Path("web.sock"), grpc.WithTransportCredentials(insecure.NewCredentials())))
	k.Cleanup(func() { conn.Close() })
	stream := must(secret.NewSecretDiscoveryServiceClient(conn).StreamSecrets(k.Context()))
	const typeURL = "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret"
	names := []string{"default"}
	if err := stream.Send(&discovery.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: names}); err != nil {
		k.Fatal(err)
	}
	if err := stream.Send(&discovery.DiscoveryRequest{TypeUrl: typeURL, ResourceNames: names,
		ResponseNonce: must(stream.Recv()).GetNonce(), ErrorDetail: &status.Status{Message: "rejected"}}); err != nil {
		k.Fatal(err)
	}
}

// beRefused calls the node agent from outside a pod, and starts an agent that asks for another account's identity.
func (k *monitoredCluster) beRefused() {
	out, _ := k.Command(k.T, "svid", "fetch", "--socket", k.Path("run/agent.sock")).CombinedOutput()
	if !strings.Contains(out, "not_in_a_pod") {
		k.Errorf("the node agent did not refuse the test: %s", out)
	}
	k.WriteYAML(k.T, "misconfigured.yaml", tree{
		"servers": k.servers, "serverRoots": k.Path("chancery-0/roots.pem"), "tokenFile": k.Path("web.token"),
		"cluster": "Kubernetes", "socket": k.Path("other.sock"), "metrics": "127.0.0.1:0",
		"identity": "spiffe://cluster.local/ns/default/sa/other",
	})
	k.Start(k.T, "agent", "misconfigured.yaml")
}

// checkQueries checks the rules and the dashboard against what Prometheus has scraped.
func (k *monitoredCluster) checkQueries() {
	for _, r := range rulesOf(k.T, k.objects).all() {
		if strings.Contains(r.Expr, "kube_cronjob_") { // of kube-state-metrics, which does not run here
			continue
		}
		if ofFleets.MatchString(r.Expr) || r.Alert == "ChanceryFinding" { // whose series exist only with a finding
			continue
		}
		if err := k.exists(r.Expr, r.Annotations["summary"]); err != nil {
			k.Errorf("%s: %v", r.Alert, err)
		}
	}
	type panel struct {
		Type, Title string
		Targets     []struct{ Expr, LegendFormat string }
	}
	dashboard := k.objects["ConfigMap/chancery-dashboard"].Data["chancery.json"]
	panels := decode[struct{ Panels []panel }](k.T, []byte(dashboard)).Panels
	if len(panels) == 0 {
		k.Error("the dashboard has no panels")
	}
	for _, p := range panels {
		if (p.Type == "row") != (len(p.Targets) == 0) {
			k.Errorf("panel %q has %d queries", p.Title, len(p.Targets))
		}
		for _, target := range p.Targets {
			expr := strings.ReplaceAll(target.Expr, "$__rate_interval", "1m")
			if ofFleets.MatchString(expr) {
				must(k.query(expr))
				continue
			}
			k.await(strings.TrimSuffix(expr, " > 0")) // that filter hides healthy series
			if err := k.exists(expr, target.LegendFormat); err != nil {
				k.Errorf("panel %q: %v", p.Title, err)
			}
		}
	}
	for _, bad := range [][2]string{
		{`rate(chancery_nothing[1m])`}, {`up{job="none"}`}, {`up{none!="a"}`}, {`sum by (none) (up)`}, {`sum(up`},
		{`up`, `{{ $labels.none }}`}, {`up`, `{{none}}`},
	} {
		if k.exists(bad[0], bad[1]) == nil {
			k.Errorf("the check accepts %q", bad)
		}
	}
}

// exists checks that an expression runs, that each of its selectors matches a series, and that those series have the
// labels that the expression and a template name.
func (k *monitoredCluster) exists(expr, template string) error {
	if _, err := k.query(expr); err != nil {
		return err
	}
	names := parse(expr)
	for _, m := range templateLabel.FindAllStringSubmatch(template, -1) {
		names.labels = append(names.labels, m[1])
	}
	var all []labels
	for _, s := range names.selectors {
		series, err := k.query(s)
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
