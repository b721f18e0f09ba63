package monitoring

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/health"
)

func ruleNamed(rules []rule, name string) rule {
	if i := slices.IndexFunc(rules, func(r rule) bool { return r.Alert == name }); i >= 0 {
		return rules[i]
	}
	return rule{}
}

func TestAFindingIsLeftOnlyToAnAlertThatIsAsSevere(t *testing.T) {
	rules := decode[ruleFile](t, must(os.ReadFile(chart+"/files/alerts.yaml"))).all()
	expr := ruleNamed(rules, "ChanceryFinding").Expr
	clauses := regexp.MustCompile(`unless \(chancery_findings\{code=~?"([^"]+)"(, severity="warning")?\}\s+`+
		`and on \(\) ALERTS\{alertname=~?"([^"]+)"(, state="invalid")?\}\)`).FindAllStringSubmatch(expr, -1)
	if len(clauses) == 0 || len(clauses) != strings.Count(expr, "unless") {
		t.Fatalf("%d clauses have the expected form in %s", len(clauses), expr)
	}
	oneIsUnready := []string{"ChanceryServerNotReady", "ChanceryAgentDown"}
	for _, c := range clauses {
		for code := range strings.SplitSeq(c[1], "|") {
			if !slices.ContainsFunc(health.Catalogue, func(e health.Entry) bool { return e.ID == code }) {
				t.Errorf("there is no finding %s", code)
			}
		}
		for name := range strings.SplitSeq(c[3], "|") {
			switch severity := ruleNamed(rules, name).Labels["severity"]; {
			case severity == "":
				t.Errorf("there is no alert %s", name)
			case severity == criticalIfInvalid && c[4] != "":
			case severity != "critical" && c[2] == "" && !slices.Contains(oneIsUnready, name):
				t.Errorf("the warning %s hides %s also when that is critical", name, c[1])
			}
		}
	}
}

func TestIgnoredFindings(t *testing.T) {
	objects := render(t, withOperator, "--set", "monitoring.alerts.ignoredFindings={crl.off,unchecked}")
	const want = `chancery_findings{code!="crl.off", code!="unchecked", code!="certificate.ending"} > 0`
	if expr := ruleNamed(rulesOf(t, objects).all(), "ChanceryFinding").Expr; !strings.Contains(expr, want) {
		t.Errorf("got %s, want it to have %s", expr, want)
	}
}

// The test with a real Prometheus does not have every metric.
func TestRulesAndDashboardNameOnlyMetricsThatExist(t *testing.T) {
	reference := string(must(os.ReadFile("../../docs/reference/metrics.md")))
	for _, file := range []string{"alerts.yaml", "dashboard.json"} {
		text := string(must(os.ReadFile(chart + "/files/" + file)))
		for _, name := range regexp.MustCompile(`chancery_\w+`).FindAllString(text, -1) {
			name = strings.TrimSuffix(strings.TrimSuffix(name, "_bucket"), "_count") // of a histogram
			if !strings.Contains(reference, "`"+name+"`") {
				t.Errorf("%s names %s, which is no metric", file, name)
			}
		}
	}
}
