package world

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/chancery-project/chancery/agent"
)

// Agent is a host with a whole agent: a pod with a sidecar, or a machine.
type Agent struct {
	*Host
	CA        *CA
	Account   string // a pod's service account, as NAMESPACE/NAME; empty for a machine
	Domain    string // in a pod's config
	Server    string // likewise; empty for the CA's DNS name
	Workloads []*Workload
}

// NewPod adds a pod with one workload. Its agent does not run yet.
func (c *CA) NewPod(name, account string) *Agent {
	a := &Agent{Host: c.world.NewHost(c.Site, name), CA: c, Account: account}
	namespace, sa, _ := strings.Cut(account, "/")
	a.NewWorkload("/ns/"+namespace+"/sa/"+sa, uint32(os.Getuid()))
	return a
}

// NewMachine adds a machine without workloads. It must join, with StateDir, before its agent starts.
func (c *CA) NewMachine(name string) *Agent {
	return &Agent{Host: c.world.NewHost(c.Site, name), CA: c}
}

// Socket returns the path of the agent's socket.
func (a *Agent) Socket() string { return a.Path("agent.sock") }

// StateDir returns the state directory of a machine.
func (a *Agent) StateDir() string { return a.Path("state") }

// Metrics returns the address of the agent's metrics and readiness.
func (a *Agent) Metrics() string { return a.Addr.String() + ":9444" }

// Start starts the agent, after it has stopped a running one. A pod without a config, as on a new disk, gets one with
// the CA's current trust domain and roots.
func (a *Agent) Start() {
	a.Stop()
	file := a.Path("agent.yaml")
	if _, err := os.Stat(file); err != nil {
		a.Write("agent.yaml", fmt.Sprintf("{socket: agent.sock, metrics: %q, %s}", a.Metrics(), a.modeConfig()))
	}
	a.run(func(ctx context.Context) error {
		settings, err := agent.Load(file, a.world.AgentExtensions)
		if err != nil {
			return err
		}
		return agent.Run(ctx, settings, a.Logger)
	})
}

func (a *Agent) modeConfig() string {
	if a.Account == "" {
		return "machine: {stateDir: state, containerSockets: []}"
	}
	a.CopyRoots()
	a.Domain = a.CA.Domain
	return fmt.Sprintf("server: %q, serverRoots: roots.pem, cluster: %s, tokenFile: %q, identity: 'spiffe://%s%s'",
		cmp.Or(a.Server, a.CA.Server()), Cluster, a.world.tokenFile(a.Account, a.Name), a.Domain, a.Workloads[0].Path)
}

// CopyRoots gives a pod the current roots.pem of its CA, as the kubelet does with the ConfigMap.
func (a *Agent) CopyRoots() { a.world.Check(copyRoots(a.CA.RootsFile(), a.Path("roots.pem"))) }
