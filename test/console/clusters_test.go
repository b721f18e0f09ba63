package console

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// standIns is the number of clusters that only send reports. With east, the parent has 100.
const standIns = 99

func standInName(i int) string {
	return fmt.Sprintf("%s-%d", []string{"eu-central", "us-west", "ap-south"}[i%3], 1+i/3)
}

// startParent starts a parent CA with its console, and the downstream server east.
func startParent(t *testing.T) (parent, east *mesh) {
	dir, err := os.MkdirTemp("", "console")
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	binary, err := parts.Binary(t.Context(), dir)
	must(t, err)
	jwks := filepath.Join(dir, "jwks.json")
	parent = &mesh{dir: dir, binary: binary, listen: process.FreeAddr(t)}
	parent.tokens, err = parts.NewTokens(jwks)
	must(t, err)
	account, err := parent.tokens.Pod("chancery", "chancery", "chancery-0", "worker-1")
	must(t, err)
	parent.write(t, "token", account.Token)
	base := fmt.Sprintf(parts.ServerConfig, "sqlite: state.db", jwks)
	config := strings.Replace(base, "127.0.0.1:0", parent.listen, 1)
	for i := range standIns + 1 {
		name := "east"
		if i < standIns {
			name = standInName(i)
		}
		config += fmt.Sprintf("- {name: %s, issuer: %q, audiences: [%s], jwksFile: %q, tokenReview: never}\n",
			name, parts.TokenIssuer, parts.TokenAudience, jwks)
	}
	parent.write(t, "server.yaml", config+fmt.Sprintf("issuers: [{identity: %q, maxLifetime: 168h}]\nissuanceLog: log\n",
		account.ID))
	parent.run(t, "authority", "init")
	parent.startServer(t)
	parent.ui = parent.start(t, "ui", "ui", "-c", "server.yaml", "--no-browser")
	parent.ui.WaitLog(t, waitTimeout, "/login?token=")

	var pin []byte
	process.Eventually(t, waitTimeout, "the bundle key", func() (err error) {
		pin, err = parent.command(t, "machine", "ca-pin", "-c", "server.yaml").Output()
		return err
	})
	east = &mesh{dir: filepath.Join(dir, "east"), binary: binary}
	must(t, os.Mkdir(east.dir, 0o700))
	east.write(t, "server.yaml", base+fmt.Sprintf(
		"issuanceLog: log\nparent: {chancery: {server: %q, cluster: east, tokenFile: %q, bundleKey: %q}}\n",
		parent.listen, filepath.Join(dir, "token"), strings.TrimSpace(string(pin))))
	east.run(t, "authority", "init", "--root", filepath.Join(dir, "roots.pem"))
	east.startServer(t)
	return parent, east
}

// standIn connects as a healthy cluster, and sends its report, with a change, after each of the parent's states.
func (m *mesh) standIn(ctx context.Context, name string, change func(*document.Report)) error {
	td, _ := trust.ParseDomain(parts.TrustDomain)
	parent := client.NewParent(client.Config{
		Servers: []string{m.listen}, Domain: td, Cluster: name, Token: client.TokenFile(filepath.Join(m.dir, "token")),
		Roots: client.RootsFile(filepath.Join(m.dir, "roots.pem")),
	})
	return parent.Call(ctx, func(ctx context.Context, conn *grpc.ClientConn) (bool, error) {
		stream, err := adminv1.NewParentClient(conn).Follow(ctx)
		var state []byte
		for answered := false; err == nil; answered = true {
			var p document.Parent
			if state, err = nextState(stream, state); err != nil || json.Unmarshal(state, &p) != nil {
				return answered, err
			}
			r := document.Report{Version: "0.4.0", Domain: parts.TrustDomain, Roots: []string{p.Active}, Signing: p.Active,
				IssuerExpiry: time.Now().Add(5 * 24 * time.Hour), Applied: p.Revision}
			change(&r)
			data, _ := json.Marshal(r)
			err = stream.Send(&adminv1.FollowRequest{Report: data})
		}
		return false, err
	})
}

// nextState receives the parent's state. Each but the first is compressed with the previous one as its dictionary.
func nextState(stream adminv1.Parent_FollowClient, previous []byte) ([]byte, error) {
	resp, err := stream.Recv()
	if err != nil || previous == nil {
		return resp.GetState(), err
	}
	var header zstd.Header
	if err := header.Decode(resp.GetState()); err != nil {
		return nil, err
	}
	r, err := zstd.NewReader(nil, zstd.WithDecoderDictRaw(header.DictionaryID, previous), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return r.DecodeAll(resp.GetState(), nil)
}

// addStandIns connects clusters of which one is hostile, three have a warning, and one has another root.
func (m *mesh) addStandIns(t *testing.T) {
	const hostile = markup + "\x1b[2J\nNo problems found.\u202e"
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for i := range standIns {
		change := func(r *document.Report) {
			switch i {
			case 0:
				r.Version = hostile
				r.Roots = append(r.Roots, hostile)
				r.Findings = []document.ReportedFinding{
					{ID: hostile, Critical: true, Subject: hostile, Problem: strings.Repeat("x", 1000)},
				}
			case 1, 2, 3:
				r.Findings = []document.ReportedFinding{{ID: "disk.low", Subject: "disk /data", Problem: "is full in 3 d"}}
			case 4:
				r.Roots = []string{strings.Repeat("5f", 20)}
				r.Signing = strings.Repeat("5f", 20)
			}
		}
		running.Go(func() {
			for t.Context().Err() == nil {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the next stream is its heartbeat
				if err := m.standIn(ctx, standInName(i), change); ctx.Err() == nil {
					t.Logf("%s connects again: %v", standInName(i), err)
					time.Sleep(time.Second)
				}
				cancel()
			}
		})
	}
}

// prints waits until a command's output has each text, whatever its exit code. White space is collapsed.
func (m *mesh) prints(t *testing.T, command string, want ...string) (out string) {
	t.Helper()
	process.Eventually(t, waitTimeout, command, func() error {
		data, _ := m.command(t, append(strings.Fields(command), "-c", "server.yaml")...).Output()
		out = string(data)
		for _, w := range want {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), w) {
				return fmt.Errorf("no %q in:\n%s", w, out)
			}
		}
		return nil
	})
	if strings.ContainsAny(out, "\x1b\u202e") || strings.Contains(out, "\nNo problems found") {
		t.Errorf("%s prints a cluster's text as it came:\n%q", command, out)
	}
	return out
}

func TestAParentShowsEveryCluster(t *testing.T) {
	if !process.Full() {
		t.Skip("it waits for a cluster's second report of its findings; set CHANCERY_FULL=1")
	}
	b := startBrowser(t, process.Tool(t, "chromium"))
	parent, east := startParent(t)
	parent.prints(t, "status", "No problems found.", "downstream 1 cluster: 1 healthy", "east healthy")
	b.load(t, 200, chromedp.Navigate(parent.urls()[0]))
	b.base = eval[string](t, b, "location.href")
	b.reloadUntil(t, "", "No problems found", "1 downstream cluster 1 healthy")

	east.server.Kill()
	parent.prints(t, "status", "No findings so far", "unknown the health of cluster east", "east unknown")
	b.reloadUntil(t, "", "not everything could be checked", "the health of cluster east")

	parent.addStandIns(t)
	const counts = "1 critical, 3 warning, 1 unknown, 1 behind, 94 healthy"
	out := parent.prints(t, "status", "100 clusters: "+counts, "critical downstream.unhealthy cluster eu-central-1",
		"warning downstream.unhealthy clusters ap-south-1, eu-central-2 and us-west-1", "has other roots", "and 80 healthy")
	if n := strings.Count(out, "\n"); n > 50 {
		t.Errorf("status has %d lines", n)
	}
	parent.prints(t, "status -v", "us-west-33 healthy", "us-west-9 healthy")
	parent.prints(t, "status -o json", `"severity": "critical"`, `"name": "us-west-9", "state": "healthy"`)
	parent.prints(t, "downstream list", "us-west-9 healthy", "us-west-1: warning disk.low: disk /data is full in 3 d")
	b.reloadUntil(t, "", "100 downstream clusters "+counts, "downstream.unhealthy")
	b.audit(t, "parent")
	b.follow(t, `nav a[href="./clusters"]`)
	b.shows(t, "main", "1–50 of 100", markup, "not trusted here", "east unknown")
	b.audit(t, "clusters")
	b.reloadUntil(t, "clusters?q=disk.low", "1–3 of 3")

	parent.run(t, "rotate", "start", "--root")
	parent.prints(t, "rotate status", "now distribute", "cluster east, its server", "the finish time is unknown",
		"100 downstream clusters: 1 critical")
	east.startServer(t)
	parent.prints(t, "rotate status -o json", `"name": "east"`, `"signingRoot"`)
}
