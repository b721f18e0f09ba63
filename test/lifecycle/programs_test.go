package lifecycle

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"text/template"

	"github.com/chancery-project/chancery/test/internal/hosts"
	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
)

const (
	agentSocket = "SPIFFE_ENDPOINT_SOCKET=unix:///run/chancery/agent.sock"
	peerDNSName = "peers.example.org"      // nginx can check only a server's host name
	backend     = hosts.TestAddress + ":7" // echoes for nginx, which cannot
)

// honest are the paths of the IDs that the judges accept.
var honest = []string{"go", "java", "python", "envoy", "nginx", "job"}

// program is a peer. Its name is also that of its user, and the path of its ID.
type program struct {
	name string
	host *hosts.Host
	port int // for TLS; a multiple of 100
}

func (p *program) unit() string { return "peer-" + p.name }

// portFor returns the plaintext port that p relays to another program.
func (p *program) portFor(other *program) int { return p.port + other.port/100 }

type route struct {
	Local   int
	Address string
	Port    int
}

func (s *site) programs() []*program { return append(slices.Clone(s.judges), s.intruder) }

func (s *site) program(name string) *program {
	return s.judges[slices.IndexFunc(s.judges, func(p *program) bool { return p.name == name })]
}

func (s *site) routesOf(p *program) (routes []route) {
	for _, other := range s.programs() {
		routes = append(routes, route{p.portFor(other), other.host.Address, other.port})
	}
	return routes
}

func (s *site) deployPrograms() {
	vm1 := s.machines[0]
	vm2 := s.machines[1]
	s.judges = []*program{
		{"go", vm1, 7100}, {"java", vm2, 7200}, {"python", vm1, 7300}, {"envoy", vm2, 7400}, {"nginx", vm1, 7500},
	}
	s.intruder = &program{"intruder", vm2, 7600}
	s.check(s.network.Inside(func() error {
		listener, err := net.Listen("tcp", backend)
		if err == nil {
			s.Cleanup(func() { listener.Close() })
			go serve(listener, echo)
		}
		return err
	}))
	for _, p := range s.programs() {
		p.host.Run("useradd " + p.name)
		register := fmt.Sprintf("chancery registration create --machine %s --id /%s --selector user:%[2]s", p.host.Name, p.name)
		if p != s.intruder {
			register += " --dns-name " + peerDNSName
		}
		s.server().Run(register)
	}
	for _, p := range s.programs() {
		p.host.Write("/etc/systemd/system/"+p.unit()+".service", fmt.Sprintf(
			"[Unit]\nAfter=chancery-agent.service chancery-files@%s.service\n"+
				"[Service]\nUser=%[1]s\nRuntimeDirectory=%s\nEnvironment=%s\nExecStart=%s\n"+
				"[Install]\nWantedBy=multi-user.target\n",
			p.name, p.unit(), agentSocket, s.configure(p)))
		p.host.Run("systemctl enable --now " + p.unit())
	}
	s.startTraffic()
}

// configure writes a program's settings, and returns its command line.
func (s *site) configure(p *program) (command string) {
	switch p.name {
	case "envoy":
		return s.configureEnvoy(p)
	case "nginx":
		return s.configureNginx(p)
	case "java":
		command = process.Tool(s, "java-spiffe") + " /testdata/Peer.java /etc/honest-ids"
	case "python":
		command = "python3 /testdata/peer.py /etc/honest-ids"
	case "go":
		command = "/dist/go-peer /etc/honest-ids"
	case "intruder":
		command = "/dist/go-peer /etc/all-ids"
	}
	command += fmt.Sprint(" ", p.port)
	for _, r := range s.routesOf(p) {
		command += fmt.Sprintf(" %d:%s:%d", r.Local, r.Address, r.Port)
	}
	return command
}

func (s *site) configureEnvoy(p *program) (command string) {
	const page = "integrations/envoy.md"
	const matcher = "      - san_type: URI\n        matcher: {exact: %s}\n"
	var matchers string
	for _, id := range s.ids(honest...) {
		matchers += fmt.Sprintf(matcher, id)
	}
	context := manual.Blocks(s, page, "The TLS context", "yaml")[0]
	p.host.Write("/etc/envoy.yaml", s.render("envoy.yaml.tmpl", map[string]any{
		"Port": p.port, "Routes": s.routesOf(p), "Clusters": manual.Blocks(s, page, "The cluster", "yaml")[0],
		"Context": s.replace(context, fmt.Sprintf(matcher, "spiffe://cluster.local/ns/foo/sa/web"), matchers),
	}))
	return process.Tool(s, "envoy") + " -c /etc/envoy.yaml --concurrency 1 --disable-hot-restart --log-level warning"
}

// configureNginx also starts the writer of its files.
func (s *site) configureNginx(p *program) (command string) {
	settings := manual.Blocks(s, "identities/files.md", "nginx", "nginx")[0]
	config := s.render("nginx.conf.tmpl", map[string]any{
		"Settings": s.replace(settings, "8443", fmt.Sprint(p.port)), "Routes": s.routesOf(p),
		"Peers": honest, "Backend": backend, "DNSName": peerDNSName,
	})
	p.host.Write("/etc/nginx/nginx.conf", s.replace(config, "/run/tls", "/run/chancery-files/nginx"))
	s.follow(p.host, "identities/files.md", "systemd", "sudo ", "",
		"/var/lib/postgresql/17/main/postmaster.pid", fmt.Sprint("/run/peer-nginx/pid --probe ", p.port),
		"postgres", "nginx")
	return "nginx"
}

func (s *site) render(name string, data any) string {
	indent := func(width int, text string) string {
		return strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n"+strings.Repeat(" ", width))
	}
	parsed, err := template.New(name).Funcs(template.FuncMap{"indent": indent}).ParseFiles("testdata/" + name)
	s.check(err)
	var text strings.Builder
	s.check(parsed.Execute(&text, data))
	return text.String()
}

// ids returns the IDs with these paths, in each trust domain that the programs accept.
func (s *site) ids(paths ...string) (ids []string) {
	for _, domain := range s.accepted {
		for _, path := range paths {
			ids = append(ids, "spiffe://"+domain+"/"+path)
		}
	}
	return ids
}

func (s *site) writeIDs(machine *hosts.Host) {
	for file, paths := range map[string][]string{"honest-ids": honest, "all-ids": append([]string{"intruder"}, honest...)} {
		machine.Write("/etc/new-ids", strings.Join(s.ids(paths...), "\n"))
		machine.Run("mv /etc/new-ids /etc/" + file)
	}
}

// accept makes the programs accept their peers in these trust domains. nginx checks names that have no trust domain.
func (s *site) accept(domains ...string) {
	s.accepted = domains
	for _, machine := range s.machines {
		s.writeIDs(machine)
	}
	s.configureEnvoy(s.program("envoy"))
	s.restart("envoy")
}

func (s *site) restart(name string) {
	p := s.program(name)
	s.without(func(other *program) bool { return other == p }, func() { p.host.Run("systemctl restart " + p.unit()) })
}

// jobThatCalls returns the command of a short job.
func jobThatCalls(programs ...*program) string {
	command := "runuser -u job -- env " + agentSocket + " /dist/go-job /etc/honest-ids"
	for _, p := range programs {
		command += fmt.Sprint(" ", p.host.Address, ":", p.port)
	}
	return command
}
