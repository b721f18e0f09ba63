package main

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

const (
	fleetArgument = "fleet" // the program's first argument in its role as some of the agents
	// starting bounds the agents of a process that have no SVID yet: more would be in each other's way.
	starting    = 16
	statusEvery = 50 * time.Millisecond
)

// fleet is all agents, as processes.
type fleet struct {
	dirs      []string
	processes []*parts.Process
	once      sync.Once
}

// share is what one process plays.
type share struct {
	Server, Roots string
	Agents        []parts.Workload
	Nodes         bool // they are node agents
}

// counts says how far agents have come.
type counts struct {
	Held     int    // have had a first SVID
	Replaced int    // have had a second one,
	Twice    int    // and a third one
	Safe     int    // no longer trust their first root
	Failed   int    // tries for one that failed
	Last     int64  // when an SVID was replaced last, in nanoseconds
	LastSafe int64  // when an agent last became safe
	Why      string // the last of these failed
}

// add counts the nth SVID of an identity.
func (c *counts) add(n int, at time.Time) {
	switch n {
	case 1:
		c.Held++
	case 2:
		c.Replaced++
		c.Last = at.UnixNano()
	case 3:
		c.Twice++
	}
}

// distrust counts an agent that has dropped its first root.
func (c *counts) distrust(at time.Time) {
	c.Safe++
	c.LastSafe = at.UnixNano()
}

func startFleet(ctx context.Context, c config, dir string, s *server, agents []parts.Workload) (*fleet, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("finding own executable: %w", err)
	}
	f := new(fleet)
	for p := range c.processes {
		one := share{Server: s.addr, Roots: s.roots, Nodes: c.nodeAgents}
		for i := p; i < len(agents); i += c.processes {
			one.Agents = append(one.Agents, agents[i])
		}
		own := filepath.Join(dir, fmt.Sprintf("agents-%d", p))
		text, err := json.Marshal(one)
		if err == nil {
			err = os.Mkdir(own, 0o700)
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(own, "share.json"), text, 0o600)
		}
		var child *parts.Process
		if err == nil {
			child, err = parts.Start(ctx, own, "nice", "-n", fmt.Sprint(c.nice), self, fleetArgument, own)
		}
		if err != nil {
			f.stop()
			return nil, fmt.Errorf("starting agents: %w", err)
		}
		f.dirs = append(f.dirs, own)
		f.processes = append(f.processes, child)
	}
	return f, nil
}

func (f *fleet) stop() {
	f.once.Do(func() {
		var all sync.WaitGroup
		for _, p := range f.processes {
			all.Go(p.Stop)
		}
		all.Wait()
	})
}

// read sums up what the processes say.
func (f *fleet) read() (sum counts, err error) {
	for i, dir := range f.dirs {
		if err := f.processes[i].Ended(); err != nil {
			return sum, err
		}
		text, err := os.ReadFile(filepath.Join(dir, "counts.json"))
		if os.IsNotExist(err) {
			continue
		}
		var one counts
		if err == nil {
			err = json.Unmarshal(text, &one)
		}
		if err != nil {
			return sum, fmt.Errorf("reading what agents have: %w", err)
		}
		sum.Held += one.Held
		sum.Replaced += one.Replaced
		sum.Twice += one.Twice
		sum.Safe += one.Safe
		sum.LastSafe = max(sum.LastSafe, one.LastSafe)
		sum.Failed += one.Failed
		sum.Last = max(sum.Last, one.Last)
		if one.Why != "" {
			sum.Why = one.Why
		}
	}
	return sum, nil
}

// await waits until the agents have come so far.
func (f *fleet) await(ctx context.Context, limit time.Duration, enough func(counts) bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		got, err := f.read()
		if err != nil || enough(got) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the agents have come as far as %+v: %w", got, ctx.Err())
		case <-time.After(statusEvery):
		}
	}
}

// player plays some agents.
type player struct {
	dir    string
	share  share
	domain trust.Domain
	roots  []*x509.Certificate
	places chan struct{}

	mu sync.Mutex // guards n
	n  counts
}

// play runs the fleet described in a directory until the parent exits, which closes standard input.
func play(ctx context.Context, dir string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	p := &player{dir: dir, places: make(chan struct{}, starting)}
	text, err := os.ReadFile(filepath.Join(dir, "share.json"))
	if err == nil {
		err = json.Unmarshal(text, &p.share)
	}
	if err == nil {
		p.domain, err = trust.ParseDomain(parts.TrustDomain)
	}
	if err == nil {
		p.roots, err = client.RootsFile(p.share.Roots)()
	}
	if err != nil {
		return fmt.Errorf("reading what to play: %w", err)
	}
	failed := make(chan error, 1)
	go p.tell(ctx)
	for i := range p.share.Agents {
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return err
		case p.places <- struct{}{}:
		}
		go func() {
			if err := p.agent(ctx, i); err != nil {
				select {
				case failed <- err:
				default:
				}
			}
		}()
	}
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		return err
	}
}

// agent plays one agent: what `chancery agent` is made of, but for the socket.
func (p *player) agent(ctx context.Context, i int) error {
	if p.share.Nodes {
		return p.nodeAgent(ctx, i)
	}
	w := p.share.Agents[i]
	id, err := trust.ParseID(w.ID)
	if err != nil {
		return err
	}
	logger := slog.New(slog.DiscardHandler)
	table, err := consumers.Open(consumers.Config{File: filepath.Join(p.dir, fmt.Sprintf("%d.consumers", i)), Logger: logger})
	if err != nil {
		return err
	}
	defer table.Close()
	kept := client.OpenPinnedTrust(client.PinnedTrustConfig{Domain: p.domain, Logger: logger})
	k := agent.NewIdentityManager(agent.IdentityConfig{
		Client: client.Config{
			Servers: []string{p.share.Server}, Domain: p.domain, ID: id, Cluster: parts.ClusterName, PinnedTrust: kept,
			Roots: func() ([]*x509.Certificate, error) { return p.roots, nil },
			Token: func(context.Context) (string, error) { return w.Token, nil },
		},
		Logger: logger, Table: table,
		Observe: func(err error) {
			if err != nil {
				p.count(func(n *counts) {
					n.Failed++
					n.Why = err.Error()
				})
			}
		},
	})
	go p.watch(ctx, k)
	return k.Run(ctx)
}

// watch counts the SVIDs of an agent.
func (p *player) watch(ctx context.Context, k *agent.IdentityManager) {
	last := ""
	svids := 0
	safe := false
	for { // what changes may be roots or CRLs alone
		id, changed := k.Current()
		if !safe && id != nil && !slices.ContainsFunc(id.Bundle.Roots(), p.roots[0].Equal) {
			safe = true
			p.count(func(n *counts) { n.distrust(time.Now()) })
		}
		if id != nil && id.Serial() != last {
			last = id.Serial()
			if svids++; svids == 1 {
				<-p.places
			}
			p.count(func(n *counts) { n.add(svids, time.Now()) })
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (p *player) count(change func(*counts)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.n)
}

// tell keeps the file of counts up to date.
func (p *player) tell(ctx context.Context) {
	path := filepath.Join(p.dir, "counts.json")
	last := counts{}
	for ctx.Err() == nil {
		p.mu.Lock()
		n := p.n
		p.mu.Unlock()
		if n != last {
			text, _ := json.Marshal(n) // it has numbers alone
			if os.WriteFile(path+".new", text, 0o600) == nil && os.Rename(path+".new", path) == nil {
				last = n
			}
		}
		time.Sleep(statusEvery)
	}
}
