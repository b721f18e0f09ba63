package simulation

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// externalSources are those under which a parent signs its clusters' issuers with an intermediate.
var externalSources = []string{"files", "root-in-files", "parent-files", "parent", "parent-without-root", "offline"}

func chooseLayout(r *rand.Rand) Layout {
	l := Layout{
		Replicas: pick(r, 0, 0, 0, 2, 3), Source: pick(r, world.SourceKinds...), Peer: r.IntN(4) == 0,
		TTL: pick(r, 3*time.Minute, 3*time.Minute, 3*time.Minute, 8*time.Minute), IssuerLifetime: 24 * time.Hour,
	}
	switch n := r.IntN(10); {
	case n < 4:
		l.Clusters = pick(r, 1, 1, 1, 2)
		l.Source = pick(r, "sealed", "sealed", "key-store")
		l.IssuerLifetime = pick(r, 4*l.TTL, l.IssuerLifetime)
	case n < 5:
		l.Sibling = true
		l.Source = "files"
	}
	if l.Clusters > 0 && r.IntN(4) == 0 {
		l.Source = pick(r, externalSources...)
	}
	return l
}

// chooser chooses random steps.
type chooser struct {
	*rand.Rand
	seed     uint64
	ordinary bool
	last     Step
	options  []option
}

type option struct {
	weight float64
	step   Step
}

func newChooser(seed uint64) *chooser {
	return &chooser{seed: seed, Rand: rand.New(rand.NewPCG(seed, 1))}
}

// next returns an operation, and the wait after it. Most waits are much shorter than a rotation or a fault, so that
// operations overlap.
func (c *chooser) next(s *sim) []Step {
	c.options = nil
	main := s.site("main")
	s.refresh(main)
	at := pick(c.Rand, append(s.family(), main)...)
	if at != main {
		s.refresh(at)
	}
	c.rotations(s, main)
	c.controls(pick(c.Rand, main, main, at))
	c.revocations(s, at)
	c.state(s, at)
	c.faults(s)
	if c.ordinary {
		c.everyday(s, at)
	}

	step := c.draw()
	if c.last != nil && c.IntN(12) == 0 {
		step = c.last // commands are repeated
	}
	c.last = step
	steps := []Step{step}
	if c.IntN(2) == 0 && (main.Source.Root != nil || main.Previous != nil) {
		steps = append(steps, Step{"chores"})
	}
	if wait := pick(c.Rand, "", "", "1s", "3s", "10s", "30s"); wait != "" {
		steps = append(steps, Step{"wait", wait})
	}
	return steps
}

// add adds an option. Each seed favors some operations and neglects others, which makes rare sequences likelier.
func (c *chooser) add(weight float64, applies bool, format string, args ...any) {
	step := Step(strings.Fields(fmt.Sprintf(format, args...)))
	h := fnv.New64()
	h.Write([]byte(step[0]))
	if applies && (!c.ordinary || isOrdinary(step)) {
		taste := pick(rand.New(rand.NewPCG(c.seed, h.Sum64())), 0.1, 0.1, 1, 1, 4)
		c.options = append(c.options, option{weight * taste, step})
	}
}

func (c *chooser) draw() Step {
	total := 0.0
	for _, o := range c.options {
		total += o.weight
	}
	n := c.Float64() * total
	for _, o := range c.options {
		if n -= o.weight; n < 0 {
			return o.step
		}
	}
	return c.options[0].step
}

func (c *chooser) one(from ...string) string { return pick(c.Rand, from...) }

// source returns a kind of source for main's next root. Siblings must share one.
func (c *chooser) source(s *sim) string {
	switch {
	case s.layout.Sibling:
		return "files"
	case s.layout.Clusters > 0 && slices.Contains(externalSources, s.layout.Source):
		return c.one(append([]string{"sealed", "sealed", "key-store"}, externalSources...)...)
	case s.layout.Clusters > 0:
		return c.one("sealed", "sealed", "key-store")
	case c.IntN(2) == 0 && s.site("main").Source.Kind != "parent-chancery":
		return s.site("main").Source.Kind
	}
	return c.one(world.SourceKinds...)
}

func (c *chooser) rotations(s *sim, main *site) {
	if main.hasClockAhead() {
		return
	}
	start := 1.0
	if main.rotation.Rotation != nil {
		start = 0.1 // a second rotation must be refused
	}
	portion := c.one("", "", "--share=0", "--share=50", "--namespace=canary")
	next := slices.DeleteFunc(slices.Clone(domains), func(d string) bool { return d == main.rotation.TrustDomain })
	c.add(3*start, true, "rotate-issuer main %s", c.one("", "--now"))
	c.add(5*start, true, "rotate-root main %s %s", c.source(s), c.one("--now", portion))
	c.add(5*start, !s.layout.Sibling, "migrate main %s %s %s", c.one(next...), c.source(s), portion)
	c.add(2*start, main.Source.Root == nil, "replace-root main %s", c.one("", "reason:now"))
	c.add(3, true, "compromise main %s %s %s", c.one("root", "issuer"), c.source(s), c.one("", "", "--deadline=20s"))
	c.add(4, main.Source.Kind == "offline" || main.Source.Kind == "files", "new-issuer main")
	c.add(1, main.rotation.Rotation == nil && main.Previous != nil, "fix-sources main")
}

// controls adds the commands that change a running rotation.
func (c *chooser) controls(at *site) {
	r := at.rotation.Rotation
	if r == nil {
		return
	}
	own := at.parent == nil
	stolen := r.Reason == "compromised"
	c.add(3, true, "await %s %s %s", at.Name, c.one("issue", "reissue", "idle"), c.one("30s", "2m"))
	c.add(2, r.Paused == nil, "pause %s", at.Name)
	c.add(3, r.Paused != nil, "resume %s", at.Name)
	c.add(5, own && r.Phase == "issue", "share %s %s", at.Name, c.one("60", "100", "100"))
	c.add(3, own && (r.Phase == "distribute" || r.Phase == "prepare"), "abort %s", at.Name)
	c.add(3, own && !stolen, "rollback %s", at.Name)
	c.add(2, own && stolen, "deadline %s 10s", at.Name)
	c.add(2, own && stolen, "retire %s", at.Name)
	c.add(1.5, true, "override %s", at.Name)
}

func (c *chooser) revocations(s *sim, at *site) {
	below := slices.DeleteFunc(slices.Clone(s.workloads), func(w *workload) bool { return !w.site.follows(at) })
	w := pick(c.Rand, below...)
	c.add(2, true, "revoke-identity %s %s", at.Name, w)
	c.add(1.5, true, "revoke-serial %s %s", at.Name, w)
	c.add(0.7, !w.site.gone, "revoke-node %s", w)
	c.add(0.4, true, "revoke-all %s", at.Name)
	for _, w := range below {
		c.add(2, w.exclusions[at] != nil, "restore-identity %s %s", at.Name, w)
		machine := w.isMachine() && w.site == at
		c.add(1, machine && w.enrollment != "", "evict %s %s", w, c.one("", "--revoke"))
		c.add(0.3, machine, "enroll %s", w)
		c.add(4, machine && w.enrollment == "", "enroll %s", w)
		c.add(1, machine && w.registration != "", "registration %s %s", w, c.one("update", "apply", "delete", "create"))
		c.add(4, machine && w.registration == "", "registration %s create", w)
	}
	c.add(1.2, true, "rotate-jwt-key %s", at.Name)
	c.add(1, true, "taint-jwt-key %s", at.Name)
	c.add(0.5, true, "join-token %s %s", at.Name, c.one("", "delete"))
	c.add(0.5, true, "admin-cert %s", at.Name)
}

func (c *chooser) state(s *sim, at *site) {
	backup := c.IntN(len(at.backups) + 1)
	c.add(3, true, "backup %s", at.Name)
	c.add(3, true, "restore %s %d", at.Name, backup)
	c.add(1.2, true, "copy %s %d %s", at.Name, backup, c.one("20s", "90s"))
	c.add(0.6, true, "reseal %s", at.Name)
	c.add(0.8, true, "old-format %s %s", at.Name, c.one("8", "11", "13"))
	c.add(1.5, at.rotation.TrustDomain != at.Domain, "rename-domain %s", at.Name)
	c.add(0.4, true, "set-lifetime %s %s", at.Name, pick(c.Rand, s.layout.TTL, s.layout.TTL*2/3))
	c.add(0.7, true, "restart %s", at.Name)
	c.add(0.6, !at.followsSPIRE, "spire %s follow", at.Name)
	c.add(3, at.followsSPIRE, "spire %s drop", at.Name)
	c.add(3, s.layout.Peer, "peer %s", c.one("stolen", "stolen", "import", "forget", "refresh"))
	if s.layout.Clusters > 0 {
		cluster := s.site(c.one(clusterNames[:s.layout.Clusters]...))
		c.add(1.2, !cluster.forgotten, "forget-cluster %s", cluster.Name)
		c.add(3, cluster.forgotten, "allow-cluster %s", cluster.Name)
		c.add(1, true, "rebuild-cluster %s", cluster.Name)
	}
}

func (c *chooser) faults(s *sim) {
	if len(s.faults) >= 2 {
		return
	}
	at := pick(c.Rand, slices.DeleteFunc(slices.Clone(s.sites), func(x *site) bool { return x.gone })...)
	host := pick(c.Rand, at.hosts()...).Name
	replica := pick(c.Rand, at.Replicas...).Name
	lasts := c.one("5s", "20s", "45s", "2m", "4m")
	inFamily := at.Name != "peer"
	c.add(2.5, true, "kill %s %s", host, lasts)
	c.add(2, true, "partition %s %s", c.one(host, host, at.Name), lasts)
	c.add(1, inFamily, "lose-disk %s", host)
	c.add(1, inFamily, "lose-store %s", at.Name)
	c.add(4, at.Database != nil, "fail-store %s %s %s", c.one(replica, at.Name),
		c.one("refusing", "hanging", "unanswered"), lasts)
	remote := slices.Contains([]string{"key-store", "parent", "parent-without-root"}, at.Source.Kind)
	c.add(4, remote, "fail-source %s %s %s", at.Name, c.one("refusing", "hanging"), lasts)
	c.add(0.7, inFamily, "set-clock %s %s %s", host, c.one("5m", "-5m", "2h", "-2h"), c.one("20s", "2m"))
}
