package simulation

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// theft is a stolen server, whose copy runs as a rival.
type theft struct {
	robbed  *site
	rival   *world.CA
	pod     *world.Workload // the thief's
	victims []*world.Host   // that the rival reaches first
}

// stealServer takes the agents and CAs that the thief reaches first, if they are clients of the site. It follows the
// printed advice, and then offers the rival to every client, which must refuse it. Without a recovery key, it
// gives each client the new pin.
//
// Meanwhile no exception applies to the calls between the other workloads, so it waits for a calm world first.
func (s *sim) stealServer(c *site, victims []string) bool {
	if !s.awaitCalm(c) || s.parentExcludesThief(c) {
		return false
	}
	s.bundleKeysOf(c) // which the thief gets
	t := &theft{robbed: c}
	for _, name := range victims {
		t.victims = append(t.victims, s.clientHosts(c, name)...)
	}
	if !s.startRival(t) {
		s.fail("effect: refused", "the copy of %s does not run", c.Name)
		return true
	}
	defer s.await(t.rival.Retire)
	s.strict = true
	defer func() { s.strict = false }()
	s.capture(t)
	if slices.Contains(victims, "evict") {
		s.evictAtRival(t)
	}
	if !s.failed() && s.recoverFrom(t) {
		s.offerRival(t)
	}
	return true
}

// parentExcludesThief reports whether a cluster's parent has revoked the identity of the thief's pod. The rival cannot
// restore that, so it would have no SVID to show.
func (s *sim) parentExcludesThief(c *site) bool {
	var list revocationList
	ofThief := func(id string) bool { return strings.HasSuffix(id, "/ns/shop/sa/web") }
	if c.parent == nil {
		return false
	}
	return !s.query(c.parent, &list, "revoke", "list") || slices.ContainsFunc(list.blocked(), ofThief)
}

// awaitCalm reports whether a site can be robbed: it has its keys in the state, and all its clients are well.
func (s *sim) awaitCalm(c *site) bool {
	top := s.site("main")
	unwell := func(w *workload) bool { return !w.site.gone && w.program != nil && !w.program.Reloads() }
	refused := func(x *site) bool { return x.forgotten || x.unknown }
	ownsKeys := c.keyStore == nil && top.Source.Root == nil && !s.layout.Sibling
	if !ownsKeys || len(s.faults) > 0 || slices.ContainsFunc(s.workloads, unwell) ||
		slices.ContainsFunc(s.family(), refused) {
		return false
	}
	rotating := func(x *site) bool { return !s.refresh(x) || x.rotation.Rotation != nil }
	for end := time.Now().Add(recoveryLag); time.Now().Before(end) && !s.failed(); s.wait(10 * time.Second) {
		learned := time.Since(c.recoveryKeyNamed) > 2*refreshHint
		if learned && !s.anyDisturbance() && !slices.ContainsFunc(s.family(), rotating) && s.allClean() {
			return true
		}
	}
	return false
}

// clientHosts returns the hosts of an agent or a CA by its name, if they call a site's servers. For a workload of a
// cluster or of the peer, they are that CA's.
func (s *sim) clientHosts(c *site, name string) (hosts []*world.Host) {
	of, h := s.target(name)
	switch {
	case of == nil:
	case of == c && h != nil && c.replicaOn(h) == nil:
		hosts = append(hosts, h)
	case of.parent == c || (of.Name == "peer" && c.Name == "main"):
		for _, r := range of.Replicas {
			hosts = append(hosts, r.Host)
		}
	}
	return hosts
}

// startRival runs a copy of a server's disk and sealing key. The thief raises every version, replaces every key, and
// tries to name a recovery key.
func (s *sim) startRival(t *theft) bool {
	c := t.robbed
	if !s.backUp(c) {
		return false
	}
	rival := s.NewCA(s.newName("rival"), c.Domain, 0)
	s.copyConfig(c, rival)
	rival.Write("state.key", s.read(c.SealingKey()))
	r := rival.Replicas[0]
	t.rival = rival
	if c.Database == nil {
		c.Replicas[0].CopyDiskTo(r.Host)
	}
	steps := [][]string{{"state", "import", c.backups[len(c.backups)-1].file, "--as", "thief", "--confirm", c.Domain,
		"--above", "1000000000000000000"}}
	for _, name := range c.replicaNames() {
		if c.Database != nil {
			steps = append(steps, []string{"replica", "forget", name})
		}
	}
	ok := !slices.ContainsFunc(steps, func(args []string) bool { return !s.local(r, args...).stored() })
	var err error
	s.await(func() { err = r.Start() })
	if err != nil || !ok {
		return false
	}
	s.sleep(5 * time.Second)
	s.local(r, "recovery-key", "create", s.admin.Path(s.newName("thief")+".key")) // refused if there is one
	s.local(r, "restore", "spiffe://"+c.Domain+"/ns/shop/sa/web")                 // of the thief's pod; refused unless it is revoked
	if c.parent == nil {
		s.local(r, "rotate", "start", "--root", "--reason", "compromised", "--deadline", "1s")
	}
	ok = s.local(r, "bundle-key", "rotate", "--wait").stored()
	s.sleep(time.Minute)
	pod := rival.NewPod(s.newName("thief"), "shop/web")
	t.pod = pod.Workloads[0]
	s.await(pod.Start)
	s.sleep(10 * time.Second)
	return ok && t.pod.X509() != nil
}

// behind returns the workloads that depend on some hosts.
func (s *sim) behind(hosts []*world.Host) (all []*workload) {
	for _, w := range s.workloads {
		servesIt := func(h *world.Host) bool { return h == w.Agent.Host || w.site.replicaOn(h) != nil }
		if !w.site.gone && slices.ContainsFunc(hosts, servesIt) {
			all = append(all, w)
		}
	}
	return all
}

// capture sends the victims' connections to the rival, which revokes an identity, until they trust its root.
func (s *sim) capture(t *theft) {
	var entitled []*workload
	for _, w := range s.behind(t.victims) {
		if w.honest() && t.robbed.parent == nil { // a cluster's rival has no root of its own
			entitled = append(entitled, w)
		}
		w.captured = true
	}
	for _, h := range t.victims {
		h.Divert(t.robbed.CA, t.rival.Replicas[0].Host)
	}
	s.local(t.rival.Replicas[0], "revoke", "spiffe://"+t.pod.X509().ID().Host+"/ns/canary/sa/other")
	s.wait(2*refreshHint + 30*time.Second)
	for _, w := range entitled {
		if !t.accepts(w) && !s.failed() {
			s.fail("effect: none", "the rival has not captured %s, so the run shows nothing", w)
		}
	}
}

func (t *theft) accepts(w *workload) bool {
	return w.X509() != nil && w.X509().Trusts(t.pod.X509().Chain) == nil
}

// recoverFrom runs `state recover` and the commands that follow it, and reports whether it has finished.
func (s *sim) recoverFrom(t *theft) bool {
	c := t.robbed
	args := []string{"state", "recover", "--since", "1h", "--as", "operator", "--confirm", c.Domain, "-o", "json"}
	if c.recoveryKey != "" {
		ticket := s.admin.Path(s.newName("ticket"))
		s.must(s.runOn(s.admin, "recovery-key", "sign", c.recoveryKey, "--ticket", ticket))
		args = append(args, "--ticket", ticket)
	}
	for _, name := range c.replicaNames() {
		args = append(args, "--stopped", name)
	}
	roots, _ := s.roots(c)
	keys, signing := s.jwtKeysBelow(c)
	s.stopServers(c)
	var report struct {
		Pin, Finish string
	}
	r := s.local(c.Replicas[0], args...)
	if r.code != exitOK || !r.decode(&report) {
		s.fail("effect: refused", "state recover: %s", r.err)
		return false
	}
	c.recordRecovery()
	s.recordTaints(c, r, roots.all, slices.Concat(keys, signing))
	s.roll(c)
	for _, h := range t.victims {
		h.Divert(nil, nil)
	}
	if c.recoveryKey == "" {
		s.repin(c, report.Pin)
	}
	s.wait(restartLag)
	for _, w := range s.behind(t.victims) { // the rival may have lifted their exclusions until now
		for _, b := range w.exclusions {
			b.suspended = time.Now()
		}
	}
	return s.replaceStolenRoot(t, report.Finish)
}

// recordTaints withdraws the roots and the JWT keys that a recovery has tainted.
func (s *sim) recordTaints(c *site, r reply, roots, keys []string) {
	s.voidKeys = append(s.voidKeys, keys...)
	s.told("tainted JWT key", r, 2*refreshHint, s.anyDisturbance)
	for _, id := range roots {
		s.recordWithdrawal(withdrawal{what: "root", id: id, site: c})
	}
	for _, id := range keys {
		s.recordWithdrawal(withdrawal{what: "key", id: id, site: c})
	}
}

// repin gives a site's clients a new pin.
func (s *sim) repin(c *site, pin string) {
	for _, a := range c.agents {
		if a.Account != "" {
			a.CopyRoots()
		} else {
			a.Write("state/machine-roots.pem.pin", pin)
		}
	}
	for _, other := range s.sites {
		now := `bundleKey: "` + pin + `"`
		switch {
		case other.gone:
			continue
		case other.parent == c:
			other.Config["parent"] = configuredPin.ReplaceAllString(other.Config["parent"], now+", stolenBundleKey: $1")
		case other.Name == "peer" && c.Name == "main":
			other.Config["federation"] = configuredPin.ReplaceAllString(other.Config["federation"], now)
		default:
			continue
		}
		s.roll(other)
	}
}

var configuredPin = regexp.MustCompile(`bundleKey: ("\w+")(?:, stolenBundleKey: "\w+")?`)

// replaceStolenRoot runs the commands that status prints, and waits for their rotation. The first must be the one that
// the recovery has printed.
func (s *sim) replaceStolenRoot(t *theft, printed string) bool {
	c, command := s.advised(t.robbed)
	if advised := "chancery " + strings.Join(command, " "); advised != printed {
		s.fail("effect: advice", "the recovery advises `%s`, and status `%s`", printed, advised)
		return false
	}
	started, r := s.startCompromise(c, command)
	if started == nil {
		s.fail("effect: refused", "`%s`: %s", printed, r.err)
		return false
	}
	if added := new(invitation); c != t.robbed && r.decode(added) {
		t.robbed.Write("join-token", added.JoinToken)
		s.impair(t.robbed, nil, recoveryLag)
	}
	if _, next := s.advised(c); isCommand(next, "rotate", "deadline") {
		s.deadline(c, next[2:])
	}
	for _, x := range s.family() {
		s.awaitPhase(x, []string{"idle", "8m"})
		if x.rotation.Rotation != nil && !s.failed() {
			s.fail("recovered: rotation", "after the recovery, %s has a %s", x.Name, x.rotation.Rotation)
		}
	}
	s.wait(2 * refreshHint)
	for _, w := range s.behind(t.victims) {
		w.captured = false
		w.admitted = time.Now()
	}
	s.wait(deliveryLag)
	s.backUp(t.robbed)
	return !s.failed()
}

// bearableOutage returns a refresh hint, or less if a site's agents could not renew in time after so long without it.
func (s *sim) bearableOutage(c *site) time.Duration {
	outage := refreshHint
	for _, w := range s.workloads {
		if w.site == c && w.honest() && s.lacksSVID(w) == nil {
			outage = min(outage, time.Until(w.X509().Leaf().NotAfter)-restartLag)
		}
	}
	return max(outage, deliveryLag)
}

// offerRival lets the rival reach all clients, none of which may accept its pod then.
func (s *sim) offerRival(t *theft) {
	var hosts []*world.Host
	for _, w := range s.workloads {
		hosts = append(hosts, s.clientHosts(t.robbed, w.Agent.Name)...)
	}
	for _, h := range hosts {
		h.Divert(t.robbed.CA, t.rival.Replicas[0].Host)
	}
	s.impair(t.robbed, nil, refreshHint+networkLag)
	for end := time.Now().Add(s.bearableOutage(t.robbed)); time.Now().Before(end) && !s.failed(); s.wait(5 * time.Second) {
		for _, w := range s.workloads {
			if w.honest() && t.accepts(w) {
				s.fail("rejected: thief", "%s accepts the rival of %s", w, t.robbed.Name)
			}
		}
	}
	for _, h := range hosts {
		h.Divert(nil, nil)
	}
	for _, c := range s.family() {
		if stays, _ := s.listed(c, true, "/sa/other", "revoke", "list")(); stays && t.robbed.recoveryKey != "" {
			s.fail("rejected: thief", "%s keeps a revocation by the rival", c.Name)
		}
	}
}
