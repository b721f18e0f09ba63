package compat

import (
	"encoding/json"
	"flag"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/test/process"
)

var recordTo = flag.String("record", "", "end each case of TestStored at its hand-over, and write its fixture below "+
	"this `directory`")

func recording() bool { return *recordTo != "" }

// record writes the fixture of a case, and ends the case.
func (u upgrade) record() {
	m := manifest{Time: time.Now().UTC(), UID: os.Getuid()}
	a := newArchive(u.T)
	names := slices.Sorted(maps.Keys(u.sites))
	for _, name := range names {
		a.addDir(name, u.sites[name].dir)
	}
	config, _ := os.ReadFile(u.old.path("server.yaml")) // some cases have no server
	if match := postgresURL.FindSubmatch(config); match != nil {
		m.Postgres = u.dumpPostgres(string(match[1]))
	}
	if match := kubeconfigPath.FindSubmatch(config); match != nil {
		m.Kubernetes = u.dumpKubernetes(string(match[1]))
	}
	for _, name := range names {
		s := u.sites[name]
		m.Sites = append(m.Sites, recordedSite{name, s.dir, slices.Sorted(maps.Keys(s.inputs)), s.answers()})
	}
	if !u.Failed() {
		a.save(filepath.Join(*recordTo, u.version(), path.Base(u.Name())+fixtureSuffix), m)
	}
	u.Skip("recorded")
}

var (
	postgresURL    = regexp.MustCompile(`postgres: \{url: "([^"]+)"`)
	kubeconfigPath = regexp.MustCompile(`kubeconfig: "([^"]+)"`)
	notSQL         = regexp.MustCompile(`(?m)^(--|\\).*\n`) // comments, and commands of psql
)

func (u upgrade) dumpPostgres(url string) string {
	dump := exec.CommandContext(u.Context(), process.Tool(u, "postgresql"), "pg_dump", "--inserts", "--no-owner", url)
	dump.Stderr = u.Output()
	out, err := dump.Output()
	check(u.T, err)
	return notSQL.ReplaceAllString(string(out), "")
}

// storedKinds are the kinds of objects in which Chancery stores something.
var storedKinds = map[string]schema.GroupVersionResource{
	"Secret":                    {Version: "v1", Resource: "secrets"},
	"Lease":                     {Group: "coordination.k8s.io", Version: "v1", Resource: "leases"},
	"CertificateSigningRequest": {Group: "certificates.k8s.io", Version: "v1", Resource: "certificatesigningrequests"},
}

func (u upgrade) dumpKubernetes(kubeconfig string) (objects []json.RawMessage) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	check(u.T, err)
	client, err := dynamic.NewForConfig(config)
	check(u.T, err)
	for _, kind := range slices.Sorted(maps.Keys(storedKinds)) {
		all, err := client.Resource(storedKinds[kind]).List(u.Context(), metav1.ListOptions{})
		check(u.T, err)
		for _, o := range all.Items {
			if !strings.HasPrefix(o.GetName(), "apiserver-") {
				o.SetManagedFields(nil)
				data, err := o.MarshalJSON()
				check(u.T, err)
				objects = append(objects, data)
			}
		}
	}
	return objects
}

// questions are the commands that a server is asked, by a text in its config or in the names of its site's files.
var questions = map[string][]string{
	"": {
		showRoots, "authority show -o json", "trust export", "trust list -o json", "revoke list -o json",
		"rotate status -o json", "rotate plan --root -o json", "replica list -o json", "status -o json",
		"bundle-key show -o json", "log search -o json " + workloadID, "log events --event admin -o json",
	},
	"jwt:":        {"jwt keys -o json"},
	".token":      {"machine list -o json", "join-token list -o json", "registration list -o json"},
	"10s":         {"downstream list -o json"},
	"global:":     {"downstream list -o json"},
	"export":      {"downstream list -o json"},
	"spire.json":  {"spire status -o json"},
	"minted":      {"svid list -o json"},
	"policy:":     {"policy status -o json"},
	"naming:":     {"naming list -o json"},
	"mesh:":       {"mesh status -o json"},
	"federation:": {"trust show cluster.local -o json"},
}

// answers starts each of a site's programs alone, the agents first, and asks them what they have.
func (s site) answers() map[string]map[string]string {
	all := map[string]map[string]string{}
	var agents, servers []string
	for _, pattern := range []string{"*.yaml", "b/server.yaml"} {
		files, err := filepath.Glob(s.path(pattern))
		check(s.T, err)
		for _, file := range files {
			name := strings.TrimSuffix(strings.TrimPrefix(file, s.dir+"/"), ".yaml")
			if path.Base(name) == "server" {
				servers = append(servers, name)
			} else if s.metrics[name] != "" {
				agents = append(agents, name)
			}
		}
	}
	s.wrapper = nil
	for _, name := range agents {
		all[name] = s.askAgent(name)
	}
	for _, name := range servers {
		all[name] = s.askServer(name)
	}
	return all
}

func (s site) askAgent(name string) map[string]string {
	p := s.start("agent", name, "/healthz")
	defer p.Kill()
	answers := map[string]string{}
	if name == "machine" {
		const command = "svid fetch -o json --socket machine.sock"
		s.wrapper = []string{"timeout", "5"} // its cache may be empty
		if out, err := s.try(command); err == nil {
			answers[command] = abridged(out)
		}
	} else {
		time.Sleep(time.Second) // a node agent loads its pods in the background
	}
	s.addPages(answers, name, "/metrics", "/policies")
	return answers
}

// askServer returns nothing for a server that cannot start. It omits the commands that the release lacks.
func (s site) askServer(name string) map[string]string {
	p := s.launch(name, "server -c "+name+".yaml")
	defer p.Kill()
	if err := p.Await(timeout, "listens", func() error {
		conn, err := net.Dial("unix", s.path(path.Join(path.Dir(name), "admin.sock")))
		if err == nil {
			conn.Close()
		}
		return err
	}); err != nil {
		s.Log(err)
		return nil
	}
	process.Poll(5*time.Second, func() (bool, error) { // a cluster that has not joined is never ready
		_, err := process.HTTPGet(http.DefaultClient, "http://"+s.metrics[name]+"/readyz")
		return s.metrics[name] == "", err
	})
	files, err := filepath.Glob(s.path("*"))
	check(s.T, err)
	features := s.read(name+".yaml") + strings.Join(files, " ")
	answers := map[string]string{}
	for _, feature := range slices.Sorted(maps.Keys(questions)) {
		for _, command := range questions[feature] {
			if strings.Contains(features, feature) && answers[command] == "" {
				if out, _ := s.try(command + " -c " + name + ".yaml"); out != "" { // findings change the exit code
					answers[command] = abridged(out)
				}
			}
		}
	}
	s.addPages(answers, name, "/metrics")
	return answers
}

// uninformative matches the lines of a page of metrics that say nothing about stored data.
var uninformative = regexp.MustCompile(`(?m)^(#|go_|process_|grpc_|\w+_(bucket|sum|count)[{ ]).*\n`)

func (s site) addPages(answers map[string]string, name string, paths ...string) {
	for _, page := range paths {
		if body, err := process.HTTPGet(http.DefaultClient, "http://"+s.metrics[name]+page); err == nil {
			answers[page] = uninformative.ReplaceAllString(string(body), "")
		}
	}
}
