package simulation

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// The times within which everything must work again, as docs/operate/outages.md promises them.
const (
	restartLag  = 30 * time.Second // after a program has started
	networkLag  = 70 * time.Second // after a kill or a partition, which a connection notices only by its keepalives
	recoveryLag = 3 * time.Minute  // after any other fault
)

// noticeLag is the time within which a server notices that it has lost the store (docs/install/state.md).
const noticeLag = 30 * time.Second

// fault is a fault that has not ended.
type fault struct {
	name  string
	site  *site
	host  *world.Host // nil if it affects the whole site
	until time.Time
	lag   time.Duration
	end   func()

	stranded *world.Host // the one replica that it keeps from publishing; may be nil
}

// begin records a fault that lasts for the duration in an argument.
func (s *sim) begin(f *fault, duration string) bool {
	f.until = time.Now().Add(s.duration(duration))
	s.faults = append(s.faults, f)
	return true
}

func (s *sim) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	s.Check(err)
	return d
}

// endFaults ends the faults that are due by a time.
func (s *sim) endFaults(by time.Time) {
	for _, f := range slices.Clone(s.faults) {
		if !f.until.After(by) {
			s.say("  end of %s", f.name)
			f.end()
			s.impair(f.site, f.host, f.lag)
			s.faults = slices.DeleteFunc(s.faults, func(other *fault) bool { return other == f })
		}
	}
}

func (s *sim) suffers(name string) bool {
	return slices.ContainsFunc(s.faults, func(f *fault) bool { return f.name == name })
}

// killed compares the hosts, because those of a rebuilt cluster have the names of the old ones.
func (s *sim) killed(h *world.Host) bool {
	return slices.ContainsFunc(s.faults, func(f *fault) bool { return f.host == h && f.name == "kill "+h.Name })
}

// subject returns what a fault of a host disturbs: an agent, or else the whole site.
func subject(c *site, h *world.Host) any {
	if h == nil || c.replicaOn(h) != nil {
		return c
	}
	return h
}

// impair records that a host, or the whole site for nil, may not work for a time.
func (s *sim) impair(c *site, h *world.Host, lag time.Duration) {
	key := subject(c, h)
	until := time.Now().Add(lag)
	if until.After(s.impaired[key]) {
		s.impaired[key] = until
	}
}

func (s *sim) isImpaired(key any) bool {
	return time.Now().Before(s.impaired[key]) ||
		slices.ContainsFunc(s.faults, func(f *fault) bool { return f.lag > 0 && subject(f.site, f.host) == key })
}

// disturbed reports whether a site or its parent has a fault, or is still recovering from one.
func (s *sim) disturbed(c *site) bool {
	return s.isImpaired(c) || c.forgotten || c.unknown || c.gone || (c.parent != nil && s.isImpaired(c.parent))
}

// cutOff reports whether a workload's agent may be unable to reach a working server.
func (s *sim) cutOff(w *workload) bool { return s.isImpaired(w.Agent.Host) || s.disturbed(w.site) }

// target returns the site with a name, or the host with that name and its site.
func (s *sim) target(name string) (*site, *world.Host) {
	if c := s.site(name); c != nil {
		return c, nil
	}
	return s.host(name)
}

func (s *sim) kill(args []string) bool {
	c, h := s.host(args[0])
	if h == nil || !h.Running() {
		return false
	}
	s.begin(&fault{name: "kill " + h.Name, site: c, host: h, lag: networkLag, end: func() {}}, args[1])
	s.await(h.Kill)
	return true
}

// switchOff makes a dependency fail, unless it already does.
func (s *sim) switchOff(f *fault, sw *world.Switch, how, duration string) bool {
	mode := slices.Index(world.Faults, how)
	if mode < 0 {
		s.T.Fatalf("%s: no fault is called %q", f.name, how)
	}
	if sw.Get() != world.Working {
		return false
	}
	sw.Set(world.Fault(mode))
	f.site.lastOutage = time.Now()
	f.end = func() { sw.Set(world.Working) }
	return s.begin(f, duration)
}

func (s *sim) partition(args []string) bool {
	c, h := s.target(args[0])
	if c == nil {
		return false
	}
	sw := &c.Uplink
	if h != nil {
		sw = &h.Link
	}
	return s.switchOff(&fault{name: "partition " + args[0], site: c, host: h, lag: networkLag}, sw, "hanging", args[1])
}

func (s *sim) failStore(args []string) bool {
	c, h := s.target(args[0])
	if c == nil || c.Database == nil {
		return false
	}
	sw := &c.Database.Switch
	if h != nil {
		sw = &h.Store
	}
	f := &fault{name: "fail-store " + args[0], site: c, stranded: h, lag: networkLag}
	return s.switchOff(f, sw, args[1], args[2])
}

// failSource makes a site's key store or parent CA fail.
func (s *sim) failSource(c *site, args []string) bool {
	if c.Source.Kind != "key-store" && c.Source.Kind != "parent" && c.Source.Kind != "parent-without-root" {
		return false
	}
	f := &fault{name: "fail-source " + c.Name, site: c, lag: recoveryLag}
	return s.switchOff(f, &c.Source.Switch, args[0], args[1])
}

// FillDisk makes the writes in a directory fail until free is called. A test file sets it, because only those may
// inject such faults.
var FillDisk func(dir string) (free func())

// fillDisk fills an agent's disk. It has no lag, because it excuses nothing.
func (s *sim) fillDisk(args []string) bool {
	w := s.workloadOn(args[0])
	name := "fill-disk " + args[0]
	if w == nil || s.suffers(name) {
		return false
	}
	return s.begin(&fault{name: name, site: w.site, host: w.Agent.Host, end: FillDisk(w.Agent.Dir)}, args[1])
}

// freeze stops a machine's workload, which stays connected. Its agent can notice that only if it acknowledges.
func (s *sim) freeze(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil || w.Frozen() || !s.layout.Writers {
		return false
	}
	thaw := w.Freeze()
	end := func() {
		thaw()
		for _, b := range w.exclusions { // it now reads the SVIDs from before
			b.suspended = time.Now()
		}
	}
	return s.begin(&fault{name: "freeze " + args[0], site: w.site, host: w.Agent.Host, end: end}, args[1])
}

// loseDisk loses a host's disk, and recovers as docs/operate/recovery.md says.
func (s *sim) loseDisk(args []string) bool {
	c, h := s.host(args[0])
	if h == nil || s.killed(h) {
		return false
	}
	r := c.replicaOn(h)
	if r == nil {
		return s.replaceAgent(s.workloadOn(h.Name))
	}
	if c.Database == nil && !s.canRestore(c) {
		return false
	}
	s.impair(c, h, networkLag)
	s.await(h.LoseDisk)
	c.diskLost = time.Now()
	s.told("lost issuance log", reply{}, s.layout.TTL, nil)
	if c.Database == nil {
		s.restore(c, c.backups[len(c.backups)-1], true)
		s.local(r, "replica", "forget", "server")
	} else {
		s.run(c, "replica", "forget", r.Name)
	}
	c.Source.Supply(nil, r)
	s.start(c, h)
	return true
}

// canRestore makes sure that a site's newest backup is of use on a new machine, and reports whether it is.
func (s *sim) canRestore(c *site) bool {
	s.wait(time.Until(c.nextEpoch)) // no machine is lost within a minute of its last restore
	if c.keysChanged {              // the commands have asked for a new backup
		k, known := s.bundleKeysOf(c)
		c.keysChanged = !known || k.NextPin != "" || !s.backUp(c)
		return !c.keysChanged
	}
	if c.keyStore != nil || len(c.backups) == 0 { // a rotation may have deleted the keys of earlier backups
		return s.backUp(c)
	}
	return true
}

// replaceAgent gives an agent a new disk. Its workload ends with it.
func (s *sim) replaceAgent(w *workload) bool {
	if !w.isMachine() && !slices.ContainsFunc(w.site.Replicas, (*world.Replica).Running) {
		return false // the new pod would lack the roots
	}
	s.await(w.Agent.LoseDisk)
	w.Restart()
	w.token.Store(nil)
	for _, b := range s.withdrawals {
		delete(b.accepts, w)
	}
	w.admitted = time.Now()
	w.enrollment = ""
	w.joined = ""
	if w.isMachine() {
		s.enroll(w)
	} else {
		s.start(w.site, w.Agent.Host)
	}
	return true
}
