//go:build linux

// Command volumes measures the CSI driver's peak memory as more and more certificates are revoked. It needs root, and
// the test tools.
//
// One server and one real API server serve a node for each binary, with a real agent and driver. The benchmark makes
// the kubelet's calls. Memory is what the kernel charges to the driver's container: its anonymous pages plus the files
// of its volumes, sampled every 20 ms. Each figure is the peak over the revocation and a restart of the driver after
// it. No limit is enforced, so the driver assumes the chart's. A driver that exceeds 1 GiB is stopped.
package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"encoding/pem"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/serials"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

var (
	count    = flag.Int("volumes", 110, "volumes on the node")
	baseline = flag.String("baseline", "", "a release in CHANCERY_TOOLS to compare with: released-COMMIT")
)

// steps are the numbers of revoked certificates.
var steps = []int{0, 1000, 10_000, 50_000}

const inNamespace = "CHANCERY_BENCH_MOUNTS"

type bench struct {
	ctx                 context.Context
	api                 *apiserver.Server
	dir, binary, listen string
}

func main() {
	flag.Parse()
	if os.Getenv(inNamespace) == "" { // so that the volumes go away with this process
		self := exec.Command("/proc/self/exe", os.Args[1:]...)
		self.Env = append(os.Environ(), inNamespace+"=1")
		self.Stdout = os.Stdout
		self.Stderr = os.Stderr
		self.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		if err := self.Run(); err != nil {
			log.Fatal(err)
		}
		return
	}
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	b := &bench{ctx: context.Background(), dir: parts.Must(os.MkdirTemp("", "volumes")), listen: freeAddr()}
	defer os.Remove(b.dir)
	parts.Check(syscall.Mount("bench", b.dir, "tmpfs", 0, "mode=0700"))
	defer syscall.Unmount(b.dir, syscall.MNT_DETACH)
	b.binary = parts.Must(parts.Binary(b.ctx, b.dir))
	b.api = parts.Must(apiserver.Launch(apiserver.Config{
		Dir: b.dir + "/api", APIServer: tools + "/kube-apiserver", Etcd: tools + "/etcd",
	}))
	defer b.api.Stop()
	b.write("server.yaml", `{trustDomain: cluster.local, listen: %q, metrics: "127.0.0.1:0", state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		b.listen, b.api.Issuer, b.api.AdminKubeconfig)
	parts.Check(parts.MakeAuthority(b.ctx, b.binary, b.dir+"/server.yaml"))
	server := b.start("server", b.binary, "server", "-c", "server.yaml")
	defer func() { server.Kill() }()
	nodes := []*node{b.startNode("this", b.binary)}
	if *baseline != "" {
		nodes = append(nodes, b.startNode("baseline", filepath.Join(tools, *baseline, "chancery")))
	}
	for _, n := range nodes {
		defer n.stop()
	}
	server.Kill()
	b.seed(nodes[0])
	server = b.start("server", b.binary, "server", "-c", "server.yaml")
	parts.Check(server.Await(time.Minute, "answers", func() error { return b.admin("revoke", "list") }))

	missed := false
	for i, revoked := range steps {
		for _, n := range nodes {
			n.begin()
		}
		if i > 0 {
			parts.Check(b.admin("revoke", identity(i), "--reason", "keyCompromise"))
		}
		for _, n := range nodes {
			fmt.Printf("%d volumes, %d revoked, %s: %s\n", *count, revoked, n.name, n.measure(i > 0))
		}
		missed = missed || nodes[0].peak.Load() > volumes.DefaultMemory
	}
	if missed {
		panic("the driver has exceeded the chart's limit")
	}
}

func freeAddr() string { return fmt.Sprint("127.0.0.1:", parts.Must(process.FreePort())) }

func identity(step int) string { return fmt.Sprint("spiffe://cluster.local/ns/batch/sa/step-", step) }

func (b *bench) write(name, format string, args ...any) {
	parts.Check(os.WriteFile(filepath.Join(b.dir, name), fmt.Appendf(nil, format, args...), 0o600))
}

func (b *bench) start(name, path string, args ...string) *process.Process {
	return parts.Must(process.Launch(process.Config{
		Name: name, Path: path, Args: args, Dir: b.dir, Log: filepath.Join(b.dir, name+".log"),
	}))
}

// admin runs a command. Exit code 2 is a revocation that some agent has not confirmed.
func (b *bench) admin(args ...string) error {
	cmd := exec.CommandContext(b.ctx, b.binary, append(args, "-c", b.dir+"/server.yaml")...)
	if out, err := cmd.CombinedOutput(); err != nil && cmd.ProcessState.ExitCode() != 2 {
		return fmt.Errorf("%s: %w: %s", args[0], err, bytes.TrimSpace(out))
	}
	return nil
}

// seed adds the certificates of each step's identity to the stopped server's log.
func (b *bench) seed(n *node) {
	block, _ := pem.Decode(parts.Must(os.ReadFile(n.volumes[0] + "/svid.pem")))
	leaf := parts.Must(x509.ParseCertificate(block.Bytes))
	issued := parts.Must(issuelog.Open(issuelog.Config{Dir: b.dir + "/log", Logger: slog.New(slog.DiscardHandler)}))
	sequence := serials.New(issued.SerialKey())
	serial := make([]byte, 20)
	binary.BigEndian.PutUint32(serial, binary.BigEndian.Uint32(leaf.SerialNumber.Bytes()))
	for i := 1; i < len(steps); i++ {
		for range (steps[i] - steps[i-1]) / 1000 {
			records := make([]audit.Record, 1000)
			for j := range records {
				sequence.Next(serial[4:])
				records[j] = audit.Record{
					Time: time.Now(), Event: audit.Intent, Serial: hex.EncodeToString(serial), Profile: "workload",
					SPIFFEID: identity(i), Issuer: hex.EncodeToString(leaf.AuthorityKeyId), NotAfter: &leaf.NotAfter,
				}
			}
			parts.Check(issued.Write(records))
		}
	}
	parts.Check(issued.Close())
}
