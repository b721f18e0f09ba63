// Command machines measures the server's CPU time for a join token, an enrollment and a registration, among many
// machines and registrations and with agents connected. The smallest size is the baseline.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/test/bench/internal/inventory"
	"github.com/chancery-project/chancery/test/bench/parts"
)

var (
	storeKind = flag.String("store", "sqlite", "sqlite, postgres or kubernetes")
	sizes     = flag.String("sizes", "10000,100000", "numbers of machines; each has one registration")
	agents    = flag.Int("agents", 500, "connected agents, all in one group with 400 registrations")
	calls     = flag.Int("calls", 200, "calls of each kind")
)

// listCalls is how often each list is read. The cost of one call depends on whether a garbage collection falls into it.
const listCalls = 8

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx)
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "bench-machines-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := parts.Binary(ctx, dir)
	if err != nil {
		return err
	}
	stateOf, stop, err := startStore(dir)
	if err != nil {
		return err
	}
	defer stop()
	for size := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(size)
		if err != nil || n < *agents {
			return fmt.Errorf("invalid size %q: it must be at least the number of agents", size)
		}
		if err := measure(ctx, binary, filepath.Join(dir, size), stateOf("size"+size), n); err != nil {
			return err
		}
	}
	return nil
}

const serverConfig = `{trustDomain: example.org, listen: "127.0.0.1:0", metrics: "127.0.0.1:0", addrFile: addr,
  serverNames: [localhost], state: {%s}, auditLog: audit.jsonl, issuanceLog: log}`

func measure(ctx context.Context, binary, dir, state string, n int) error {
	config := filepath.Join(dir, "server.yaml")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(config, fmt.Appendf(nil, serverConfig, state), 0o600); err != nil {
		return err
	}
	key, err := inventory.Fleet{
		Machines: n, Connected: *agents, GroupRegistrations: groupLimit - spare,
	}.Seed(ctx, binary, config)
	if err != nil {
		return err
	}
	server, err := parts.Start(ctx, dir, binary, "server", "-c", config)
	if err != nil {
		return err
	}
	defer server.Stop()
	var addrs map[string]string
	for range 4 { // each wait gives up after half a minute
		if addrs, err = server.Addresses(ctx, filepath.Join(dir, "addr")); err == nil {
			break
		}
	}
	if err == nil {
		err = server.WaitFor(ctx, "readiness",
			func() bool { return parts.Get(ctx, "http://"+addrs["metrics"]+"/readyz") == nil })
	}
	if err != nil {
		return err
	}
	meter := &meter{pid: server.PID(), label: fmt.Sprintf("store=%s machines=%d", *storeKind, n)}
	if err := meter.print("start", 1, sample{at: time.Now()}); err != nil {
		return err
	}
	fleet, err := connect(ctx, dir, addrs["listen"], key)
	defer fleet.close()
	if err != nil {
		return err
	}
	return measureCalls(ctx, binary, config, server, fleet, meter)
}

// measureCalls prints the cost of each kind of call to a server whose agents are connected.
func measureCalls(ctx context.Context, binary, config string, server *parts.Process, fleet *fleet, meter *meter) error {
	dir := filepath.Dir(config)
	conn, err := client.Dial(ctx, filepath.Join(dir, "admin.sock"))
	if err != nil {
		return err
	}
	defer conn.Close()
	machines := adminv1.NewMachinesClient(conn)
	registrations := adminv1.NewRegistrationsClient(conn)
	register := func(i int, machine, group string, lists int) error {
		want := fleet.lists.Load() + int64(lists)
		_, err := registrations.CreateRegistration(ctx, &adminv1.CreateRegistrationRequest{
			SpiffeId: fmt.Sprint("/new/", machine, group, i), Machine: machine, Group: group, Selectors: []string{"uid:1"},
		})
		if err != nil {
			return err
		}
		return server.WaitFor(ctx, "the agents' lists", func() bool { return fleet.lists.Load() >= want })
	}
	command := func(args ...string) error {
		if out, err := exec.CommandContext(ctx, binary, append(args, "-c", config)...).CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w: %.500s", args, err, out)
		}
		return nil
	}
	tokens := make([]string, *calls)
	createToken := func(i int) error {
		resp, err := machines.CreateJoinToken(ctx, &adminv1.CreateJoinTokenRequest{
			Ttl: durationpb.New(time.Hour), Group: inventory.Group,
		})
		tokens[i] = resp.GetToken()
		return err
	}
	for i := 0; i < 5 && err == nil; i++ { // a new stream follows its first few versions
		err = createToken(0)
	}
	if err == nil {
		err = meter.calibrate(func() error { return createToken(0) })
	}
	if err != nil {
		return err
	}
	for _, work := range []struct {
		name  string
		count int
		do    func(i int) error
	}{
		{"join-token", *calls, createToken},
		{"enrollment", *calls, func(i int) error {
			_, err := join.Join(ctx, join.Options{StateDir: filepath.Join(dir, fmt.Sprint("vm", i)), Token: tokens[i]})
			return err
		}},
		{"registration", *calls, func(i int) error {
			return register(i, inventory.MachineName(i%*agents), "", 1)
		}},
		{"registration-for-all", spare, func(i int) error { return register(i, "", inventory.Group, *agents) }},
		{"machine-list", listCalls, func(int) error { return command("machine", "list") }},
		{"registration-list", listCalls, func(int) error { return command("registration", "list") }},
		{"export", 1, func(int) error { return command("state", "export", "-o", filepath.Join(dir, "export.json")) }},
	} {
		before, err := meter.read()
		for i := 0; i < work.count && err == nil; i++ {
			err = work.do(i)
		}
		if err == nil {
			err = meter.print(work.name, work.count, before)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", work.name, err)
		}
	}
	return fleet.err()
}
