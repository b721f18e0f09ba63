// Command reissue measures the replacement of a compromised root: a fleet holds SVIDs, `chancery rotate start --root
// --reason compromised` is run, and every SVID is replaced while new pods ask for their first one. It exits with code 1
// if a new pod gets no certificate, or an SVID is replaced twice.
//
// The server is the real one, with SQLite and both logs on disk. Several servers keep their state in the API server,
// behind a balancer that moves the agents once, so that each server knows agents that are now connected to another.
//
// By default the fleet consists of complete node agents, with their pods in a real API server. With -node-agents=false
// it consists of sidecar agents without their sockets. Many agents share a process. They run at low priority, because
// they share the server's CPUs, which real ones do not.
//
// The time of the re-issue counts from the last moment at which the rotation was seen before that phase. Distrusted is
// the time from the command until no agent trusts the old root, and confirmed until the gates show that. The floor is
// the same number of single requests to the same server, over kept connections. With -baseline, the servers of a
// release take turns with these, under the same agents.
//
// Output:
//
//	round who=chancery start=Ns reissue=Ns distrusted=Ns confirmed=Ns   start: until all have an SVID and a stream
//	reissue svids=N seconds=N rate=N/s target=2000/s twice=N failed=N    from here to the ratio: the last round
//	new-pods when=reissue rate=20/s n=N p50=Nms p99=Nms max=Nms failed=N target=100ms   (then when=quiet)
//	cpu who=server seconds=N svid=Nus                 (then who=agents and who=new-pods)
//	floor rate=N/s n=N
//	reissue ratio=N
//	median who=chancery svids=N servers=N rounds=N distrusted=Ns confirmed=Ns   (and target=8s for 1,500 SVIDs)
//	calculated who=chancery pods=150000 servers=3 seconds=N target=60 ...       with -servers 3; see estimate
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
	servers      int
	rounds       int
	baseline     string // a release in the tools' directory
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
	flags.IntVar(&c.servers, "servers", 1, "replicas of the server")
	flags.IntVar(&c.rounds, "rounds", 1, "rotations, each with a new CA and a new fleet")
	flags.StringVar(&c.baseline, "baseline", "", "a release in CHANCERY_TOOLS to compare with: released-COMMIT")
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
	if c.svids < c.nodes || c.nodes < 1 || c.processes < 1 || c.pods < 1 || c.servers < 1 || c.rounds < 1 {
		return config{}, errors.New(
			"-nodes, -servers, -rounds, -processes and -pods must be 1 or more, and -svids at least -nodes")
	}
	if c.servers > 1 && !c.nodeAgents {
		return config{}, errors.New("several servers need the API server of -node-agents")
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
	b := &bench{config: c, dir: parts.Must(os.MkdirTemp("", "reissue")), out: stdout}
	defer os.RemoveAll(b.dir)
	binary, err := parts.Binary(ctx, b.dir)
	if err != nil {
		return err
	}
	if c.nodeAgents {
		b.cluster = startCluster(ctx, c, b.dir)
		defer b.cluster.Stop()
		b.agents = b.cluster.agents
		b.spare = b.cluster.spare
	} else {
		tokens := parts.Must(parts.NewTokens(filepath.Join(b.dir, "jwks.json")))
		for i := range c.svids + 10*c.pods {
			b.agents = append(b.agents, parts.Must(tokens.Workload(i, c.nodes)))
		}
		b.agents, b.spare = b.agents[:c.svids], b.agents[c.svids:]
	}
	var own, baseline []*measured
	for round := 1; round <= c.rounds; round++ {
		if c.baseline != "" {
			m, err := b.round(ctx, "baseline", filepath.Join(toolsDir(), c.baseline, "chancery"), false)
			if err != nil {
				return fmt.Errorf("baseline: %w", err)
			}
			baseline = append(baseline, m)
		}
		m, err := b.round(ctx, "chancery", binary, round == c.rounds)
		if err == nil {
			err = m.verdict()
		}
		if err != nil {
			return err
		}
		own = append(own, m)
	}
	summarize(stdout, "baseline", baseline)
	summarize(stdout, "chancery", own)
	return nil
}

// bench is what the rounds share.
type bench struct {
	config        config
	dir           string
	out           io.Writer
	cluster       *cluster // nil for sidecar agents
	agents, spare []parts.Workload
}

// serverConfig returns the config of a replica of the CA in dir.
func (b *bench) serverConfig(dir string, replica int) string {
	state := "sqlite: state.db"
	k := b.cluster
	if k == nil {
		return fmt.Sprintf(parts.ServerConfig, state, filepath.Join(b.dir, "jwks.json"))
	}
	if b.config.servers > 1 {
		state = fmt.Sprintf("kubernetes: {namespace: kube-system, name: %s, kubeconfig: %q}, replica: server-%d, "+
			"dir: ., sealingKey: %q", filepath.Base(dir), k.AdminKubeconfig, replica, filepath.Join(dir, "state.key"))
	}
	return fmt.Sprintf(nodeServerConfig, state, k.Issuer, k.AdminKubeconfig)
}

// round rotates the root of a new CA under a new fleet. The last round prints its details.
func (b *bench) round(ctx context.Context, who, binary string, last bool) (*measured, error) {
	c := b.config
	dir := parts.Must(os.MkdirTemp(b.dir, "ca"))
	agentsDir := parts.Must(os.MkdirTemp(c.dir, "reissue"))
	defer os.RemoveAll(agentsDir)
	s, err := startServer(ctx, binary, dir, func(replica int) string { return b.serverConfig(dir, replica) }, c)
	if err != nil {
		return nil, err
	}
	defer s.stop()
	begun := time.Now()
	f, err := startFleet(ctx, c, agentsDir, s, b.agents)
	if err != nil {
		return nil, err
	}
	defer f.stop()
	if err := f.await(ctx, c.limit, func(n counts) bool { return n.Held == c.svids }); err != nil {
		return nil, fmt.Errorf("waiting for each first SVID: %w", err)
	}
	err = s.awaitSync(ctx, len(b.agents), c.limit)
	if err == nil && s.balancer != nil {
		s.balancer.cut() // most agents move, as they do when their streams reach the maximum age
		err = s.awaitSync(ctx, len(b.agents), c.limit)
	}
	if err != nil {
		return nil, err
	}
	start := time.Since(begun)
	pods := &pods{config: c, server: s, tokens: b.spare, domain: parts.Must(trust.ParseDomain(parts.TrustDomain))}
	m := &measured{config: c, server: s, fleet: f, pods: pods}
	if err := m.rotate(ctx); err != nil {
		return nil, err
	}
	f.stop() // what is still to come is about the server alone
	fmt.Fprintf(b.out, "round who=%s start=%.0fs reissue=%.1fs distrusted=%.1fs confirmed=%.1fs\n", who,
		start.Seconds(), m.elapsed.Seconds(), m.exposed.Seconds(), m.confirmed.Seconds())
	if !last {
		return m, nil
	}
	return m, b.detail(ctx, m)
}

// detail prints a round's figures, and measures its server without the fleet.
func (b *bench) detail(ctx context.Context, m *measured) error {
	c := b.config
	quiet, err := m.pods.ask(ctx, time.After(c.quiet))
	if err != nil {
		return err
	}
	m.report(b.out)
	quiet.print(b.out, "quiet", c.pods, "")
	if c.admission != "" || c.servers > 1 { // the floor's callers would be refused, or pass the balancer
		return nil
	}
	rate, err := floor(ctx, m.server, b.spare, c.svids)
	if err != nil {
		return err
	}
	fmt.Fprintf(b.out, "floor rate=%.0f/s n=%d\n", rate, c.svids)
	fmt.Fprintf(b.out, "reissue ratio=%.2f\n", m.rate()/rate)
	return nil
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

	confirmed time.Duration // from the command until the gates show that
	servers   time.Duration // the CPU time of all servers in that time
}

// rotate has the root rotated as one that is compromised, and waits until each SVID is replaced.
func (m *measured) rotate(ctx context.Context) error {
	var before, used [3]time.Duration
	var at time.Time
	var have counts
	mark := func() { // the last but one sample is certain to precede the phase
		m.from = at
		before = used
		m.begin = have
		at = time.Now()
		used = parts.Must(m.cpu())
		have = parts.Must(m.fleet.read())
	}
	mark()
	began := at
	idle := used[0]
	command := exec.CommandContext(ctx, m.server.binary, "rotate", "start", "--root", "--reason", "compromised",
		"-c", m.server.replicas[0].config)
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("starting the rotation: %w: %s", err, out)
	}
	reissue := func(phase string) bool { return phase == "reissue" || phase == "retire" || phase == "" }
	err := m.server.awaitPhase(ctx, m.config.limit, reissue, mark)
	if err != nil {
		return err
	}
	over := make(chan time.Time)
	asked := make(chan error, 1)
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
	m.confirmed, m.servers = time.Since(began), parts.Must(m.cpu())[0]-idle
	m.end, err = m.fleet.read()
	if err != nil {
		return err
	}
	m.elapsed = time.Unix(0, m.end.Last).Sub(m.from)
	m.exposed = time.Unix(0, m.end.LastSafe).Sub(began)
	return nil
}

// awaitDistrust waits until no agent trusts the old root, and the gates show that.
func (m *measured) awaitDistrust(ctx context.Context) error {
	agents := m.config.svids
	if m.config.nodeAgents {
		agents = m.config.nodes
	}
	if err := m.fleet.await(ctx, m.config.limit, func(n counts) bool { return n.Safe >= agents }); err != nil {
		return err
	}
	return m.server.awaitRetired(ctx, min(m.pods.next, len(m.pods.tokens)), m.config.limit)
}

// cpu is the processor time that server, agents and new pods have used so far.
func (m *measured) cpu() (used [3]time.Duration, err error) {
	for _, r := range m.server.replicas {
		one, err := parts.CPUTime(r.process.PID())
		if err != nil {
			return used, err
		}
		used[0] += one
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
