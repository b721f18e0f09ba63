//go:build !noclientset

package certmanager

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

// The resources of cert-manager.
var (
	Certificates = schema.GroupVersionResource{Group: "cert-manager.io", Version: "v1", Resource: "certificates"}
	Requests     = Certificates.GroupVersion().WithResource("certificaterequests")
)

// serverConfig takes the replica's name, the kubeconfig, the sealing key and more keys.
const serverConfig = `trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: 127.0.0.1:0
serverNames: [localhost, chancery.chancery.svc, pki.security.svc, ca.example.org]
addrFile: addresses
auditLog: audit.jsonl
issuanceLog: log
state: {replica: %[1]s, kubernetes: {namespace: chancery-state, kubeconfig: %[2]q}, sealingKey: %[3]q}
clusters:
- {name: Kubernetes, issuer: "https://kubernetes.default.svc", audiences: [chancery], kubeconfig: %[2]q}
%[4]s
`

// QuickRotations is config that shortens the waits for the kubelet and for programs, neither of which runs here.
const QuickRotations = `
rotation: {readers: 1s}
publishing: {configMaps: {}, kubeletSync: 1s, reread: 0s}`

// Cluster is an API server with three replicas of Chancery, which have only the permissions in deploy/kubernetes.
type Cluster struct {
	installation.Cluster
	Dynamic  *dynamic.DynamicClient // of the cluster's admin
	Replicas []*Replica
}

// Replica is a running server.
type Replica struct {
	*process.Process
	Dir       string
	Addresses map[string]string // from its addrFile
}

// NewCluster starts a cluster without cert-manager. config has further keys of the servers' config. The objects in the
// files are created before the servers start.
func NewCluster(t testing.TB, config string, files ...string) *Cluster {
	t.Helper()
	c := newEmptyCluster(t, files...)
	c.initAuthority(t, c.Binary, config)
	c.Restart(t, config)
	return c
}

// newEmptyCluster starts an API server with the objects of an installation, but without a CA.
func newEmptyCluster(t testing.TB, files ...string) *Cluster {
	t.Helper()
	c := &Cluster{Cluster: installation.NewCluster(t), Replicas: make([]*Replica, 3)}
	admin, err := clientcmd.BuildConfigFromFlags("", c.AdminKubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	admin.QPS = -1
	admin.WarningHandler = rest.NoWarnings{}
	c.Dynamic = dynamic.NewForConfigOrDie(admin)

	args := []string{"create"}
	for _, file := range []string{"namespaces.yaml", "rbac.yaml", "rows", "publishing", "cert-manager"} {
		args = append(args, "-f", filepath.Join(process.Root(t), "deploy/kubernetes", file))
	}
	for _, file := range files {
		args = append(args, "-f", file)
	}
	c.Kubectl(t, args...).Must()
	c.WriteServerKubeconfig(t, "chancery")
	return c
}

func (c *Cluster) initAuthority(t testing.TB, binary, config string) {
	t.Helper()
	file := c.writeConfig(t, "chancery-0", c.AdminKubeconfig, config)
	process.NewCommand(t, binary, "authority", "init", "-c", file).Must()
}

func (c *Cluster) writeConfig(t testing.TB, name, kubeconfig, config string) string {
	return c.Write(t, name+"/server.yaml", fmt.Sprintf(serverConfig, name, kubeconfig, c.Path("state.key"), config))
}

// Restart replaces one replica after another, with other keys in their config.
func (c *Cluster) Restart(t testing.TB, config string) {
	t.Helper()
	for i, old := range c.Replicas {
		name := fmt.Sprint("chancery-", i)
		if old != nil {
			if err := errors.Join(old.Stop(t, process.Timeout), os.RemoveAll(c.Path(name+"/addresses"))); err != nil {
				t.Fatal(err)
			}
		}
		c.writeConfig(t, name, c.Path("kubeconfig"), config)
		r := &Replica{Process: c.Start(t, "server", name+"/server.yaml"), Dir: c.Path(name)}
		r.Addresses = r.WaitAddresses(t, c.Path(name+"/addresses"))
		r.WaitReady(t, r.Addresses["metrics"])
		c.Replicas[i] = r
	}
}

// Chancery returns a command for the first replica that is running.
func (c *Cluster) Chancery(t testing.TB, args string) process.Command {
	t.Helper()
	for _, r := range c.Replicas {
		if exited, _ := r.Exited(); !exited {
			return c.Command(t, append(strings.Fields(args), "-c", filepath.Join(r.Dir, "server.yaml"))...)
		}
	}
	t.Fatal("no replica is running")
	return process.Command{}
}

// StartCertManager installs cert-manager, and waits until it runs. After it is killed, it may be started again.
func (c *Cluster) StartCertManager(t testing.TB) *process.Process {
	t.Helper()
	command := process.NewCommand(t, process.Tool(t, "cert-manager"), "-kubeconfig", c.AdminKubeconfig)
	command.Env = []string{"TMPDIR=" + t.TempDir()}
	p := command.Start("cert-manager")
	p.WaitFor(t, process.Timeout, "is ready", func() error {
		if !strings.Contains("\n"+p.Log(), "\nready\n") {
			return fmt.Errorf("it has not said so: %s", p.LogTail(3))
		}
		return nil
	})
	return p
}

// AwaitRotation waits until no rotation or migration is in progress.
func (c *Cluster) AwaitRotation(t testing.TB, limit time.Duration) {
	t.Helper()
	err := process.Poll(limit, func() (bool, error) {
		time.Sleep(time.Second) // each command is a process, and shares the processor with what it measures
		var status struct{ Rotation *struct{ Phase string } }
		out, err := c.Chancery(t, "rotate status -o json").Output()
		if err == nil {
			err = json.Unmarshal([]byte(out), &status)
		}
		if err == nil && status.Rotation != nil {
			err = errors.New("it is in the phase " + status.Rotation.Phase)
		}
		return false, err
	})
	if err != nil {
		out, _ := c.Chancery(t, "rotate status").CombinedOutput()
		t.Fatalf("the rotation does not finish: %v\n%s", err, out)
	}
}
