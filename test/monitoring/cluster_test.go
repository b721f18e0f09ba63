package monitoring

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

const timeout = process.Timeout

type tree = map[string]any

// monitoredCluster is an API server, two servers and a node agent with the chart's configuration and permissions, a
// sidecar agent, and a Prometheus with the chart's rules.
type monitoredCluster struct {
	*testing.T
	installation.Cluster
	objects    map[string]object
	servers    []string
	targets    map[string][]tree // static configs, by job
	prometheus string
}

func newMonitoredCluster(t *testing.T) *monitoredCluster {
	prometheus := process.Tool(t, "prometheus/usr/bin/prometheus")
	k := &monitoredCluster{T: t, Cluster: installation.NewCluster(t), targets: map[string][]tree{}}
	k.prometheus = process.FreeAddr(t)
	k.objects = render(t, withOperator, "--set", "mesh.enabled=true,mesh.injection.enabled=false",
		"--set", "cluster.issuer="+apiserver.Issuer, "--set-json", `mesh.config.ztunnel={}`,
		"--set", "monitoring.alerts.ignoredFindings={place.volatile}") // the temporary directory may be a tmpfs
	kubeconfig := k.applyRBAC()
	defaults := render(t, "--set", "cluster.issuer="+apiserver.Issuer)
	k.WriteYAML(t, "chancery-0/server.yaml", k.serverConfig("chancery-0", defaults, k.AdminKubeconfig))
	k.admin("authority", "init")
	// Some metrics exist only with the mesh, and some only without it.
	for i, objects := range []map[string]object{defaults, k.objects} {
		name := fmt.Sprint("chancery-", i)
		config := k.serverConfig(name, objects, kubeconfig)
		k.startTarget("server", name, name+"/server.yaml", config)
		k.servers = append(k.servers, config["listen"].(string))
	}
	k.startAgents()

	var jobs []tree
	for job, targets := range k.targets {
		jobs = append(jobs, tree{"job_name": job, "static_configs": targets})
	}
	config := k.WriteYAML(t, "prometheus.yaml", tree{
		"global":     tree{"scrape_interval": "1s", "evaluation_interval": "1s"},
		"rule_files": []string{k.WriteYAML(t, "alerts.yaml", rulesOf(t, k.objects))}, "scrape_configs": jobs,
	})
	process.Start(t, process.Config{Name: "prometheus", Path: prometheus, Args: []string{
		"--config.file", config, "--storage.tsdb.path", k.Path("tsdb"), "--web.listen-address", k.prometheus,
	}}).WaitHTTP(t, timeout, "http://"+k.prometheus+"/-/ready")
	return k
}

// applyRBAC returns a kubeconfig of the servers' service account.
func (k *monitoredCluster) applyRBAC() string {
	var objects []string
	for _, name := range []string{"ca", "chancery-state", "chancery-backups", "chancery-agents"} {
		objects = append(objects, "{apiVersion: v1, kind: Namespace, metadata: {name: "+name+"}}")
	}
	for _, o := range k.objects {
		if o.Kind == "ServiceAccount" || strings.Contains(o.Kind, "Role") {
			objects = append(objects, string(o.text))
		}
	}
	k.Apply(k.T, "---\n"+strings.Join(objects, "\n---\n"))
	return k.WriteServerKubeconfig(k.T, "ca")
}

// localize moves a config out of its pod: to loopback addresses, and to a kubeconfig.
func (k *monitoredCluster) localize(config any, kubeconfig string) {
	switch v := config.(type) {
	case []any:
		for _, item := range v {
			k.localize(item, kubeconfig)
		}
	case tree:
		for key, value := range v {
			switch key {
			case "listen", "metrics":
				v[key] = process.FreeAddr(k.T)
			case "inCluster":
				v[key] = false
				v["kubeconfig"] = kubeconfig
			default:
				k.localize(value, kubeconfig)
			}
		}
	}
}

func (k *monitoredCluster) serverConfig(name string, objects map[string]object, kubeconfig string) tree {
	c := decode[tree](k.T, []byte(objects["ConfigMap/chancery"].Data["server.yaml"]))
	k.localize(c, kubeconfig)
	c["auditLog"] = "audit.jsonl"
	c["issuanceLog"] = "log"
	c["adminListen"] = process.FreeAddr(k.T)
	maps.Copy(c["state"].(tree), tree{"sealingKey": k.Path("state.key"), "replica": name})
	return c
}

func (k *monitoredCluster) token(namespace, name string) string {
	pod := apiserver.NewPod(name, name, "node")
	pod.Namespace = namespace
	return k.WritePodToken(k.T, name+".token", pod)
}

func (k *monitoredCluster) startAgents() {
	c := decode[tree](k.T, []byte(k.objects["ConfigMap/chancery-agent"].Data["agent.yaml"]))
	c["servers"] = k.servers
	c["serverRoots"] = k.Path("chancery-0/roots.pem")
	sidecar := maps.Clone(c)
	delete(sidecar, "node")
	maps.Copy(sidecar, tree{
		"tokenFile": k.token("default", "web"), "socket": k.Path("web.sock"), "metrics": process.FreeAddr(k.T),
		"identity": "spiffe://cluster.local/ns/default/sa/web",
	})
	k.startTarget("agent", "web", "web.yaml", sidecar)
	if err := os.Mkdir(k.Path("run"), 0o755); err != nil {
		k.Fatal(err)
	}
	maps.Copy(c, tree{
		"tokenFile": k.token("chancery-agents", "chancery-agent"), "socket": k.Path("run/agent.sock"),
		"metrics": process.FreeAddr(k.T), "node": tree{"stateDir": k.Path("node")},
		"cache": tree{"keyFile": k.Path("cache.key")},
	})
	k.startTarget("agent", "chancery-agent", "agent.yaml", c)
}

// startTarget runs a server or an agent, and makes it a target with the labels that a ServiceMonitor would give it.
func (k *monitoredCluster) startTarget(command, name, file string, config tree) {
	metrics := config["metrics"].(string)
	k.WriteYAML(k.T, file, config)
	k.Start(k.T, command, file).WaitReady(k.T, metrics)
	job := "chancery-" + command
	k.targets[job] = append(k.targets[job], tree{"targets": []string{metrics}, "labels": labels{
		"namespace": k.objects["Service/"+job+"-metrics"].Metadata.Namespace,
		"pod":       name, "instance": name, "node": "node",
	}})
}

func (k *monitoredCluster) admin(args ...string) {
	k.Helper()
	k.Command(k.T, append(args, "-c", k.Path("chancery-0/server.yaml"))...).Must()
}

// query returns the labels of the series that an expression yields now.
func (k *monitoredCluster) query(expr string) (series []labels, err error) {
	body, err := process.HTTPGet(http.DefaultClient, "http://"+k.prometheus+"/api/v1/query?query="+url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	var response struct {
		Data struct{ Result []struct{ Metric labels } }
	}
	err = json.Unmarshal(body, &response)
	for _, r := range response.Data.Result {
		series = append(series, r.Metric)
	}
	return series, err
}

// await waits until an expression yields something.
func (k *monitoredCluster) await(expr string) {
	k.Helper()
	process.Eventually(k.T, timeout, expr, func() error {
		series, err := k.query(expr)
		if err == nil && len(series) == 0 {
			alerts, _ := k.query("ALERTS")
			return fmt.Errorf("no result; the alerts are %v", alerts)
		}
		return err
	})
}

// awaitEvaluation waits until every rule has been evaluated without error after this call began.
func (k *monitoredCluster) awaitEvaluation() {
	k.Helper()
	began := time.Now()
	process.Eventually(k.T, timeout, "the rules are evaluated", func() error {
		body, err := process.HTTPGet(http.DefaultClient, "http://"+k.prometheus+"/api/v1/rules")
		if err != nil {
			return err
		}
		type state struct {
			Name, Health, LastError string
			LastEvaluation          time.Time
		}
		for _, g := range decode[struct {
			Data struct{ Groups []struct{ Rules []state } }
		}](k.T, body).Data.Groups {
			for _, r := range g.Rules {
				if r.Health != "ok" || r.LastEvaluation.Before(began) {
					return fmt.Errorf("%+v", r)
				}
			}
		}
		return nil
	})
}
