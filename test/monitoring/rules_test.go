package monitoring

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

// criticalIfInvalid is the severity of ChanceryWorkloadsStale.
const criticalIfInvalid = `{{ if eq $labels.state "invalid" }}critical{{ else }}warning{{ end }}`

type rule struct {
	Alert       string `json:"alert"`
	Expr        string `json:"expr"`
	For         string `json:"for,omitempty"`
	Labels      labels `json:"labels"`
	Annotations labels `json:"annotations"`
}

type ruleFile struct {
	Groups []struct {
		Name  string `json:"name"`
		Rules []rule `json:"rules"`
	} `json:"groups"`
}

func (f ruleFile) all() (rules []rule) {
	for _, g := range f.Groups {
		rules = append(rules, g.Rules...)
	}
	return rules
}

func rulesOf(t *testing.T, objects map[string]object) ruleFile {
	return spec[ruleFile](t, objects["PrometheusRule/chancery"])
}

func TestPromtool(t *testing.T) {
	t.Parallel()
	promtool := process.Tool(t, "prometheus/usr/bin/promtool")
	files := installation.Installation{Dir: t.TempDir()}
	objects := render(t, withOperator, "--set", "monitoring.alerts.runbookURL=http://docs.test/alerts")
	rendered := files.WriteYAML(t, "all.yaml", spec[any](t, objects["PrometheusRule/chancery"]))
	process.NewCommand(t, promtool, "check", "rules", "--lint-fatal", rendered, chart+"/files/alerts.yaml").Must()
	together := files.Write(t, "together.yaml", string(must(os.ReadFile("testdata/together.yaml"))))
	process.NewCommand(t, promtool, "test", "rules", together).Must()
	for _, group := range rulesOf(t, objects).Groups { // one at a time, because every case evaluates every rule
		cases := must(os.ReadFile("testdata/" + group.Name + ".yaml"))
		files.WriteYAML(t, "alerts.yaml", tree{"groups": []any{group}})
		process.NewCommand(t, promtool, "test", "rules", files.Write(t, "cases.yaml", string(cases))).Must()
		fires, silent := covered(t, cases)
		for _, r := range group.Rules {
			if !fires[r.Alert] || !silent[r.Alert] {
				t.Errorf("%s needs a firing and a silent case", r.Alert)
			}
		}
		if len(silent) != len(group.Rules) {
			t.Errorf("%s has %d alerts, but its cases name %d", group.Name, len(group.Rules), len(silent))
		}
	}
}

// covered returns the alerts that a promtool test file expects to fire, and to be silent.
func covered(t *testing.T, cases []byte) (fires, silent map[string]bool) {
	type test struct {
		Checks []struct {
			Alertname string
			Expected  []any `json:"exp_alerts"`
		} `json:"alert_rule_test"`
	}
	fires = map[string]bool{}
	silent = map[string]bool{}
	for _, test := range decode[struct{ Tests []test }](t, cases).Tests {
		for _, c := range test.Checks {
			if len(c.Expected) > 0 {
				fires[c.Alertname] = true
			} else {
				silent[c.Alertname] = true
			}
		}
	}
	return fires, silent
}

func TestEveryAlertHasARunbook(t *testing.T) {
	page := string(must(os.ReadFile("../../docs/reference/alerts.md")))
	rules := decode[ruleFile](t, must(os.ReadFile(chart+"/files/alerts.yaml"))).all()
	for _, r := range rules {
		severity := r.Labels["severity"]
		if severity == "{{ $labels.severity }}" || severity == criticalIfInvalid {
			severity = "warning or critical"
		}
		if !slices.Contains([]string{"warning", "critical", "warning or critical"}, severity) || r.Annotations["summary"] == "" {
			t.Errorf("%s lacks a severity or a summary", r.Alert)
		}
		if url := r.Annotations["runbook_url"]; !strings.HasSuffix(url, "/docs/reference/alerts.md#"+strings.ToLower(r.Alert)) {
			t.Errorf("%s links to %s", r.Alert, url)
		}
		section := regexp.MustCompile(`\n### ` + r.Alert + `\n\n(?i:` + severity + `)[\s\S]+?- Check: [\s\S]+?- Fix: `)
		if text := section.FindString(page); text == "" || strings.Count(text, "\n#") != 1 {
			t.Errorf("docs/reference/alerts.md has no section %s with its severity, a check and a fix", r.Alert)
		}
	}
	if n := strings.Count(page, "\n### "); n != len(rules) {
		t.Errorf("docs/reference/alerts.md has %d runbooks for %d alerts", n, len(rules))
	}
}
