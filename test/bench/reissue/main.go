// Command reissue measures the replacement of a compromised root: a fleet holds SVIDs, `chancery rotate start --root
// --reason compromised` is run, and every SVID is replaced while new pods ask for their first one. It exits with code 1
// if a new pod gets no certificate, or an SVID is replaced twice.
//
// The server is the real one, with SQLite and both logs on disk. By default the fleet consists of complete node agents,
// with their pods in a real API server. With -node-agents=false it consists of sidecar agents without their sockets.
// Many agents share a process. They run at low priority, because they share the server's CPUs, which real ones do not.
// Time counts from the last moment at which the rotation was seen before the phase reissue. The floor is the same
// number of single requests to the same server, over kept connections.
//
// Output:
//
//	fleet svids=N agents=N start=Ns                   until all have an SVID and a stream
//	reissue svids=N seconds=N rate=N/s target=2000/s twice=N failed=N
//	distrusted seconds=N target=60                    from the command until no agent trusts the old root
//	new-pods when=reissue rate=20/s n=N p50=Nms p99=Nms max=Nms failed=N target=100ms   (then when=quiet)
//	cpu who=server seconds=N svid=Nus                 (then who=agents and who=new-pods)
//	floor rate=N/s n=N
//	reissue ratio=N
//
// In the line reissue, failed counts attempts.
//
//	go run ./test/bench/reissue                       # builds cmd/chancery, or takes CHANCERY_BIN
//	go run ./test/bench/reissue -rate 1000000 -admission 'maxInFlight: 1, maxQueue: 1'
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

// Targets, on two processors.
const (
	targetRate = 2000 // per second
	targetWait = 100 * time.Millisecond
)

// config is what the flags say.
type config struct {
	svids, nodes int
	nodeAgents   bool
	admission    string
	processes    int // that play the agents
	pods         int // new ones, a second
	rate, nice   int
	quiet        time.Duration
	limit        time.Duration // for each wait
	dir          string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	if len(os.Args) == 3 && os.Args[1] == fleetArgument {
		err = play(ctx, os.Args[2])
	} else {
		err = run(ctx, os.Args[1:], os.Stdout)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "reissue:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string) (config, error) {
	var c config
	flags := flag.NewFlagSet("reissue", flag.ContinueOnError)
	flags.IntVar(&c.svids, "svids", 15_000, "pods, with one SVID each")
	flags.BoolVar(&c.nodeAgents, "node-agents", true, "one agent for each node; false: one for each pod")
	flags.StringVar(&c.admission, "admission", "", "the server's group admission, as YAML without its braces")
	flags.IntVar(&c.nodes, "nodes", 500, "nodes that they are on")
	flags.IntVar(&c.processes, "processes", 2, "processes that play the agents")
	flags.IntVar(&c.nice, "nice", 19, "how far their priority is lowered; use 0 on a machine that has other work")
	flags.IntVar(&c.rate, "rate", 0, "rotation.reissueRate; 0 for the default")
	flags.IntVar(&c.pods, "pods", 20, "new pods a second")
	flags.DurationVar(&c.quiet, "quiet", 10*time.Second, "how long new pods are measured afterwards")
	flags.DurationVar(&c.limit, "limit", 5*time.Minute, "for the fleet to start, and for each SVID to be replaced")
	flags.StringVar(&c.dir, "dir", "", "parent of the agents' files (default: /dev/shm if there is one)")
	if err := flags.Parse(args); err != nil {
		return config{}, err
	}
	if c.svids < c.nodes || c.nodes < 1 || c.processes < 1 || c.pods < 1 {
		return config{}, errors.New("-nodes, -processes and -pods must be 1 or more, and -svids at least -nodes")
	}
	if info, err := os.Stat("/dev/shm"); c.dir == "" && err == nil && info.IsDir() {
		c.dir = "/dev/shm"
	}
	return c, nil
}

func run(ctx context.Context, args []string, stdout io.Writer) error {
	c, err := parseFlags(args)
	if err != nil {
		return err
	}
	dir := parts.Must(os.MkdirTemp("", "reissue"))
	defer os.RemoveAll(dir)
	agentsDir := parts.Must(os.MkdirTemp(c.dir, "reissue"))
	defer os.RemoveAll(agentsDir)
	var text string
	var agents, spare []parts.Workload
	if c.nodeAgents {
		k := startCluster(ctx, c, dir)
		defer k.Stop()
		text, agents, spare = fmt.Sprintf(nodeServerConfig, k.Issuer, k.AdminKubeconfig), k.agents, k.spare
	} else {
		jwks := filepath.Join(dir, "jwks.json")
		tokens := parts.Must(parts.NewTokens(jwks))
		for i := range c.svids + 10*c.pods {
			agents = append(agents, parts.Must(tokens.Workload(i, c.nodes)))
		}
		text = fmt.Sprintf(parts.ServerConfig, "sqlite: state.db", jwks)
		agents, spare = agents[:c.svids], agents[c.svids:]
	}
	s, err := startServer(ctx, dir, text, c)
	if err != nil {
		return err
	}
	defer s.stop()
	begun := time.Now()
	f, err := startFleet(ctx, c, agentsDir, s, agents)
	if err != nil {
		return err
	}
	defer f.stop()
	if err := f.await(ctx, c.limit, func(n counts) bool { return n.Held == c.svids }); err != nil {
		return fmt.Errorf("waiting for each first SVID: %w", err)
	}
	if err := s.awaitSync(ctx, len(agents), c.limit); err != nil {
		return err
	}
	fmt.Fprintf(stdout, "fleet svids=%d agents=%d start=%.0fs\n", c.svids, len(agents), time.Since(begun).Seconds())
	pods := &pods{config: c, server: s, tokens: spare, domain: parts.Must(trust.ParseDomain(parts.TrustDomain))}
	m := &measured{config: c, server: s, fleet: f, pods: pods}
	if err := m.rotate(ctx); err != nil {
		return err
	}
	f.stop() // what is still to come is about the server alone
	quiet, err := pods.ask(ctx, time.After(c.quiet))
	if err != nil {
		return err
	}
	m.report(stdout)
	quiet.print(stdout, "quiet", c.pods, "")
	if c.admission != "" { // it would refuse the floor's callers
		return m.verdict()
	}
	rate, err := floor(ctx, s, spare, c.svids)
	if err != nil {
		return err
	}
	fmt.Fprintf(stdout, "floor rate=%.0f/s n=%d\n", rate, c.svids)
	fmt.Fprintf(stdout, "reissue ratio=%.2f\n", m.rate()/rate)
	return m.verdict()
}

// measured is what came of the rotation.
type measured struct {
	config config
	server *server
	fleet  *fleet
	pods   *pods

	from    time.Time
	begin   counts
	end     counts
	waits   latencies
	used    [3]time.Duration // by server, agents, new pods
	elapsed time.Duration
	exposed time.Duration // from the command until no agent trusts the old root
}

// rotate has the root rotated as one that is compromised, and waits until each SVID is replaced.
func (m *measured) rotate(ctx context.Context) error {
	began := time.Now()
	command := exec.CommandContext(ctx, m.server.binary, "rotate", "start", "--root", "--reason", "compromised", "-c", m.server.config)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("starting the rotation: %w: %s", err, out)
	}
	var before, used [3]time.Duration
	var at time.Time
	var have counts
	mark := func() { // the last but one sample is certain to precede the phase
		m.from, before, m.begin = at, used, have
		at, used, have = time.Now(), parts.Must(m.cpu()), parts.Must(m.fleet.read())
	}
	mark()
	reissue := func(phase string) bool { return phase == "reissue" }
	err := m.server.awaitPhase(ctx, m.config.limit, reissue, mark)
	if err != nil {
		return err
	}
	over, asked := make(chan time.Time), make(chan error, 1)
	go func() {
		var err error
		m.waits, err = m.pods.ask(ctx, over)
		asked <- err
	}()
	err = m.fleet.await(ctx, m.config.limit, func(n counts) bool { return n.Replaced == m.config.svids })
	after, cpuErr := m.cpu()
	close(over)
	if err := errors.Join(<-asked, err, cpuErr); err != nil {
		return fmt.Errorf("waiting for each SVID to be replaced: %w", err)
	}
	for i := range m.used {
		m.used[i] = after[i] - before[i]
	}
	if err := m.awaitDistrust(ctx); err != nil {
		return fmt.Errorf("waiting for the old root to be removed: %w", err)
	}
	m.exposed = time.Since(began)
	if m.end, err = m.fleet.read(); err != nil {
		return err
	}
	m.elapsed = time.Unix(0, m.end.Last).Sub(m.from)
	return nil
}

// awaitDistrust waits until no agent trusts the old root.
func (m *measured) awaitDistrust(ctx context.Context) error {
	if !m.config.nodeAgents {
		return m.fleet.await(ctx, m.config.limit, func(n counts) bool { return n.Safe == m.config.svids })
	}
	return m.server.awaitRetired(ctx, m.config.nodes, m.config.limit)
}

// cpu is the processor time that server, agents and new pods have used so far.
func (m *measured) cpu() (used [3]time.Duration, err error) {
	if used[0], err = parts.CPUTime(m.server.process.PID()); err != nil {
		return used, err
	}
	for _, p := range m.fleet.processes {
		one, err := parts.CPUTime(p.PID())
		if err != nil {
			return used, err
		}
		used[1] += one
	}
	used[2], err = parts.CPUTime(os.Getpid())
	return used, err
}

func (m *measured) rate() float64 { return float64(m.config.svids) / m.elapsed.Seconds() }

func (m *measured) report(w io.Writer) {
	fmt.Fprintf(w, "reissue svids=%d seconds=%.1f rate=%.0f/s target=%d/s twice=%d failed=%d\n",
		m.config.svids, m.elapsed.Seconds(), m.rate(), targetRate, m.end.Twice, m.end.Failed-m.begin.Failed)
	fmt.Fprintf(w, "distrusted seconds=%.0f target=60\n", m.exposed.Seconds())
	m.waits.print(w, "reissue", m.config.pods, fmt.Sprintf(" target=%dms", targetWait.Milliseconds()))
	for i, who := range []string{"server", "agents", "new-pods"} {
		fmt.Fprintf(w, "cpu who=%s seconds=%.1f svid=%.0fus\n", who, m.used[i].Seconds(),
			float64(m.used[i].Microseconds())/float64(m.config.svids))
	}
}

// verdict is of what was done. How fast it was is printed beside its targets, and depends on the machine.
func (m *measured) verdict() error {
	var missed []error
	if m.end.Twice > 0 {
		missed = append(missed, fmt.Errorf("%d SVIDs were replaced more than once", m.end.Twice))
	}
	if m.end.Failed > m.begin.Failed {
		fmt.Fprintln(os.Stderr, "the last try that failed:", m.end.Why)
	}
	if m.waits.failed > 0 {
		missed = append(missed, fmt.Errorf("%d new pods got no certificate; the first: %w", m.waits.failed, m.waits.first))
	}
	return errors.Join(missed...)
}
