package simulation

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// site is a CA, with what its operator knows about it.
type site struct {
	*world.CA
	parent        *site     // of a cluster
	forgotten     bool      // by its parent
	added         time.Time // at its parent
	unknown       bool      // to its parent, which was restored from before that
	gone          bool      // it was replaced, and nothing runs
	restored      bool      // from a backup, and the operator has not yet looked at what it has
	peerImported  bool      // it has the peer's current bundle
	followsSPIRE  bool      // or may
	followedSPIRE bool      // at any time, so that a backup may
	unheld        bool      // its fleet may have stored a revocation that is not held back
	diskLost      time.Time // when a replica last lost its disk
	lastOutage    time.Time // when one of its links or dependencies last began to fail

	sources   map[string]*world.Source // by the ID of their root
	nextEpoch time.Time                // from when a restore on a new machine gets a version above the earlier ones
	configs   map[string]string        // with which each replica was last started
	keyStore  *world.Source            // the only one that it ever uses; may be nil
	backups   []backup

	recoveryKey      string // its file; empty without one
	recoveryKeyNamed time.Time
	keysChanged      bool // the bundle key or the recovery key, since the last backup

	pins, stolenPins []string // of the bundle keys that commands have shown: ever, and before the last recovery

	rotation rotationStatus // the last that a command returned
	agents   []*world.Agent

	pods           *podCluster        // nil without the layout's Restarts
	certManager    *world.CertManager // nil if it signs no Secrets
	secretsChecked string             // the ID of the last rotation that checkSecretsAfterRotation has seen

	roots     rootIDs // as of rootsRead
	rootsRead time.Time
	polled    time.Time // when checkLeases last read its status
}

// rotationStatus is the output of `rotate status -o json`, and of the commands that change a rotation.
type rotationStatus struct {
	TrustDomain string
	Rotation    *rotation
	Past        []rotation
	Undo        *keptRoot

	CrossCertificate *crossStatus
}

type rotation struct {
	ID, Kind, Reason, Phase, Outcome string
	FromRoot, ToRoot                 string
	FromDomain, ToDomain             string
	PausedBy                         string
	Share                            *int
	Paused, Deadline, AbsentUntil    *time.Time
	Started, PhaseSince              time.Time
	RolledBack                       bool
	Gates                            []gate
	Overrides                        []override
}

type override struct{ Gate, Because string }

type gate struct {
	Name    string
	Passed  bool
	Waiting []string
}

// all returns the current rotation and the past ones, newest first.
func (r rotationStatus) all() []rotation {
	if r.Rotation != nil {
		return append([]rotation{*r.Rotation}, r.Past...)
	}
	return r.Past
}

// closed returns the gates that have not passed.
func (r *rotation) closed() []gate {
	return slices.DeleteFunc(slices.Clone(r.Gates), func(g gate) bool { return g.Passed })
}

func (r *rotation) String() string {
	return fmt.Sprintf("%s rotation (%s) in phase %s, waiting for %v", r.Kind, r.Reason, r.Phase, r.closed())
}

// refresh reads a site's rotations, and reports whether it answered.
func (s *sim) refresh(c *site) bool {
	var now rotationStatus
	if !s.query(c, &now, "rotate", "status") {
		return false
	}
	c.rotation = now
	s.checkUndo(c)
	s.checkSecretsAfterRotation(c)
	return true
}

// site returns the site with a name, or nil.
func (s *sim) site(name string) *site {
	for _, c := range s.sites {
		if c.Name == name && !c.gone {
			return c
		}
	}
	return nil
}

// family returns the sites that share main's roots.
func (s *sim) family() []*site {
	return slices.DeleteFunc(slices.Clone(s.sites), func(c *site) bool { return c.gone || c.Name == "peer" })
}

// follows reports whether a site is another, or one of its clusters.
func (c *site) follows(other *site) bool { return c == other || c.parent == other }

// host returns the host of a site's replica or agent by its name. Its result is nil if there is none.
func (s *sim) host(name string) (*site, *world.Host) {
	for _, c := range s.sites {
		for _, h := range c.hosts() {
			if h.Name == name && !c.gone {
				return c, h
			}
		}
	}
	return nil, nil
}

func (c *site) hosts() (all []*world.Host) {
	for _, r := range c.Replicas {
		all = append(all, r.Host)
	}
	for _, a := range c.agents {
		all = append(all, a.Host)
	}
	return all
}

// replicaOn returns the replica on a host, or nil.
func (c *site) replicaOn(h *world.Host) *world.Replica {
	if i := slices.IndexFunc(c.Replicas, func(r *world.Replica) bool { return r.Host == h }); i >= 0 {
		return c.Replicas[i]
	}
	return nil
}

// forgetReplica matches the remedy for a lost issuance log.
var forgetReplica = regexp.MustCompile("`chancery replica forget ([a-z0-9-]+)`")

// start starts the program of a host. If it fails, supervise tries again.
func (s *sim) start(c *site, h *world.Host) {
	s.impair(c, h, restartLag)
	if r := c.replicaOn(h); r != nil {
		var err error
		c.configs[r.Name] = s.read(r.WriteConfig())
		s.await(func() { err = r.Start() })
		if err != nil {
			s.say("  %s does not start: %v", r.Name, err)
			if remedy := forgetReplica.FindStringSubmatch(err.Error()); remedy != nil {
				s.local(r, "replica", "forget", remedy[1])
			}
		}
	} else {
		w := s.workloadOn(h.Name)
		w.agentStarted = time.Now()
		s.await(w.Agent.Start)
	}
	s.impair(c, h, restartLag)
}

// roll restarts a site's running replicas in turn, with its current config.
func (s *sim) roll(c *site) {
	for _, r := range c.Replicas {
		if !s.killed(r.Host) {
			s.start(c, r.Host)
			s.sleep(3 * time.Second)
		}
	}
}

// stopServers stops a site's replicas. The caller starts them again.
func (s *sim) stopServers(c *site) {
	for _, r := range c.Replicas {
		s.impair(c, r.Host, time.Minute)
		s.await(r.Stop)
	}
}

// updatePod gives a pod that has no SVID yet its site's current roots and trust domain, as a Deployment would.
func (s *sim) updatePod(w *workload) {
	if _, err := os.Stat(w.site.RootsFile()); err != nil { // a server on a new disk has yet to write it
		return
	}
	w.Agent.CopyRoots()
	if w.Agent.Domain != w.site.Domain && w.Agent.Running() {
		s.await(w.Agent.LoseDisk)
	}
}

// supervise restarts the programs that should run, as systemd would. A program that exits by itself is a failure.
func (s *sim) supervise() {
	for _, c := range s.sites {
		for _, h := range c.hosts() {
			if err := h.Exited(); err != nil {
				s.fail("recovered: exited", "%s: %v", h.Name, err)
			}
			w := s.workloadOn(h.Name)
			if unenrolled := w != nil && w.isMachine() && w.enrollment == ""; unenrolled || c.gone {
				continue
			}
			waitingPod := w != nil && !w.isMachine() && w.X509() == nil
			if waitingPod && slices.ContainsFunc(c.Replicas, (*world.Replica).Running) {
				s.updatePod(w)
			}
			if !h.Running() && !s.killed(h) {
				s.start(c, h)
			}
		}
	}
}
