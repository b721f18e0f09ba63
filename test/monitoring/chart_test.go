package monitoring

import (
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	chart = "../../deploy/helm/chancery"
	// withOperator makes Helm render for a cluster with the Prometheus Operator.
	withOperator = "--api-versions=monitoring.coreos.com/v1/ServiceMonitor,monitoring.coreos.com/v1/PrometheusRule"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func decode[T any](t *testing.T, data []byte) (v T) {
	t.Helper()
	if err := yaml.Unmarshal(data, &v); err != nil {
		t.Fatalf("%v in:\n%s", err, data)
	}
	return v
}

type labels = map[string]string

type object struct {
	Kind     string
	Metadata struct {
		Name, Namespace string
		Labels          labels
	}
	Data map[string]string
	text []byte
}

func spec[T any](t *testing.T, o object) T { return decode[struct{ Spec T }](t, o.text).Spec }

func helmTemplate(t *testing.T, flags ...string) process.Command {
	t.Helper()
	flags = append([]string{"--no-hooks", "--set", "monitoring.enabled=true"}, flags...)
	return installation.HelmTemplate(t, "ca", flags...)
}

// render returns the chart's objects by KIND/NAME, with monitoring enabled.
func render(t *testing.T, args ...string) map[string]object {
	t.Helper()
	all := map[string]object{}
	for text := range strings.SplitSeq(helmTemplate(t, args...).Must(), "\n---\n") {
		o := decode[object](t, []byte(text))
		o.text = []byte(text)
		all[o.Kind+"/"+o.Metadata.Name] = o
	}
	return all
}

func TestObjectsFollowValuesAndCRDs(t *testing.T) {
	const (
		dashboard = "ConfigMap/chancery-dashboard "
		rules     = "PrometheusRule/chancery "
		services  = "Service/chancery-agent-metrics Service/chancery-server-metrics "
		monitors  = "ServiceMonitor/chancery-agent ServiceMonitor/chancery-server"
	)
	base := render(t, withOperator, "--set", "monitoring.enabled=false")
	for args, want := range map[string]string{
		"":                                      dashboard + services,
		withOperator:                            dashboard + rules + services + monitors,
		withOperator + " --set monitoring=null": "",
		withOperator + " --set monitoring.alerts.enabled=false,monitoring.dashboard.enabled=false": services + monitors,
		withOperator + " --set agent.enabled=false": dashboard + rules +
			"Service/chancery-server-metrics ServiceMonitor/chancery-server",
	} {
		got := render(t, strings.Fields(args)...)
		// A rendered Job's name follows the values.
		maps.DeleteFunc(got, func(name string, o object) bool { return base[name].Kind != "" || o.Kind == "Job" })
		if names := slices.Sorted(maps.Keys(got)); !slices.Equal(names, strings.Fields(want)) {
			t.Errorf("%s: got %q, want %s", args, names, want)
		}
	}
}

func TestValues(t *testing.T) {
	plain := render(t, withOperator)
	rules := decode[ruleFile](t, must(os.ReadFile(chart+"/files/alerts.yaml")))
	if !reflect.DeepEqual(rulesOf(t, plain), rules) ||
		strings.TrimSpace(plain["ConfigMap/chancery-dashboard"].Data["chancery.json"]) !=
			strings.TrimSpace(string(must(os.ReadFile(chart+"/files/dashboard.json")))) {
		t.Error("with default values, the rules or the dashboard differ from the plain files")
	}
	all := render(t, withOperator, "--set", "monitoring.labels.release=p,monitoring.alerts.labels.team=mesh,"+
		"monitoring.alerts.disabled={ChanceryDiskLow},monitoring.dashboard.namespace=grafana,agent.enabled=false")
	for _, name := range []string{"PrometheusRule/chancery", "ServiceMonitor/chancery-server"} {
		if got := all[name].Metadata.Labels; got["release"] != "p" {
			t.Errorf("%s has the labels %v", name, got)
		}
	}
	m := all["ConfigMap/chancery-dashboard"].Metadata
	if m.Namespace != "grafana" || m.Labels["grafana_dashboard"] != "1" {
		t.Errorf("the dashboard has the metadata %v", m)
	}
	want := slices.DeleteFunc(rules.all(), func(r rule) bool {
		r.Labels["team"] = "mesh"
		return r.Alert == "ChanceryDiskLow" || r.Alert == "ChanceryAgentsAbsent"
	})
	if got := rulesOf(t, all).all(); !reflect.DeepEqual(got, want) {
		t.Errorf("got the rules %v, want %v", got, want)
	}
	for value, want := range map[string]string{
		"alerts.disabled={ChanceryDisk}": "no alert is named ChanceryDisk;", "alerts.labels.a-b=c": "a-b",
		"alerts.runbookURL=alerts.md": "runbookURL", "interval=10m": "interval",
		"alerts.ignoredFindings={crl.*}": "ignoredFindings",
	} {
		helm := helmTemplate(t, "--set", "monitoring."+value)
		if out, err := helm.CombinedOutput(); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: want an error with %q, got %v: %.300s", value, want, err, out)
		}
	}
}

type selector struct{ MatchLabels labels }

// Follows each ServiceMonitor through its Service, pod and NetworkPolicy to the address in the program's config.
func TestMonitorsReachTheMetrics(t *testing.T) {
	all := render(t, withOperator)
	for job, workload := range map[string]string{
		"chancery-server": "StatefulSet/chancery", "chancery-agent": "DaemonSet/chancery-agent",
	} {
		monitor := spec[struct {
			JobLabel          string
			NamespaceSelector struct{ MatchNames []string }
			Selector          selector
			Endpoints         []struct{ Port string }
		}](t, all["ServiceMonitor/"+job])
		object := all["Service/"+job+"-metrics"]
		name := all[workload].Metadata.Name
		service := spec[struct {
			PublishNotReadyAddresses bool
			Selector                 labels
			Ports                    []struct{ Name, TargetPort string }
		}](t, object)
		pods := spec[struct {
			Selector selector
			Template struct {
				Spec struct{ Containers []struct{ Ports []labels } }
			}
		}](t, all[workload])
		ports := pods.Template.Spec.Containers[0].Ports
		port := ports[slices.IndexFunc(ports, func(p labels) bool { return p["name"] == service.Ports[0].TargetPort })]
		config := all["ConfigMap/"+name].Data[strings.TrimPrefix(job, "chancery-")+".yaml"]
		for what, ok := range map[string]bool{
			"job label": object.Metadata.Labels[monitor.JobLabel] == job,
			"namespace": slices.Equal(monitor.NamespaceSelector.MatchNames, []string{object.Metadata.Namespace}) &&
				object.Metadata.Namespace == all[workload].Metadata.Namespace,
			"Service selector": maps.Equal(monitor.Selector.MatchLabels, labels{monitor.JobLabel: job}),
			"pod selector":     maps.Equal(service.Selector, pods.Selector.MatchLabels),
			"unready pods":     service.PublishNotReadyAddresses,
			"port name":        monitor.Endpoints[0].Port == service.Ports[0].Name,
			"address":          decode[struct{ Metrics string }](t, []byte(config)).Metrics == ":"+port["containerPort"],
			"NetworkPolicy": strings.Contains(string(all["NetworkPolicy/"+name].text),
				`"monitoring"}`+"\n    ports: [{protocol: TCP, port: "+port["containerPort"]+"}]"),
		} {
			if !ok {
				t.Errorf("%s: mismatch in %s", job, what)
			}
		}
	}
}
