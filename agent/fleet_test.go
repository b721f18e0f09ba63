package agent

import (
	"bufio"
	"context"
	"crypto"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fleet is many agents that lost all servers at once, and the one server that came back.
type fleet struct {
	t      *testing.T
	domain trust.Domain
	root   *x509.Certificate
	issuer *ca.Issuer
	addr   string
	token  func(node, account int) string

	end func() serverSaid // stops the server
}

// member is one agent of the fleet.
type member struct {
	id     trust.ID
	token  string
	own    *trust.Identity // nil for a new pod
	expiry time.Time       // expiry of own

	attempts  int
	refusals  int       // attempts that the server answered with a refusal
	first     time.Time // time of the first attempt
	served    time.Time
	order     int64 // position in the order of service
	lastError error
}

// counted counts the connections that the server accepts.
type counted struct {
	net.Listener
	n *atomic.Int64
}

func (l counted) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.n.Add(1)
	}
	return c, err
}

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

const onNode = 100 // agents

// slowKey signs slowly, like an HSM or a cloud KMS, so that the key is the bottleneck rather than this machine.
type slowKey struct{ crypto.Signer }

func (k slowKey) Sign(r io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	time.Sleep(signing)
	return k.Signer.Sign(r, digest, opts)
}

// newFleet makes the authority, and starts the server.
func newFleet(t *testing.T, n int) *fleet {
	dir := t.TempDir()
	if shm, err := os.MkdirTemp("/dev/shm", "chancery-fleet-"); err == nil { // a log whose disk is not shared
		t.Cleanup(func() { os.RemoveAll(shm) })
		dir = shm
	}
	f := &fleet{t: t, domain: must(trust.ParseDomain("cluster.local"))}
	log := must(audit.Open(filepath.Join(dir, "agents.jsonl")))
	t.Cleanup(func() { log.Close() })
	made := must(ca.Create(t.Context(), ca.CreateConfig{Domain: f.domain, LogID: ca.MinLogID + 1, Log: log}))
	f.root = made.Root
	f.issuer = f.newIssuer(made.IssuerKey, made.Issuer, log)
	key := pkitest.NewKey()
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k"}}, nil))
	f.token = func(node, account int) string { return token(signer, node, account) }
	f.start(dir, n, map[string][]byte{
		"issuer.key": must(x509.MarshalPKCS8PrivateKey(made.IssuerKey)), "issuer": made.Issuer.Raw, "root": made.Root.Raw,
		"jwks.json": must(json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{KeyID: "k", Key: key.Public(), Use: "sig"}}})),
	})
	return f
}

// token returns the token of a pod that has its own service account.
func token(signer jose.Signer, node, account int) string {
	now := time.Now()
	payload := must(json.Marshal(map[string]any{
		"iss": "https://k8s.test", "sub": fmt.Sprint("system:serviceaccount:foo:web-", account), "aud": "chancery", "jti": fmt.Sprint(account),
		"iat": now.Add(-time.Minute).Unix(), "exp": now.Add(time.Hour).Unix(),
		"kubernetes.io": map[string]any{
			"namespace": "foo", "serviceaccount": map[string]string{"name": fmt.Sprint("web-", account)},
			"node": map[string]string{"name": fmt.Sprint("node-", node)}, "pod": map[string]string{"name": "p", "uid": fmt.Sprint("uid-", account)},
		},
	}))
	return must(must(signer.Sign(payload)).CompactSerialize())
}

func (f *fleet) newIssuer(key crypto.Signer, cert *x509.Certificate, log *audit.Log) *ca.Issuer {
	return must(ca.NewIssuer(ca.IssuerConfig{
		Domain: f.domain, Key: key, Chain: []*x509.Certificate{cert}, LogID: ca.MinLogID + 1, Log: log,
		Bundle: must(trust.NewBundle(f.domain, 1, []*x509.Certificate{f.root})),
	}))
}

// start runs the server in a separate process until the test ends. In this process, ten thousand busy agents would
// starve it of CPU, which remote agents cannot do.
func (f *fleet) start(dir string, n int, files map[string][]byte) {
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			f.t.Fatal(err)
		}
	}
	cmd := exec.Command(must(os.Executable()), "-test.run", "^TestFleetServer$", "-test.timeout", "20m")
	cmd.Env = append(os.Environ(), "FLEET_SERVER="+dir, fmt.Sprint("FLEET_SLOTS=", slotsFor(n)), fmt.Sprint("FLEET_QUEUE=", max(n/maxQueue, 10)),
		fmt.Sprint("FLEET_WAIT=", min(max(time.Duration(n)*time.Second/2000, time.Second), 5*time.Second))) // the default, or less for a small fleet
	cmd.Stderr = os.Stderr
	in := must(cmd.StdinPipe())
	out := bufio.NewReader(must(cmd.StdoutPipe()))
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	f.addr = strings.TrimSpace(must(out.ReadString('\n')))
	f.end = sync.OnceValue(func() (said serverSaid) {
		in.Close()
		if err := errors.Join(json.NewDecoder(out).Decode(&said), drain(out), cmd.Wait()); err != nil {
			f.t.Errorf("the server: %v", err)
		}
		return said
	})
	f.t.Cleanup(func() { f.end() })
}

func drain(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// serverSaid holds the statistics that the server reports when it exits.
type serverSaid struct {
	Answers    map[string]int // by outcome
	Accepted   int            // connections
	NotBegun   int            // connections closed before a handshake
	Heap       uint64         // peak
	Processors time.Duration  // CPU time
}

// TestFleetServer is the server process of TestD19AFleetComesBack. It is a real server with a slow key and few slots,
// so that requests have to queue. It serves until its standard input is closed.
func TestFleetServer(t *testing.T) {
	dir := os.Getenv("FLEET_SERVER")
	if dir == "" {
		t.Skip("it is started by TestD19AFleetComesBack")
	}
	file := func(name string) []byte { return must(os.ReadFile(filepath.Join(dir, name))) }
	f := &fleet{t: t, domain: must(trust.ParseDomain("cluster.local")), root: must(x509.ParseCertificate(file("root")))}
	log := must(audit.Open(filepath.Join(dir, "server.jsonl")))
	defer log.Close()
	f.issuer = f.newIssuer(slowKey{must(x509.ParsePKCS8PrivateKey(file("issuer.key"))).(crypto.Signer)}, must(x509.ParseCertificate(file("issuer"))), log)
	cluster := must(podauth.New(podauth.Config{Name: "Kubernetes", Issuer: "https://k8s.test", Audiences: []string{"chancery"}, JWKSFile: filepath.Join(dir, "jwks.json")}))
	own := f.identity(trust.SystemID(f.domain, "server"), 0)
	registry := prometheus.NewRegistry()
	server := csr.NewServer(must(csr.NewService(csr.Config{
		Authority:   &csrtest.Authority{Domain: f.domain, Issuer: func() (*ca.Issuer, error) { return f.issuer, nil }},
		Distributor: new(csrtest.Distributor), Profile: must(ca.NewProfile("workload", ca.ProfileConfig{})),
		Clusters:  map[string]csr.ClusterConfig{"Kubernetes": {Cluster: cluster}},
		Admission: admission.Config{MaxInFlight: must(strconv.Atoi(os.Getenv("FLEET_SLOTS"))), MaxQueue: must(strconv.Atoi(os.Getenv("FLEET_QUEUE"))), MaxWait: must(time.ParseDuration(os.Getenv("FLEET_WAIT")))},
		Log:       log, Sampler: &ca.Sampler{}, Logger: slog.New(slog.DiscardHandler), Metrics: csr.NewMetrics(registry),
	})), func() *trust.Identity { return own })
	l := counted{must(net.Listen("tcp", "127.0.0.1:0")), new(atomic.Int64)}
	fmt.Println(l.Addr())
	peak := watch()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		drain(os.Stdin)
		cancel()
	}()
	if err := server.Run(ctx, l); err != nil {
		t.Error(err)
	}
	said := serverSaid{Answers: map[string]int{}, Accepted: int(l.n.Load()), Heap: peak(), Processors: used()}
	for _, family := range must(registry.Gather()) {
		for _, m := range family.Metric {
			switch family.GetName() {
			case "chancery_csr_request_seconds":
				for _, label := range m.Label {
					if label.GetName() == "outcome" {
						said.Answers[label.GetValue()] += int(m.Histogram.GetSampleCount())
					}
				}
			case "chancery_csr_handshakes_refused_total":
				said.NotBegun += int(m.Counter.GetValue())
			}
		}
	}
	fmt.Println(string(must(json.Marshal(said))))
}

// used returns the processor time of this process.
func used() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// The test server issues about 60 certificates a second for 500 agents and 260 for 2,000 or more, with the signing
// latency of a cloud KMS. The agents share its CPUs and use more CPU time than it does.
const (
	signing = 150 * time.Millisecond

	maxQueue = 10 // one in so many agents has room in the queue, so that most are refused at first
	newPods  = 10 // one in so many agents has no SVID
	checked  = 10 // one in so many answers is verified
)

// slotsFor returns how many requests the server works on at a time.
func slotsFor(agents int) int { return min(max(agents/50, 1), 40) }

// takes returns how long the server needs for all agents.
func takes(agents int) time.Duration { return signing * time.Duration(agents/slotsFor(agents)) }

// identity issues an identity directly, bypassing the server.
func (f *fleet) identity(id trust.ID, ttl time.Duration) *trust.Identity {
	p := ca.ServerProfile()
	key := pkitest.NewKey()
	r := ca.Request{ID: id, PublicKey: key.Public(), TTL: ttl}
	if !id.Reserved() {
		p = must(ca.NewProfile("workload", ca.ProfileConfig{}))
		r.Attestation = &ca.Attestation{Cluster: "Kubernetes", Time: time.Now()}
	}
	cert := must(x509.ParseCertificate(must(f.issuer.Issue(f.t.Context(), must(f.issuer.Prepare(p, r)))).DER))
	return &trust.Identity{ID: id, Chain: append([]*x509.Certificate{cert}, f.issuer.Chain()...), Key: key, Bundle: f.issuer.Bundle(), ReceivedAt: time.Now()}
}

// members creates the agents. A tenth have no SVID, like new pods or agents whose SVID has expired. The others' SVIDs
// expire between three seconds and three times the server's total service time after begin, as after an outage.
func (f *fleet) members(n int) (all []*member, begin time.Time) {
	all = make([]*member, n)
	lives := 3 * takes(n)
	const trial = 100
	r := testenv.Rand(f.t)
	made := func(from, to int) {
		var wg sync.WaitGroup
		places := make(chan struct{}, 64) // concurrent calls share the log's fsyncs
		for i := from; i < to; i++ {
			places <- struct{}{}
			share := r.Float64()
			wg.Go(func() {
				defer func() { <-places }()
				m := &member{id: must(trust.WorkloadID(f.domain, "foo", fmt.Sprint("web-", i))), token: f.token(i%(n/onNode), i)}
				all[i] = m
				if i%newPods > 0 {
					m.own = f.identity(m.id, time.Until(begin)+3*time.Second+time.Duration(float64(lives)*share))
					m.expiry = m.own.NotAfter()
				}
			})
		}
		wg.Wait()
	}
	begun := time.Now()
	begin = begun.Add(time.Minute)
	made(0, trial) // a trial run to measure this machine's speed
	begin = begun.Add(time.Second + time.Since(begun)*time.Duration(2*n/trial))
	made(0, n)
	if late := time.Since(begin); late > time.Second {
		f.t.Logf("the agents took %s longer to make than the first ones: each has as much less left", late)
	}
	time.Sleep(time.Until(begin))
	return all, begin
}

// beginning limits concurrent first attempts, because one process simulates all agents. Without it, agents would time
// out from CPU contention among themselves, which a real fleet does not have.
var beginning = make(chan struct{}, 300)

// begins waits for a slot in beginning. The slot is released by calling begun, or after two seconds.
func begins() (begun func()) {
	beginning <- struct{}{}
	begun = sync.OnceFunc(func() { <-beginning })
	time.AfterFunc(2*time.Second, begun)
	return begun
}

// run simulates an agent that lost its server, using the real client and the SVID rotator's backoff.
func (f *fleet) run(ctx context.Context, m *member, count *atomic.Int64) error {
	c := client.New(client.Config{
		Servers: []string{f.addr}, Domain: f.domain, ID: m.id,
		Roots:   func() ([]*x509.Certificate, error) { return []*x509.Certificate{f.root}, nil },
		Token:   func(context.Context) (string, error) { return m.token, nil },
		Current: func() *trust.Identity { return m.own },
	})
	begun := begins()
	m.first = time.Now()
	var tries rotate.Tries
	for {
		m.attempts++
		call, cancel := context.WithTimeout(ctx, 15*time.Second)
		key := pkitest.NewKey() // a new key per attempt, as in the SVID rotator
		chain, bundle, err := c.Issue(call, key)
		cancel()
		begun()
		if err == nil {
			m.served = time.Now()
			m.order = count.Add(1)
			if m.order%checked != 0 {
				return nil
			}
			_, err = trust.NewIdentity(m.id, chain, key, bundle, time.Now())
			return err
		}
		m.lastError = err
		if r, ok := errors.AsType[*client.Refused](err); ok {
			m.refusals++
			if r.Reason != csr.ReasonBusy {
				return err
			}
		}
		left := time.Duration(0)
		if m.own != nil {
			left = time.Until(m.expiry)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("after %d attempts: %w", m.attempts, m.lastError)
		case <-time.After(tries.Pause(err, left)):
		}
	}
}

// After an outage of all servers, the whole fleet reconnects within seconds to one slow server with a short queue. No
// work is wasted on refused agents, and agents whose SVIDs would expire while waiting are served first.
func TestD19AFleetComesBack(t *testing.T) {
	if testing.Short() {
		t.Skip("it needs the processors: under the race detector it is they that decide the order, and not the server")
	}
	n := 500 // with more agents, a busy machine's CPUs become the bottleneck instead of the server
	if all := os.Getenv("FLEET_AGENTS"); all != "" {
		n = must(strconv.Atoi(all))
	}
	f := newFleet(t, n)
	all, begun := f.members(n)
	spread := takes(n) / 2 // 20 s for 10,000 agents, like the rotators' backoff after a 30 s outage
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	var count, failed atomic.Int64
	var wg sync.WaitGroup
	r := testenv.Rand(t)
	for _, m := range all {
		wait := testenv.RandDuration(r, spread)
		wg.Go(func() {
			time.Sleep(wait)
			if err := f.run(ctx, m, &count); err != nil {
				if failed.Add(1) <= 5 {
					t.Errorf("%s: %v", m.id, err)
				}
			}
		})
	}
	peak := watch()
	wg.Wait()
	heap := peak()
	if n := failed.Load(); n > 0 {
		t.Fatalf("%d agents did not come back", n)
	}
	t.Logf("%d agents came back in %s; heap %d MB at most", n, time.Since(begun).Round(time.Millisecond), heap>>20)
	f.judgeWork(all)
	f.judgeOrder(all)
}

// judgeWork checks that the server's issuances, handshakes and memory, and the agents' attempts, are proportionate to
// the number of agents served.
func (f *fleet) judgeWork(all []*member) {
	n := len(all)
	said := f.end()
	out := said.Answers
	attempts := 0
	most := 0
	refusals := 0
	for _, m := range all {
		attempts += m.attempts
		most = max(most, m.attempts)
		refusals += m.refusals
	}
	handshakes := said.Accepted - said.NotBegun
	f.t.Logf("%d attempts, at most %d of one agent, %d of them refused with an answer; %d connections, %d not begun; answers %v",
		attempts, most, refusals, said.Accepted, said.NotBegun, out)
	f.t.Logf("the server used %s of processor time, %d MB of heap at most; the agents %s", said.Processors.Round(time.Millisecond), said.Heap>>20,
		used().Round(time.Millisecond))
	tenth := n / 10
	byTime := slices.SortedFunc(slices.Values(all), func(a, b *member) int { return int(a.order - b.order) })
	var took []time.Duration
	for i := range 10 {
		took = append(took, byTime[min((i+1)*tenth, n-1)].served.Sub(byTime[i*tenth].served).Round(10*time.Millisecond))
	}
	f.t.Logf("each tenth of them took %v", took)
	if lost := out["ok"] - n; lost > n/100 {
		f.t.Errorf("%d certificates were issued that nobody got", lost)
	}
	if out[csr.ReasonBusy] < n/10 {
		f.t.Errorf("only %d refusals: there was no contention, and nothing was tested", out[csr.ReasonBusy])
	}
	if limit := uint64(n)*64<<10 + 32<<20; said.Heap > limit {
		f.t.Errorf("the server had %d MB of heap; want at most %d", said.Heap>>20, limit>>20)
	}
	if handshakes > n+n/4 {
		f.t.Errorf("%d handshakes for %d certificates", handshakes, n)
	}
	if attempts > 6*n || most > 30 {
		f.t.Errorf("%d attempts of %d agents, at most %d of one", attempts, n, most)
	}
}

// judgeOrder compares the number of SVIDs that expired while waiting with two simulations that use the same response
// times: first come, first served, and the optimal order, earliest expiry first across all nodes.
func (f *fleet) judgeOrder(all []*member) {
	lost := func(m *member, served time.Time) bool {
		return m.own != nil && m.expiry.After(m.first) && served.After(m.expiry)
	}
	var moments []time.Time
	really := 0
	inTurn := 0
	best := 0
	for _, m := range all {
		moments = append(moments, m.served)
		if lost(m, m.served) {
			really++
		}
	}
	slices.SortFunc(moments, time.Time.Compare)
	coming := slices.SortedFunc(slices.Values(all), func(a, b *member) int { return a.first.Compare(b.first) })
	for i, m := range coming {
		if lost(m, moments[i]) {
			inTurn++
		}
	}
	var waiting []*member // sorted by expiry
	next := 0
	for _, at := range moments {
		for ; next < len(coming) && !coming[next].first.After(at); next++ {
			if m := coming[next]; m.own != nil && m.expiry.After(m.first) {
				i, _ := slices.BinarySearchFunc(waiting, m, func(a, b *member) int { return a.expiry.Compare(b.expiry) })
				waiting = slices.Insert(waiting, i, m)
			}
		}
		for len(waiting) > 0 && lost(waiting[0], at) {
			best++
			waiting = waiting[1:]
		}
		if len(waiting) > 0 {
			waiting = waiting[1:]
		}
	}
	f.t.Logf("%d SVIDs ended before they were renewed; in the order of coming it would have been %d, in the best order %d", really, inTurn, best)
	if inTurn-best < len(all)/50 {
		f.t.Errorf("the order would have saved nearly nobody's SVID (%d of %d): nothing was tested", inTurn-best, inTurn)
	}
	if saved := inTurn - really; 4*saved < inTurn-best {
		f.t.Errorf("%d lost their SVID; in the order of coming %d would have, in the best one %d: urgency counts for little", really, inTurn, best)
	}
}

// watch samples the heap size until peak is called, which returns the maximum.
func watch() (peak func() uint64) {
	stop := make(chan struct{})
	done := make(chan uint64)
	go func() {
		var most uint64
		for {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			most = max(most, m.HeapAlloc)
			select {
			case <-stop:
				done <- most
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	return func() uint64 { close(stop); return <-done }
}
