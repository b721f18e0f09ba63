package monitoring

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

const timeout = process.Timeout

type tree = map[string]any

// world is an API server, two servers and a node agent with the chart's configuration and permissions, a sidecar agent,
// and a Prometheus with the chart's rules.
type world struct {
	*testing.T
	objects    map[string]object
	api        *apiserver.Server
	bin, dir   string
	servers    []string
	targets    map[string][]tree // static configs, by job
	prometheus string
}

func newWorld(t *testing.T) *world {
	prometheus := process.Tool(t, "prometheus/usr/bin/prometheus")
	w := &world{T: t, bin: testenv.Binary(t), targets: map[string][]tree{}, prometheus: process.FreeAddr(t)}
	w.dir = must(os.MkdirTemp("", "monitoring")) // short enough for sockets
	t.Cleanup(func() { os.RemoveAll(w.dir) })
	w.objects = render(t, withOperator, "--set", "mesh.enabled=true,mesh.injection.enabled=false",
		"--set", "cluster.issuer="+apiserver.Issuer, "--set-json", `mesh.config.ztunnel={}`,
		"--set", "monitoring.alerts.ignoredFindings={place.volatile}") // the temporary directory may be a tmpfs
	w.api = apiserver.Start(t, "")
	kubeconfig := w.applyRBAC()
	defaults := render(t, "--set", "cluster.issuer="+apiserver.Issuer)
	run(t, w.bin, "authority", "init", "-c", w.serverConfig("chancery-0", defaults, w.api.AdminKubeconfig))
	// Some metrics exist only with the mesh, and some only without it.
	for i, objects := range []map[string]object{defaults, w.objects} {
		name := fmt.Sprint("chancery-", i)
		w.servers = append(w.servers, w.start("server", name, w.serverConfig(name, objects, kubeconfig)).Listen)
	}
	w.startAgents()

	var jobs []tree
	for job, targets := range w.targets {
		jobs = append(jobs, tree{"job_name": job, "static_configs": targets})
	}
	config := write(t, w.dir, "prometheus.yaml", tree{
		"global":     tree{"scrape_interval": "1s", "evaluation_interval": "1s"},
		"rule_files": []string{write(t, w.dir, "alerts.yaml", rulesOf(t, w.objects))}, "scrape_configs": jobs,
	})
	process.Start(t, process.Config{Name: "prometheus", Path: prometheus, Args: []string{
		"--config.file", config, "--storage.tsdb.path", w.path("tsdb"), "--web.listen-address", w.prometheus,
	}}).WaitHTTP(t, timeout, "http://"+w.prometheus+"/-/ready")
	return w
}

func (w *world) path(names ...string) string { return filepath.Join(w.dir, filepath.Join(names...)) }

func (w *world) kubectl(args ...string) string {
	w.Helper()
	return run(w.T, process.Tool(w.T, "kubernetes/bin/kubectl"),
		append(args, "--kubeconfig", w.api.AdminKubeconfig, "--cache-dir", w.dir)...)
}

// applyRBAC returns a kubeconfig of the servers' service account.
func (w *world) applyRBAC() string {
	var objects []string
	for _, name := range []string{"ca", "chancery-state", "chancery-backups", "chancery-agents"} {
		objects = append(objects, "{apiVersion: v1, kind: Namespace, metadata: {name: "+name+"}}")
	}
	for _, o := range w.objects {
		if o.Kind == "ServiceAccount" || strings.Contains(o.Kind, "Role") {
			objects = append(objects, string(o.text))
		}
	}
	w.kubectl("apply", "-f", write(w.T, w.dir, "rbac.yaml", "---\n"+strings.Join(objects, "\n---\n")))
	token := must(w.api.RequestToken(w.Context(), "ca", "chancery", authenticationv1.TokenRequestSpec{}))
	if err := w.api.WriteKubeconfig(w.path("kubeconfig"), &clientcmdapi.AuthInfo{Token: token}); err != nil {
		w.Fatal(err)
	}
	return w.path("kubeconfig")
}

// localize moves a config out of its pod: to loopback addresses, and to a kubeconfig.
func (w *world) localize(config any, kubeconfig string) {
	switch v := config.(type) {
	case []any:
		for _, item := range v {
			w.localize(item, kubeconfig)
		}
	case tree:
		for key, value := range v {
			switch key {
			case "listen", "metrics":
				v[key] = process.FreeAddr(w.T)
			case "inCluster":
				v[key] = false
				v["kubeconfig"] = kubeconfig
			default:
				w.localize(value, kubeconfig)
			}
		}
	}
}

func (w *world) serverConfig(name string, objects map[string]object, kubeconfig string) string {
	c := decode[tree](w.T, []byte(objects["ConfigMap/chancery"].Data["server.yaml"]))
	w.localize(c, kubeconfig)
	c["auditLog"] = "audit.jsonl"
	c["issuanceLog"] = "log"
	c["adminListen"] = process.FreeAddr(w.T)
	maps.Copy(c["state"].(tree), tree{"sealingKey": w.path("state.key"), "replica": name})
	if err := os.MkdirAll(w.path(name), 0o700); err != nil {
		w.Fatal(err)
	}
	return write(w.T, w.path(name), "server.yaml", c)
}

func (w *world) token(namespace, name string) string {
	pod := apiserver.NewPod(name, name, "node")
	pod.Namespace = namespace
	return write(w.T, w.dir, name+".token", must(w.api.PodToken(w.Context(), must(w.api.CreatePod(w.Context(), pod)))))
}

func (w *world) startAgents() {
	c := decode[tree](w.T, []byte(w.objects["ConfigMap/chancery-agent"].Data["agent.yaml"]))
	c["servers"] = w.servers
	c["serverRoots"] = w.path("chancery-0", "roots.pem")
	sidecar := maps.Clone(c)
	delete(sidecar, "node")
	maps.Copy(sidecar, tree{
		"tokenFile": w.token("default", "web"), "socket": w.path("web.sock"), "metrics": process.FreeAddr(w.T),
		"identity": "spiffe://cluster.local/ns/default/sa/web",
	})
	w.start("agent", "web", write(w.T, w.dir, "web.yaml", sidecar))
	if err := os.Mkdir(w.path("run"), 0o755); err != nil {
		w.Fatal(err)
	}
	maps.Copy(c, tree{
		"tokenFile": w.token("chancery-agents", "chancery-agent"), "socket": w.path("run", "agent.sock"),
		"metrics": process.FreeAddr(w.T), "node": tree{"stateDir": w.path("node")},
		"cache": tree{"keyFile": w.path("cache.key")},
	})
	w.start("agent", "chancery-agent", write(w.T, w.dir, "agent.yaml", c))
}

type addresses struct{ Listen, Metrics string }

// start runs a server or an agent, and makes it a target with the labels that a ServiceMonitor would give it.
func (w *world) start(command, name, config string) addresses {
	a := decode[addresses](w.T, must(os.ReadFile(config)))
	process.Start(w.T, process.Config{Name: name, Path: w.bin, Args: []string{command, "-c", config}}).
		WaitHTTP(w.T, timeout, "http://"+a.Metrics+"/readyz")
	job := "chancery-" + command
	w.targets[job] = append(w.targets[job], tree{"targets": []string{a.Metrics}, "labels": labels{
		"namespace": w.objects["Service/"+job+"-metrics"].Metadata.Namespace,
		"pod":       name, "instance": name, "node": "node",
	}})
	return a
}

func (w *world) admin(args ...string) {
	w.Helper()
	run(w.T, w.bin, append(args, "-c", w.path("chancery-0", "server.yaml"))...)
}

// query returns the labels of the series that an expression yields now.
func (w *world) query(expr string) (series []labels, err error) {
	body, err := process.HTTPGet(http.DefaultClient, "http://"+w.prometheus+"/api/v1/query?query="+url.QueryEscape(expr))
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
func (w *world) await(expr string) {
	w.Helper()
	process.Eventually(w.T, timeout, expr, func() error {
		series, err := w.query(expr)
		if err == nil && len(series) == 0 {
			alerts, _ := w.query("ALERTS")
			return fmt.Errorf("no result; the alerts are %v", alerts)
		}
		return err
	})
}

// awaitEvaluation waits until every rule has been evaluated without error after this call began.
func (w *world) awaitEvaluation() {
	w.Helper()
	began := time.Now()
	process.Eventually(w.T, timeout, "the rules are evaluated", func() error {
		body, err := process.HTTPGet(http.DefaultClient, "http://"+w.prometheus+"/api/v1/rules")
		if err != nil {
			return err
		}
		type state struct {
			Name, Health, LastError string
			LastEvaluation          time.Time
		}
		for _, g := range decode[struct {
			Data struct{ Groups []struct{ Rules []state } }
		}](w.T, body).Data.Groups {
			for _, r := range g.Rules {
				if r.Health != "ok" || r.LastEvaluation.Before(began) {
					return fmt.Errorf("%+v", r)
				}
			}
		}
		return nil
	})
}
