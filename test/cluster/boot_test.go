package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// cluster is a set of nodes with their disks.
type cluster struct {
	owner  *testing.T // the nodes run until it ends
	images string     // the directory that the nodes see as /images
	source string     // and as /src
	pods   string     // the first two bytes of the pods' addresses
	hosts  []*host

	// The disks are in a tmpfs that only the mount namespace of one process has, so that nothing outlives the test.
	disks    string
	disksPID int

	started, stepStarted time.Time
	failedAt             atomic.Pointer[time.Time] // of the first lost request that has not been reported
	diskFullSince        time.Time                 // zero while the first node's agent has space
	upgrades             [][2]time.Time            // when each upgrade or rollback began and ended
	reported             bool
}

// host is the machine of a node.
type host struct {
	number  int
	pid     int // of its init process
	cgroup  string
	console *process.Process // nil while the power is off
}

// startCluster boots a cluster with this number of nodes, and returns the first.
func startCluster(t *testing.T, images string, nodes int) *node {
	return startClusterFrom(t, process.Root(t), images, nodes)
}

// startClusterFrom gives the nodes another directory in place of the repository.
func startClusterFrom(t *testing.T, source, images string, nodes int) *node {
	n := powerCluster(t, source, images, "10.244", nodes)
	n.awaitCluster()
	return n
}

// powerCluster returns the first node of a cluster that is still booting.
func powerCluster(t *testing.T, source, images, pods string, nodes int) *node {
	c := &cluster{
		owner: t, images: images, source: source, pods: pods, disks: t.TempDir(),
		started: time.Now(), stepStarted: time.Now(),
	}
	disks := process.Start(t, process.Config{Name: "disks", Path: "unshare", Args: []string{
		"--mount", "sh", "-c", `mount -t tmpfs none "$0" && echo mounted && exec sleep infinity`, c.disks,
	}})
	disks.WaitLog(t, timeout, "mounted")
	c.disksPID = disks.PID()
	for i := range nodes {
		c.hosts = append(c.hosts, &host{number: i + 1})
	}
	n := &node{t, c, c.hosts[0]}
	t.Cleanup(n.destroy)
	t.Cleanup(n.reportFailure)
	for _, h := range c.hosts {
		n.on(h.number).powerOn()
	}
	return n
}

func (n *node) awaitCluster() {
	for _, h := range n.hosts {
		n.on(h.number).awaitBoot()
	}
	addAdmins(n)
}

// addNode boots one more node, and returns it.
func (n *node) addNode() *node {
	n.hosts = append(n.hosts, &host{number: len(n.hosts) + 1})
	added := n.on(len(n.hosts))
	added.powerOn()
	added.awaitBoot()
	return added
}

func (h *host) name() string { return fmt.Sprint("n", h.number) }

// disk returns the path under which the test can read a node's disk, also while its power is off.
func (c *cluster) disk(h *host) string {
	return fmt.Sprintf("/proc/%d/root%s/%s", c.disksPID, c.disks, h.name())
}

// powerOn starts the node, with a new boot ID.
func (n *node) powerOn() {
	n.Helper()
	mount, err := exec.Command("findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET").Output()
	n.check(err)
	n.cgroup, err = os.MkdirTemp(strings.TrimSpace(string(mount)), "chancery-node-")
	n.check(err)
	const enter = `echo $$ >"$0/cgroup.procs" &&
		exec nsenter -t "$1" -m unshare --net --mount --pid --uts --ipc --cgroup --kill-child "${@:2}"`
	root := process.Root(n)
	n.console, err = process.Launch(process.Config{
		Name: n.name(), Path: "bash", Log: n.owner.TempDir() + "/console.log",
		Env: append([]string{"PODS=" + n.pods, "KUBELET_SYNC=" + os.Getenv("KUBELET_SYNC")}, nodeEnv...),
		Args: []string{"-c", enter, n.cgroup, strconv.Itoa(n.disksPID), "bash", root + "/test/cluster/testdata/enter.sh",
			strconv.Itoa(n.number), toolsDir(n), n.disks, n.images, n.source},
	})
	n.check(err)
	n.console.WaitLog(n, timeout, "the node has started")
	child, err := exec.Command("pgrep", "-P", strconv.Itoa(n.console.PID())).Output()
	n.check(err)
	n.pid, err = strconv.Atoi(strings.TrimSpace(string(child)))
	n.check(err)
	if n.number > 1 {
		// Outside the first node's PID namespace, where the new node's PID has a meaning.
		plug := exec.Command("nsenter", "-t", strconv.Itoa(n.on(1).pid), "-n", "-m", "ip", "link", "add", "name", n.port(),
			"master", "eth0", "up", "type", "veth", "peer", "name", "eth0", "netns", strconv.Itoa(n.pid))
		plug.Env = nodeEnv
		if out, err := plug.CombinedOutput(); err != nil {
			n.Fatalf("plugging in %s: %v: %s", n.name(), err, out)
		}
	}
}

func (n *node) awaitBoot() {
	n.Helper()
	if err := n.console.Await(timeout, "is ready", func() error {
		if log := n.console.Log(); !strings.Contains(log, "the node is ready") {
			return fmt.Errorf("its console ends with:\n%s", n.console.LogTail(10))
		}
		return nil
	}); err != nil {
		logs, _ := n.try("tail -n 10 /var/log/node/{containerd,kubelet}.log | cut -c-300")
		n.Fatalf("%v\n%s", err, logs)
	}
}

// powerOff kills all processes of the node at once. Its mounts and /run vanish, and its disk stays.
func (n *node) powerOff() {
	n.Helper()
	if n.console != nil {
		// Unplugged first, because a machine without power does not close its connections.
		if n.number > 1 {
			n.on(1).try("ip link delete " + n.port())
		}
		n.console.Kill()
		n.console = nil
	}
	if n.cgroup != "" {
		process.Eventually(n, timeout, "the node's cgroups are removed", func() error {
			return exec.Command("find", n.cgroup, "-depth", "-type", "d", "-delete").Run()
		})
		n.cgroup = ""
	}
}

// destroy cuts the power of all nodes, for good.
func (n *node) destroy() {
	for number := len(n.hosts); number > 0; number-- {
		n.on(number).powerOff()
	}
}

// port is the name of the node's port on the switch, which the first node has.
func (h *host) port() string { return "to-" + h.name() }

// partition silently drops all packets from and to the node, until heal is called or the test ends.
func (n *node) partition() (heal func()) {
	n.on(1).sh("ip link set " + n.port() + " nomaster")
	heal = func() { n.on(1).sh("ip link set " + n.port() + " master eth0") }
	n.Cleanup(heal)
	return heal
}

// stopAPIServer kills the API server, and keeps it down until start is called or the test ends. The controller manager
// and the scheduler exit too, as they do in a real cluster when they lose their leases. Otherwise, with stale caches,
// the one would take missed heartbeats for failed nodes, and the other would place pods on a cordoned node.
func (n *node) stopAPIServer() (start func()) {
	n.on(1).sh(`touch /run/outage; cat /run/kube-{apiserver,controller-manager,scheduler}.pid | xargs kill -9`)
	start = func() {
		n.on(1).sh("rm -f /run/outage")
		n.await("kubectl get --raw /readyz >/dev/null && echo 'is back'", "is back")
	}
	n.Cleanup(start)
	return start
}
