package simulation

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file checks that a replica hands its agents over if it cannot publish, and only then.

// handoverLag is how long the agents of such a replica may lack what another has published.
const handoverLag = 25 * time.Second

// isCalm reports whether a site and its agents have no fault, and have recovered from the last one.
func (s *sim) isCalm(c *site) bool {
	hasFault := func(f *fault) bool { return f.site.follows(c) || f.site == c.parent }
	return !s.disturbed(c) && !slices.ContainsFunc(s.faults, hasFault) &&
		!slices.ContainsFunc(s.workloadsOf(c), s.cutOff)
}

// isStranded reports whether a replica of a site cannot publish. With a full disk, it cannot audit a reload either.
func (s *sim) isStranded(c *site) bool {
	return slices.ContainsFunc(s.faults, func(f *fault) bool { return f.site == c && f.stranded != nil })
}

// strand takes a cause and its duration, and applies it to the replica with the most agents. Their workloads must still
// get a revocation, if they have got one just before.
func (s *sim) strand(c *site, args []string) bool {
	how, what, _ := strings.Cut(args[0], "-")
	if len(c.Replicas) < 2 || !s.isCalm(c) || (what == "keys" && c.Source.Kind != "key-store") {
		return false
	}
	s.site("main").unheld = true
	replicas := s.inTurn(c)
	slices.SortStableFunc(replicas, func(a, b *world.Replica) int { return s.agentsOf(b) - s.agentsOf(a) })
	stranded, healthy := replicas[0], replicas[1]
	control, next := s.mintAt(healthy), s.mintAt(healthy)
	if control == nil || next == nil || s.revokeAt(healthy, control).code != exitOK ||
		s.lacksRevocation(c, control, deliveryLag) != nil {
		return false
	}
	f := &fault{name: "strand " + stranded.Name, site: c, stranded: stranded.Host, lag: networkLag}
	switch what {
	case "disk":
		f.end = FillDisk(stranded.Dir)
		s.begin(f, args[1])
	case "store":
		s.switchOff(f, &stranded.Store, how, args[1])
	case "keys":
		f.lag = recoveryLag
		s.switchOff(f, &stranded.Keys, how, args[1])
	default:
		s.T.Fatalf("%s: no cause is called %q", f.name, args[0])
	}
	s.say("  %s is stranded with %d agents", stranded.Name, s.agentsOf(stranded))
	began := time.Now()
	if r := s.revokeAt(healthy, next, "--wait", "1s"); !r.stored() {
		s.fail("effect: revoke", "%s refuses while %s is stranded: %s", healthy.Name, stranded.Name, r.err)
	} else if w := s.lacksRevocation(c, next, handoverLag-time.Since(began)); w != nil {
		s.fail("handover: none", "%s lacks a revocation that %s has published, for %s", w, healthy.Name, handoverLag)
	}
	return true
}

// agentsOf returns the metric of a replica's agents.
func (s *sim) agentsOf(r *world.Replica) (n int) {
	running, started := s.servers.Load(r)
	if !started || !r.Running() {
		return 0
	}
	s.await(func() {
		r.Do(func() {
			all, _ := running.(*server.Server).Registry().Gather() // it returns the other metrics if one fails
			for _, m := range all {
				if m.GetName() == "chancery_csr_agents" {
					n = int(m.GetMetric()[0].GetGauge().GetValue())
				}
			}
		})
	})
	return n
}

// mintAt returns a new chain from a replica, or nil.
func (s *sim) mintAt(r *world.Replica) []*x509.Certificate {
	dir := s.admin.Path(s.newName("minted"))
	if s.runOn(r.Host, "svid", "mint", "/test", "--ttl", "2m", "--write", dir, "-c", r.ConfigFile()).code != exitOK {
		return nil
	}
	return s.mintedIn(dir)
}

func (s *sim) revokeAt(r *world.Replica, chain []*x509.Certificate, flags ...string) reply {
	return s.runOn(r.Host, slices.Concat([]string{"revoke", serialOf(chain[0]), "-c", r.ConfigFile()}, flags)...)
}

// lacksRevocation waits until no honest workload of a site accepts a chain. After a time, it returns one that does.
func (s *sim) lacksRevocation(c *site, chain []*x509.Certificate, limit time.Duration) *workload {
	for end := time.Now().Add(limit); ; s.sleep(time.Second) {
		i := slices.IndexFunc(s.workloads, func(w *workload) bool {
			return w.site == c && w.honest() && s.lacksSVID(w) == nil && w.X509().Accepts(chain) == nil
		})
		if i < 0 {
			return nil
		} else if time.Now().After(end) {
			return s.workloads[i]
		}
	}
}

// canHandOver reports whether all that disturbs a site is that one of its replicas cannot publish.
func (s *sim) canHandOver(c *site) bool {
	var stranded []*world.Host
	for _, f := range s.faults {
		if f.lag > 0 && subject(f.site, f.host) == c && !slices.Contains(stranded, f.stranded) {
			stranded = append(stranded, f.stranded)
		}
	}
	return len(stranded) == 1 && stranded[0] != nil && len(c.Replicas) > 1 && time.Now().After(s.impaired[c]) &&
		!c.forgotten && !c.unknown
}

// awaitsHandover reports whether a workload accepts what another of its site rejects, and only a replica that cannot
// publish can be the cause.
func (s *sim) awaitsHandover(v violation) bool {
	w := v.verifier
	rejects := func(other *workload) bool {
		accepts, seen := v.withdrawal.accepts[other]
		return other.site == w.site && other.honest() && seen && !accepts
	}
	return v.reason == still && v.withdrawal.site == w.site && !w.Frozen() && !s.isImpaired(w.Agent.Host) &&
		s.canHandOver(w.site) && slices.ContainsFunc(s.workloads, rejects)
}

// handovers has the log lines of the replicas that have handed their agents over, until the checks have seen them.
type handovers struct {
	mu    sync.Mutex
	lines []string
}

func (h *handovers) read(line string) {
	if strings.Contains(line, "handing its agents over") {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.lines = append(h.lines, line)
	}
}

// observeHandovers runs once a second.
func (s *sim) observeHandovers() {
	for v, st := range s.standing {
		st.stranded += time.Second
		if !s.awaitsHandover(v) {
			st.stranded = 0
		} else if st.stranded > handoverLag {
			s.fail("handover: none", "%s, for %s after another workload has rejected it", v, handoverLag)
		}
	}
	s.handovers.mu.Lock()
	defer s.handovers.mu.Unlock()
	for _, line := range s.handovers.lines {
		_, rest, _ := strings.Cut(line, " in=")
		name := strings.Fields(rest)[0]
		s.say("    %s hands its agents over", name)
		if err := s.mayHandOver(s.host(name)); err != nil {
			s.fail("handover: needless", "%s has handed its agents over, but %v", name, err)
		}
	}
	s.handovers.lines = nil
}

// mayHandOver returns an error if the replica on a host is known to be healthy.
func (s *sim) mayHandOver(c *site, h *world.Host) error {
	strands := func(f *fault) bool { return f.stranded == h }
	switch {
	case c == nil: // a copy or a rival
	case !s.isImpaired(c):
		return errors.New("its CA has no fault")
	case s.canHandOver(c) && !slices.ContainsFunc(s.faults, strands):
		return fmt.Errorf("only another replica of %s has a fault", c.Name)
	}
	return nil
}
