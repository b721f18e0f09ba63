package bounds

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/test/process"
)

// preface is what an HTTP/2 client sends before its first call.
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// newHost returns a server with the listeners that need no cluster, and a machine agent that serves the test's process.
func newHost(t *testing.T, files int) *deployment {
	d := emptyDeployment(t)
	d.files = files
	d.Write(t, "server.yaml", fmt.Sprintf(`
trustDomain: cluster.local
listen: %s
metrics: 127.0.0.1:0
addrFile: server.addr
state: {sqlite: state.db, sealingKey: state.key}
auditLog: audit.jsonl
issuanceLog: log
viewers: [spiffe://cluster.local/admin/victor]
adminListen: 127.0.0.1:0
bundleEndpoint: {listen: "127.0.0.1:0", profile: https_spiffe}
jwt: {issuer: "https://ca.example.com", discovery: {listen: "127.0.0.1:0"}}
`, process.FreeAddr(t)))
	d.InitAuthority(t)
	d.server = d.startAndRecord("server", "")
	d.join("vm")
	d.register(1)
	d.Write(t, "agent.yaml", `{machine: {stateDir: vm}, socket: agent.sock, metrics: "127.0.0.1:0", addrFile: agent.addr,
  broker: {socket: broker.sock, ids: ["spiffe://cluster.local/proxy"]}}`)
	d.agent = d.startAndRecord("agent", "agent ")
	return d
}

func (d *deployment) join(name string) {
	d.Command(d.t, "join", d.joinToken(name), "--state-dir", d.Path(name)).Must()
}

// register gives the test's process identities that are renewed every few seconds.
func (d *deployment) register(n int) {
	entries := "registrations:\n"
	for i := range n {
		entries += fmt.Sprintf("- {spiffeId: /app/%d, machine: vm, selectors: [uid:%d], ttl: 5s}\n", i, os.Getuid())
	}
	d.Admin(d.t, "registration", "apply", "-f", d.Write(d.t, "apps.yaml", entries)).Must()
}

// watch opens streams of SVIDs on a new connection. The client buffers 64 KiB of each.
func (d *deployment) watch(streams int) (all []workload.SpiffeWorkloadAPI_FetchX509SVIDClient) {
	conn := must(grpc.NewClient("unix://"+d.Path("agent.sock"),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10)))
	ctx, cancel := context.WithTimeout(d.t.Context(), 3*timeout)
	d.t.Cleanup(func() { cancel(); conn.Close() })
	ctx = metadata.AppendToOutgoingContext(ctx, "workload.spiffe.io", "true")
	client := workload.NewSpiffeWorkloadAPIClient(conn)
	for range streams {
		all = append(all, must(client.FetchX509SVID(ctx, new(workload.X509SVIDRequest))))
	}
	return all
}

// awaitRenewal reads a stream until the first SVID has changed.
func (d *deployment) awaitRenewal(stream workload.SpiffeWorkloadAPI_FetchX509SVIDClient) {
	for seen := map[string]bool{}; len(seen) < 2; {
		m, err := stream.Recv()
		if err != nil {
			d.t.Fatalf("waiting for a renewal: %v", err)
		}
		seen[string(m.Svids[0].X509Svid)] = true
	}
}

// flood opens connections that make no call, and keeps each until its server closes it. One in every few completes its
// handshake, which is what costs time.
func (d *deployment) flood(address string, n, every int) {
	c := caller{address: address}
	config := &tls.Config{
		InsecureSkipVerify: true, NextProtos: []string{"h2"}, CurvePreferences: []tls.CurveID{tls.X25519},
	}
	var opened atomic.Int32
	var g errgroup.Group
	g.SetLimit(8)
	for i := range n {
		g.Go(func() error {
			raw, err := c.dial(d.t.Context(), "", "")
			for errors.Is(err, syscall.EAGAIN) {
				time.Sleep(process.PollEvery) // the socket's queue is full
				raw, err = c.dial(d.t.Context(), "", "")
			}
			if err != nil {
				return err
			}
			conn := raw
			if every > 0 && i%every == 0 {
				if !c.isSocket() {
					conn = tls.Client(raw, config)
				}
				_, _ = io.WriteString(conn, preface) // the server may have closed it
			}
			opened.Add(1)
			stop := context.AfterFunc(d.t.Context(), func() { raw.Close() })
			go func() {
				defer stop()
				defer raw.Close()
				_, _ = io.Copy(io.Discard, conn)
			}()
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		d.t.Fatalf("after %d connections to %s: %v", opened.Load(), address, err)
	}
}

// floodAll opens 12,000 connections to the issuance port, and fills every other listener.
func (d *deployment) floodAll() {
	for name, address := range d.addresses {
		if name != "listen" {
			d.flood(address, 1100, 0)
		}
	}
	d.flood(d.Path("agent.sock"), 4000, 1)
	d.flood(d.Path("broker.sock"), 1100, 0)
	every := 6
	if process.Full() {
		every = 1
	}
	d.flood(d.addresses["listen"], 12_000, every)
}

func TestIdleConnectionsLockNobodyOut(t *testing.T) {
	const files = 1024
	d := newHost(t, files)
	d.Admin(t, "admin-cert", "create", "/admin/victor", "--write", d.Path("victor")).Must()
	before := d.watch(1)[0]
	must(before.Recv())
	d.floodAll()
	for _, p := range []*process.Process{d.server, d.agent} {
		open := len(must(os.ReadDir(fmt.Sprintf("/proc/%d/fd", p.PID()))))
		t.Logf("the %s has %d descriptors", p.Name, open)
		if open > files/2 || strings.Contains(p.Log(), "too many open files") {
			t.Errorf("the %s has %d of %d descriptors open:\n%s", p.Name, open, files, p.LogTail(5))
		}
	}
	d.Admin(t, "revoke", "spiffe://cluster.local/stolen").Must()
	d.join("late")
	d.awaitRenewal(before)
	d.awaitRenewal(d.watch(1)[0])
	viewer := must(tls.LoadX509KeyPair(d.Path("victor/svid.pem"), d.Path("victor/svid_key.pem")))
	client := caller{address: d.addresses["admin"], certificate: []tls.Certificate{viewer}, from: "127.0.0.1"}.connect()
	defer client.CloseIdleConnections()
	if st, err := client.send(t.Context(), "/chancery.v1.Admin/GetStatus", request{body: framed(nil)}); err != nil ||
		st.Err() != nil {
		t.Errorf("a remote viewer: %v, %v", st, err)
	}
	for _, name := range []string{"metrics", "agent metrics"} {
		d.server.WaitHTTP(t, timeout, "http://"+d.addresses[name]+"/healthz")
	}
}

func TestIdleConnectionsTakeLittleMemory(t *testing.T) {
	if !process.Full() {
		t.Skip("12,000 handshakes take half a minute; set CHANCERY_FULL=1")
	}
	d := newHost(t, 0)
	t.Logf("before: server %d MiB, agent %d MiB", d.peakMiB(d.server), d.peakMiB(d.agent))
	d.floodAll()
	d.awaitRenewal(d.watch(1)[0])
	d.wantPeakBelow(d.server, 192)
	d.wantPeakBelow(d.agent, 96)
}

func (d *deployment) wantPeakBelow(p *process.Process, limit int) {
	peak := d.peakMiB(p)
	d.t.Logf("the %s took %d MiB", p.Name, peak)
	if peak >= limit {
		d.t.Errorf("the limit is %d MiB", limit)
	}
}

func TestUnreadStreamsTakeLittleMemory(t *testing.T) {
	if !process.Full() {
		t.Skip("it waits for many renewals; set CHANCERY_FULL=1")
	}
	d := newHost(t, 0)
	for range 30 {
		for _, stream := range d.watch(50) {
			must(stream.Recv())
		}
	}
	d.register(13)
	d.agent.WaitFor(t, timeout, "renews each identity five times", func() error {
		if n := strings.Count(d.agent.Log(), "identity renewed"); n < 6*13 {
			return fmt.Errorf("%d renewals", n)
		}
		return nil
	})
	const metrics = "agent metrics"
	live := min(d.liveMiB(metrics), d.liveMiB(metrics), d.liveMiB(metrics)) // the one with the least garbage
	t.Logf("the agent needs %d MiB, and took %d MiB with garbage", live, d.peakMiB(d.agent))
	if live >= 96 {
		t.Error("the limit is 96 MiB")
	}
	// Another program of the same user has to wait for frozen connections to be closed, but keeps its stream.
	honest := d.watch(1)[0]
	for range 3 {
		d.awaitRenewal(honest)
	}
	d.agent.WaitLog(t, timeout, "closing a connection that does not read its responses")
}

var liveBytes = regexp.MustCompile(`(?m)^go_memstats_(?:heap_alloc|stack_inuse)_bytes (\S+)`)

// liveMiB returns a process's heap and stacks after a collection. It keeps more garbage where no cgroup limits it.
func (d *deployment) liveMiB(listener string) int {
	url := "http://" + d.addresses[listener]
	must(process.HTTPGet(http.DefaultClient, url+"/debug/pprof/heap?gc=1"))
	found := liveBytes.FindAllStringSubmatch(string(must(process.HTTPGet(http.DefaultClient, url+"/metrics"))), -1)
	return int(must(strconv.ParseFloat(found[0][1], 64))+must(strconv.ParseFloat(found[1][1], 64))) >> 20
}
