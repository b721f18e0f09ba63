package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// This file has the operations on a CA's relations to other CAs, and the edits of its config.

// clusterIs returns an effect: main lists a cluster as forgotten, or does not.
func (s *sim) clusterIs(c *site, forgotten bool) effect {
	return func() (bool, bool) {
		var list struct {
			Clusters []struct {
				Name      string
				Forgotten any
			}
		}
		known := s.query(c.parent, &list, "downstream", "list")
		for _, x := range list.Clusters {
			if x.Name == c.Name && x.Forgotten != nil && x.Forgotten != false {
				return forgotten, known
			}
		}
		return !forgotten, known
	}
}

func (s *sim) forgetCluster(c *site, _ []string) bool {
	if c.parent == nil {
		return false
	}
	// The command stores the change, and then waits for other clusters. Meanwhile a rotation goes on without this one.
	running := true
	defer func() { running = false }()
	s.windows = append(s.windows, window{name: "forgotten cluster", open: func() bool { return running }})
	r := s.change(c.parent, s.clusterIs(c, true), "downstream", "forget", c.Name)
	if r.stored() {
		s.recordForgotten(c, r)
	}
	return r.stored()
}

func (s *sim) recordForgotten(c *site, r reply) {
	c.forgotten = true
	s.told("forgotten cluster", r, 0, func() bool { return s.disturbed(c) && !c.gone })
}

// reviewClusters finds out from `downstream list` which of its clusters a parent refuses.
func (s *sim) reviewClusters(parent *site) {
	for _, c := range s.family() {
		if c.parent != parent {
			continue
		}
		missing, known := s.listed(parent, false, `"`+c.Name+`"`, "downstream", "list")()
		forgotten, _ := s.clusterIs(c, true)()
		c.unknown = c.unknown || (known && missing)
		if c.unknown || forgotten {
			s.recordForgotten(c, reply{out: "the list shows it"})
		}
	}
}

// rejoin repeats `downstream add --replace` for a cluster that its restored parent does not know, and gives the
// running CA the new join token.
func (s *sim) rejoin(c *site, _ []string) bool {
	if c.parent == nil {
		return false
	}
	added, ok := s.invite(c.Name, "--replace")
	if ok {
		c.Write("join-token", added.JoinToken)
		s.roll(c)
		s.readmit(c)
	}
	return ok
}

func (s *sim) allowCluster(c *site, _ []string) bool {
	if c.parent == nil {
		return false
	}
	r := s.change(c.parent, s.clusterIs(c, false), "downstream", "allow", c.Name)
	addAgain := "`chancery downstream add " + c.Name + " --server HOST:PORT --replace`"
	c.unknown = c.unknown || strings.Contains(r.err, addAgain)
	s.reviewClusters(c.parent)
	if listed, known := s.clusterIs(c, true)(); known && !listed && !c.unknown {
		s.readmit(c)
	}
	return r.stored()
}

func (s *sim) readmit(c *site) {
	if c.forgotten || c.unknown {
		s.impair(c, nil, recoveryLag)
	}
	c.forgotten = false
	c.unknown = false
}

// rebuildCluster replaces a cluster's CA with a new one under the same name. The old one's certificates stay valid.
func (s *sim) rebuildCluster(c *site, _ []string) bool {
	if c.parent == nil {
		return false
	}
	replicas := len(c.Replicas)
	if c.Database == nil {
		replicas = 0
	}
	return s.addCluster(c.Name, replicas, "--replace") != nil
}

// decommission ends a site's programs for good.
func (s *sim) decommission(c *site) {
	c.gone = true
	s.withdrawals = slices.DeleteFunc(s.withdrawals, func(b *withdrawal) bool { return b.site == c && !b.confirmed }) // it had said so
	s.await(c.Retire)
}

func (s *sim) importPeer(c *site) reply {
	exported := s.run(s.site("peer"), "trust", "export")
	if exported.code != exitOK {
		return exported
	}
	r := s.run(c, "trust", "import", peerDomain, s.admin.Write("peer.json", exported.out))
	if r.code == exitOK {
		s.sleep(time.Second)
		c.peerImported = true
	}
	return r
}

// changePeer takes import, forget or refresh, or stolen for a compromise rotation at the peer and then an import.
func (s *sim) changePeer(args []string) bool {
	main := s.site("main")
	peer := s.site("peer")
	if peer == nil {
		return false
	}
	switch args[0] {
	case "refresh":
		return s.run(peer, "trust", "refresh").stored()
	case "forget":
		main.peerImported = false
		gone := s.listed(main, false, peerDomain, "trust", "list")
		return s.change(main, gone, "trust", "forget", peerDomain).stored()
	case "stolen":
		main.peerImported = false
		started := s.declareCompromise(peer, "root", "generate")
		if started == nil {
			return false
		}
		for end := time.Now().Add(time.Minute); peer.rotation.Rotation != nil; s.refresh(peer) {
			s.wait(2 * time.Second)
			if time.Now().After(end) || s.failed() {
				return true
			}
		}
		if s.importPeer(main).code == exitOK {
			s.recordWithdrawal(withdrawal{what: "root", id: started.FromRoot, site: main, imported: true, confirmed: true})
		}
		return true
	}
	return s.importPeer(main).stored()
}

// followSPIRE takes follow or drop.
func (s *sim) followSPIRE(c *site, args []string) bool {
	following := func(want bool) effect {
		return s.listed(c, true, fmt.Sprint(`"following": `, want), "spire", "status")
	}
	if args[0] == "drop" {
		r := s.change(c, following(false), "spire", "drop", "--force")
		c.followsSPIRE = c.followsSPIRE && !r.stored()
		return r.stored()
	}
	s.mayFollowSPIRE(c)
	file := s.admin.Write("spire.pem", pkitest.PEM(pkitest.New(s.T, "spire", nil)))
	return s.change(c, following(true), "spire", "follow", file).stored()
}

func (s *sim) mayFollowSPIRE(c *site) {
	c.followsSPIRE = true
	c.followedSPIRE = true
	s.told("followed SPIRE", reply{}, deliveryLag, func() bool { return c.followsSPIRE || s.anyDisturbance() })
}

// renameDomain puts the current trust domain into the config.
func (s *sim) renameDomain(c *site, _ []string) bool {
	if !s.refresh(c) || c.rotation.TrustDomain == c.Domain {
		return false
	}
	c.Domain = c.rotation.TrustDomain
	listAdmins(c.CA)
	s.roll(c)
	return true
}

// setLifetime takes the lifetime of X.509-SVIDs, which should be at most that of the world.
func (s *sim) setLifetime(c *site, args []string) bool {
	c.Config["profile"] = fmt.Sprintf("{defaultTTL: %s, maxTTL: %[1]s}", s.duration(args[0]))
	s.roll(c)
	return true
}
