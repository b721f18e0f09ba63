// Command console measures each page of `chancery ui` with many identities, beside the same page with 10.
//
// A real server holds the Sync streams of simulated sidecar agents, one for each identity.
// A root rotation waits for all agents. The time is that of an HTTP request to the console, including its calls to the
// server. Each page asks anew, but parses only the policies that changed. The first request counts too.
package main

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const (
	target      = 300 * time.Millisecond
	baseline    = 10
	namespaces  = 10
	waitTimeout = time.Minute
)

// page is a request, with text that shows that the page has its data. {n} is the number of identities.
type page struct{ name, path, want string }

var pages = []page{
	{"overview", "", ">{n}<"},
	{"authority", "authority", "in use"},
	{"rotation", "rotation", `class="pods"`},
	{"nodes", "nodes", "sidecar"},
	{"identities", "identities", "of {n}<"},
	{"identities, search", "identities?q=cluster.local+app&sort=expiry", "of {n}<"},
	{"registrations", "registrations", "of {n}<"},
	{"revocations", "revocations", "<tbody>"},
	{"namespaces", "mesh", ">{n}<"},
	{"graph", "graph", `<path class`},
	{"graph, one namespace", "graph?namespace=bench-1", "in bench-2"},
	{"refusals", "refusals", "<tbody>"},
	{"access", "access", "of {n}<"},
	{"access, search", "access?q=version=v1&after=bench-8", "of {n}<"},
	{"who may call, explain", "workload?name=bench-1/app-1&from=bench-2/app-2", "Rules tried"},
	{"pod", "pod?name=bench-1/app-1-5d9c7b6f4-x2x7k", "bench-1/sa/app-1"},
}

// result has the time of each request for a page, and the cost of all.
type result struct {
	times []time.Duration
	usage
}

// usage is the CPU time of the two processes, and the bytes that the console has read.
type usage struct {
	server, console time.Duration
	bytes           int64
}

func usageOf(server, console int) (u usage) {
	u.server = parts.Must(parts.CPUTime(server))
	u.console = parts.Must(parts.CPUTime(console))
	parts.Must(fmt.Sscanf(string(parts.Must(os.ReadFile(fmt.Sprintf("/proc/%d/io", console)))), "rchar: %d", &u.bytes))
	return u
}

func main() {
	identities := flag.Int("identities", 10_000, "number of identities")
	rounds := flag.Int("rounds", 20, "requests for each page")
	skip := flag.String("skip", "", "a page to leave out")
	flag.Parse()
	pages = slices.DeleteFunc(pages, func(p page) bool { return p.name == *skip })
	dir := parts.Must(os.MkdirTemp("", "console"))
	defer os.RemoveAll(dir)
	binary := parts.Must(parts.Binary(context.Background(), dir))
	few := measure(filepath.Join(dir, "few"), binary, baseline, *rounds)
	many := measure(filepath.Join(dir, "many"), binary, *identities, *rounds)
	fmt.Printf("Time for a page in ms, median and slowest of %d; the target is %v\n", *rounds, target)
	fmt.Printf("Then the mean cost with %d identities: CPU in ms, and KiB from the server\n", *identities)
	fmt.Printf("%-24s %17d %17d %6s %8s %8s %8s\n", "identities", baseline, *identities, "", "server", "console", "KiB")
	for i, p := range pages {
		verdict := "met"
		r := many[i]
		n := float64(*rounds)
		if slices.Max(r.times) >= target {
			verdict = "MISSED"
		}
		fmt.Printf("%-24s %s %s %6s %8.1f %8.1f %8.0f\n", p.name, summary(few[i].times), summary(r.times), verdict,
			r.server.Seconds()*1e3/n, r.console.Seconds()*1e3/n, float64(r.bytes)/1024/n)
	}
}

func summary(times []time.Duration) string {
	return fmt.Sprintf("%8.1f %8.1f", statistics.Median(times).Seconds()*1e3, slices.Max(times).Seconds()*1e3)
}

// measure returns the result of each page.
func measure(dir, binary string, identities, rounds int) []result {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	parts.Check(os.Mkdir(dir, 0o700))
	tokens := parts.Must(parts.NewTokens(filepath.Join(dir, "jwks.json")))
	config := filepath.Join(dir, "server.yaml")
	parts.Check(os.WriteFile(config, fmt.Appendf(nil, parts.ServerConfig+
		"issuanceLog: log\njwt: {}\npolicy: {files: [policies.yaml]}\n", "sqlite: state.db", "jwks.json"), 0o600))
	parts.Check(os.WriteFile(filepath.Join(dir, "policies.yaml"), policies(identities), 0o600))
	parts.Check(parts.MakeAuthority(ctx, binary, config))
	server := parts.Must(parts.Start(ctx, dir, binary, "server", "-c", config))
	defer server.Stop()
	addresses := parts.Must(server.Addresses(ctx, filepath.Join(dir, "server.addr")))
	parts.Check(server.WaitFor(ctx, "readiness", func() bool {
		return parts.Get(ctx, "http://"+addresses["metrics"]+"/readyz") == nil
	}))
	addInventory(ctx, dir, binary, config, identities)
	defer connectAgents(ctx, dir, addresses["listen"], tokens, identities)()
	parts.Must(exec.CommandContext(ctx, binary, "rotate", "start", "--root", "-c", config).Output())

	ui := parts.Must(process.Launch(process.Config{Name: "ui", Path: binary, Log: filepath.Join(dir, "ui.log"),
		Args: []string{"ui", "--no-browser", "-c", config}}))
	defer ui.Kill()
	parts.Check(ui.Await(waitTimeout, "the rotation to wait for the agents", func() error {
		out, err := exec.CommandContext(ctx, binary, "rotate", "status", "-c", config).Output()
		if err == nil && (!strings.Contains(string(out), "/app-") || !strings.Contains(ui.Log(), "token=")) {
			err = fmt.Errorf("not yet: %s", out)
		}
		return err
	}))
	client := &http.Client{Jar: parts.Must(cookiejar.New(nil)), CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	login := parts.Must(client.Get(regexp.MustCompile(`http://\S+`).FindString(ui.Log())))
	login.Body.Close()
	base := parts.Must(login.Location()).String()

	count := regexp.MustCompile(`\B(\d{3})$`).ReplaceAllString(fmt.Sprint(identities), ",$1")
	results := make([]result, len(pages))
	for range rounds {
		for i, p := range pages {
			r := &results[i]
			before := usageOf(server.PID(), ui.PID())
			start := time.Now()
			body := string(parts.Must(process.HTTPGet(client, base+p.path)))
			r.times = append(r.times, time.Since(start))
			after := usageOf(server.PID(), ui.PID())
			r.server += after.server - before.server
			r.console += after.console - before.console
			r.bytes += after.bytes - before.bytes
			want := strings.ReplaceAll(p.want, "{n}", count)
			if body = strings.ReplaceAll(body, "<wbr>", ""); !strings.Contains(body, want) || strings.Contains(body, "Incomplete.") {
				panic(fmt.Sprintf("page %s is incomplete or lacks %q:\n%.4000s", p.name, want, body))
			}
		}
	}
	return results
}

// addInventory creates as many registrations as there are identities, and one revocation.
func addInventory(ctx context.Context, dir, binary, config string, identities int) {
	file := filepath.Join(dir, "registrations.yaml")
	text := []byte("registrations:\n")
	for i := range identities {
		text = fmt.Appendf(text, "- {spiffeId: /app-%d, machine: vm-%d, selectors: [uid:%[1]d]}\n", i, i/10)
	}
	parts.Check(os.WriteFile(file, text, 0o600))
	for _, args := range [][]string{{"registration", "apply", "-f", file}, {"revoke", "spiffe://cluster.local/gone"}} {
		if out, err := exec.CommandContext(ctx, binary, append(args, "-c", config)...).CombinedOutput(); err != nil {
			panic(fmt.Sprintf("chancery %s: %v: %s", args[0], err, out))
		}
	}
}

// policies returns a policy for each namespace, and one for every tenth workload.
func policies(identities int) (out []byte) {
	const head = "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
	for i := range namespaces {
		out = fmt.Appendf(out, head+"metadata: {name: neighbors, namespace: bench-%d}\n"+
			"spec: {rules: [{from: [{source: {namespaces: [bench-%d]}}]}]}\n", i, (i+1)%namespaces)
	}
	for i := range identities / 10 {
		out = fmt.Appendf(out, head+"metadata: {name: app-%[1]d, namespace: bench-%[2]d}\n"+
			"spec: {selector: {matchLabels: {app: app-%[1]d}}, rules: [{to: [{operation: {paths: [/api/*]}}], "+
			"from: [{source: {principals: [cluster.local/ns/bench-0/sa/app-0]}}]}]}\n", i, i%namespaces)
	}
	return out
}
