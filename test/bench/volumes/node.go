//go:build linux

package main

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	giveUp = 1 << 30
	// settle is longer than a replaced set of files stays.
	settle = 7 * time.Second
)

// node is an agent and its driver.
type node struct {
	*bench
	name, program string
	agent         *process.Process
	driver        atomic.Pointer[process.Process]
	volumes       []string
	before        []string // each volume's set of files when the step began
	peak          atomic.Int64
	stopped       atomic.Bool
}

func (b *bench) startNode(name, program string) *node {
	n := &node{bench: b, name: name, program: program}
	for _, dir := range []string{"run", "kubelet/plugins_registry"} {
		parts.Check(os.MkdirAll(filepath.Join(b.dir, name, dir), 0o755))
	}
	own := parts.Must(b.api.CreatePod(b.ctx, apiserver.NewPod("agent-"+name, "agent", name)))
	b.write(name+"/token", "%s", parts.Must(b.api.PodToken(b.ctx, own)))
	b.write(name+"/cgroup", "0::/kubepods/pod%s/csi\n", own.UID)
	b.write(name+"/agent.yaml", `{server: %q, serverRoots: ../roots.pem, trustDomain: cluster.local, tokenFile: token,
  socket: run/agent.sock, metrics: "127.0.0.1:0", node: {stateDir: state}, cache: {keyFile: cache.key}}`, b.listen)
	for i := range *count {
		p := parts.Must(b.api.CreatePod(b.ctx, apiserver.NewPod(fmt.Sprint(name, "-", i), "web", name)))
		n.volumes = append(n.volumes,
			filepath.Join(b.dir, name, "kubelet/pods", string(p.UID), "volumes/kubernetes.io~csi/tls/mount"))
	}
	n.agent = b.start("agent-"+name, program, "agent", "-c", name+"/agent.yaml")
	n.startDriver()
	n.publish()
	go n.sample()
	return n
}

// startDriver makes the driver appear in the agent's pod, and hides this machine's memory limit from it.
func (n *node) startDriver() {
	n.driver.Store(n.start("csi-"+n.name, "sh", "-c", `mount --bind "$1/cgroup" /proc/$$/cgroup &&
		mount --bind /dev/null /proc/$$/mountinfo &&
		exec "$0" csi --node n --socket-dir "$1/run" --kubelet-dir "$1/kubelet"`,
		n.program, filepath.Join(n.dir, n.name)))
}

func (n *node) publish() {
	conn := parts.Must(grpc.NewClient(
		"unix:"+filepath.Join(n.dir, n.name, "kubelet/plugins_registry/csi.chancery.dev.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	for _, path := range n.volumes {
		parts.Check(n.driver.Load().Await(time.Minute, "publishes a volume", func() error {
			_, err := csi.NewNodeClient(conn).NodePublishVolume(n.ctx, &csi.NodePublishVolumeRequest{
				TargetPath: path, Readonly: true, VolumeContext: map[string]string{"files": "pem"},
			})
			return err
		}))
	}
}

func (n *node) stop() {
	n.stopped.Store(true)
	n.driver.Load().Kill()
	n.agent.Kill()
}

func (n *node) sample() {
	for tick := time.Tick(20 * time.Millisecond); !n.stopped.Load(); <-tick {
		memory, _ := parts.ReadMemory(n.driver.Load().PID()) // none during a restart
		used := int64(memory.Private * 1e6)
		for _, path := range n.volumes {
			var fs syscall.Statfs_t
			if syscall.Statfs(path, &fs) == nil {
				used += int64(fs.Blocks-fs.Bfree) * int64(fs.Bsize)
			}
		}
		if used > n.peak.Load() {
			n.peak.Store(used)
		}
		if used > giveUp {
			n.stop()
		}
	}
}

func (n *node) begin() {
	n.peak.Store(0)
	n.before = nil
	for _, path := range n.volumes {
		n.before = append(n.before, parts.Must(os.Readlink(path+"/..data")))
	}
}

// measure waits for the new files if there was a revocation, restarts the driver, and describes the peak.
func (n *node) measure(revoked bool) string {
	parts.Check(process.Poll(3*time.Minute, func() (bool, error) {
		for i, path := range n.volumes {
			if revoked && !n.stopped.Load() && parts.Must(os.Readlink(path+"/..data")) == n.before[i] {
				return false, errors.New("a volume lacks the new CRLs")
			}
		}
		return true, nil
	}))
	time.Sleep(settle)
	if !n.stopped.Load() {
		n.driver.Load().Kill()
		n.startDriver()
		time.Sleep(settle)
	}
	if n.stopped.Load() {
		return fmt.Sprintf("over %d MiB", giveUp>>20)
	}
	n.publish() // the new driver has found the volumes
	entries := 0
	for block, rest := pem.Decode(parts.Must(os.ReadFile(n.volumes[0] + "/crl.pem"))); block != nil; {
		entries += len(parts.Must(x509.ParseRevocationList(block.Bytes)).RevokedCertificateEntries)
		block, rest = pem.Decode(rest)
	}
	return fmt.Sprintf("%d MiB; crl.pem lists %d", n.peak.Load()>>20, entries)
}
