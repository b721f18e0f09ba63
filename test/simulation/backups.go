package simulation

import (
	"crypto/rand"
	"encoding/base64"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// backup is an export, with what the operator keeps beside it.
type backup struct {
	file, domain, sealingKey string
	exported                 time.Time
	taken                    time.Time // until when it is known to have all changes
	source, previous         *world.Source
	stolen                   bool // it is from before the recovery from a theft
}

func (s *sim) backUp(c *site) bool {
	b := backup{
		file: s.admin.Path(s.newName("backup") + ".json"), domain: c.Domain, sealingKey: s.read(c.SealingKey()),
		exported: time.Now(), taken: time.Now(), source: c.Source, previous: c.Previous,
	}
	if s.isImpaired(c) { // the replica may have an older state
		b.taken = s.Began
	}
	r := s.run(c, "state", "export", "-o", b.file)
	if r.code == exitOK {
		c.backups = append(c.backups, b)
	}
	return r.code == exitOK
}

// backupOf returns the backup with the number in an argument. 0 is the first, and a larger number than any the newest.
func (s *sim) backupOf(c *site, number string) (backup, bool) {
	n, err := strconv.Atoi(number)
	s.Check(err)
	if len(c.backups) == 0 {
		return backup{}, false
	}
	return c.backups[min(n, len(c.backups)-1)], true
}

// restoreBackup imports a backup over the stored state, while the servers are stopped.
func (s *sim) restoreBackup(c *site, args []string) bool {
	b, ok := s.backupOf(c, args[0])
	cannotCheckKeys := c.keyStore != nil && c.keyStore.Get() != world.Working
	if !ok || cannotCheckKeys {
		return false
	}
	if c.keyStore != nil && s.lacksKeys(c, b) {
		return false
	}
	s.stopServers(c)
	if b.stolen { // only the import gets the stolen sealing key
		defer c.Write("state.key", s.read(c.SealingKey()))
	}
	return s.restore(c, b, false)
}

// recordRecovery notes that a thief has the keys of a site's backups so far. They can still be restored.
func (c *site) recordRecovery() {
	for i := range c.backups {
		c.backups[i].stolen = true
	}
	c.stolenPins = slices.Clone(c.pins)
	c.keysChanged = true
}

// checkStolenKeys fails if a restore has brought back a stolen bundle key. The withdrawals cover roots and JWT keys.
func (s *sim) checkStolenKeys(c *site) {
	if len(c.stolenPins) == 0 {
		return
	}
	k, _ := s.bundleKeysOf(c)
	if slices.Contains(c.stolenPins, k.Pin) || slices.Contains(c.stolenPins, k.NextPin) {
		s.fail("rejected: stolen bundle key", "the restored %s has the pins %s and %q", c.Name, k.Pin, k.NextPin)
	}
}

// lacksKeys reports whether a dry run lists a missing key of a backup, and yet the import would not refuse it.
func (s *sim) lacksKeys(c *site, b backup) bool {
	var report struct {
		Keys     []struct{ Error string }
		Blockers []string
	}
	c.OldKeys = c.keyStore
	s.local(c.Replicas[0], "state", "import", b.file, "--dry-run", "-o", "json").decode(&report)
	refused := slices.ContainsFunc(report.Blockers, func(why string) bool { return strings.Contains(why, "lacks key") })
	return !refused && slices.ContainsFunc(report.Keys, func(k struct{ Error string }) bool { return k.Error != "" })
}

// loseStore loses the store under running servers, and recovers from their memory.
func (s *sim) loseStore(c *site, _ []string) bool {
	if s.disturbed(c) { // the manual asks for an export from a server with the newest state
		return false
	}
	s.impair(c, nil, networkLag)
	if c.Database != nil {
		c.Database.Lose()
	} else {
		s.Check(os.RemoveAll(c.Replicas[0].Path("store")))
	}
	if !s.backUp(c) {
		s.fail("recovered: no export", "%s has lost its store, and its running server gives no export", c.Name)
		return true
	}
	c.backups[len(c.backups)-1].taken = time.Now()
	if c.Database == nil {
		s.stopServers(c)
		s.Check(os.RemoveAll(c.Replicas[0].Path("store")))
	}
	if !s.restore(c, c.backups[len(c.backups)-1], true) {
		s.fail("recovered: no import", "%s has lost its store, and cannot import its own export", c.Name)
	}
	return true
}

// importBackup runs `state import` with the config and the sealing key of the backup's time.
func (s *sim) importBackup(c *world.CA, b backup) reply {
	keys := b.sealingKey
	if now, err := os.ReadFile(c.SealingKey()); err == nil {
		keys = string(now)
		for key := range strings.Lines(b.sealingKey) {
			if !strings.Contains(keys, key) {
				keys += key
			}
		}
	}
	c.Write("state.key", keys)
	args := []string{"state", "import", b.file, "--as", "operator", "--confirm", b.domain, "-o", "json"}
	for _, r := range c.Replicas {
		if c.Database != nil && !r.Running() {
			args = append(args, "--stopped", r.Name)
		}
	}
	domain := c.Domain
	source := c.Source
	previous := c.Previous
	c.Domain = b.domain
	c.Source = b.source
	c.Previous = b.previous
	first := c.Replicas[0]
	if !first.Running() {
		c.Source.Supply(nil, first)
	}
	r := s.local(first, args...)
	if r.code != exitOK {
		c.Domain = domain
		c.Source = source
		c.Previous = previous
		c.Source.Supply(nil, first)
	}
	return r
}

// restore imports a backup, and notes what the report says is lost. The caller or supervise starts the servers.
func (s *sim) restore(c *site, b backup, storeLost bool) bool {
	s.impair(c, nil, networkLag)
	if c.hasClockAhead() {
		delete(c.Config, "rotation") // with an earlier state, rotation.replace would create another root
	}
	c.OldKeys = c.keyStore
	r := s.importBackup(c.CA, b)
	var report struct{ Kept, Lost, Warnings []string }
	if r.code != exitOK || !r.decode(&report) {
		return false
	}
	losses := reply{out: strings.Join(slices.Concat(report.Lost, report.Warnings), "\n")}
	for line := range strings.Lines(losses.out) {
		s.say("    %.200s", strings.TrimSpace(line))
	}
	if strings.Contains(losses.out, peerDomain) && s.told("lost revocations", losses, 0, nil) {
		s.withdrawals = slices.DeleteFunc(s.withdrawals, func(b *withdrawal) bool { return b.imported })
	}
	if storeLost {
		if s.told("lost revocations", losses, 0, nil) {
			s.forgetSince(c, b.taken)
		}
		for _, cluster := range s.family() {
			if cluster.parent == c && cluster.added.After(b.exported) {
				s.recordForgotten(cluster, r)
				cluster.unknown = true
			}
		}
	}
	s.told("lost authority", losses, s.layout.TTL,
		func() bool { return s.anyDisturbance() || (s.layout.Sibling && !s.siblingsAgree) })
	for _, w := range s.workloads { // until the servers say what the state has
		if w.site == c && w.isMachine() {
			w.registration = ""
		}
		if w.site.follows(c) && w.exclusions[c] == nil {
			w.exclusions[c] = new(exclusion)
		}
	}
	c.restored = true
	s.imported = time.Now()
	s.siblingsAgree = false
	s.dormant = nil
	c.nextEpoch = later(c.nextEpoch, time.Now()).Add(time.Minute)
	if c.followedSPIRE {
		s.mayFollowSPIRE(c)
	}
	c.peerImported = c.peerImported && !storeLost && !strings.Contains(losses.out, peerDomain)
	s.forgetInherited(c)
	s.configureRestored(c)
	return true
}

// configureRestored gives the servers the sources of the restored roots, which may be the stored ones.
func (s *sim) configureRestored(c *site) {
	if ids, ok := s.learnRoots(c); ok && c.parent == nil {
		c.Source = c.sources[ids.wanted]
		c.Previous = c.sources[ids.left]
	}
	if c.Previous != nil && !c.Source.Plugged() {
		c.Previous.Supply(nil, c.Replicas...)
	}
	c.Source.Supply(nil, c.Replicas...)
}

// forgetSince drops what a site has revoked or tainted since a time, as a restore into an empty store does.
func (s *sim) forgetSince(c *site, taken time.Time) {
	s.withdrawals = slices.DeleteFunc(s.withdrawals, func(b *withdrawal) bool {
		sharedRoot := b.what == "root" && b.site == s.siblingOf(c)
		return (b.site == c || b.site == c.parent || sharedRoot) && !b.since.Before(taken)
	})
	for _, w := range s.workloads {
		for at, b := range w.exclusions {
			if w.site.follows(c) && (at == c || at == c.parent) && !b.since.Before(taken) {
				b.confirmed = false
			}
		}
	}
}

// reviewRestored finds out which workloads a restored site still serves, once it answers.
func (s *sim) reviewRestored(c *site) {
	if !c.restored || !s.refresh(c) {
		return
	}
	c.restored = false
	s.checkStolenKeys(c)
	s.syncExclusions(c)
	s.reviewClusters(c)
	for _, w := range s.workloads {
		if w.site != c || !w.isMachine() {
			continue
		}
		s.reviewEnrollment(w)
		w.registration, _ = s.registrationID(w)
		w.admitted = time.Now()
	}
	s.supplyAsAdvised(c)
}

// startCopy takes a backup, and the time for which a copy from it runs beside the original.
func (s *sim) startCopy(c *site, args []string) bool {
	copied := s.runCopy(c, args[0])
	end := func() { s.await(copied.Retire) }
	return copied != nil && s.begin(&fault{name: "copy " + c.Name, site: c, end: end}, args[1])
}

// runCopy restores a backup on another machine, and starts its server. It returns nil if that fails.
func (s *sim) runCopy(c *site, number string) *world.CA {
	b, ok := s.backupOf(c, number)
	if !ok {
		return nil
	}
	copied := s.NewCA(s.newName(c.Name+"-copy"), c.Domain, 0)
	copied.Source = c.Source
	copied.OldKeys = c.keyStore
	s.copyConfig(c, copied)
	if s.importBackup(copied, b).code != exitOK {
		return nil
	}
	r := copied.Replicas[0]
	for _, name := range c.replicaNames() {
		s.local(r, "replica", "forget", name)
	}
	var err error
	s.await(func() { err = r.Start() })
	if err != nil {
		s.say("  the copy does not start: %v", err)
		return nil
	}
	return copied
}

func (s *sim) copyConfig(c *site, to *world.CA) {
	to.Config = maps.Clone(c.Config)
	delete(to.Config, "rotation")
	if token := c.Path("join-token"); c.parent != nil { // it gets no later token
		to.Config["parent"] = strings.Replace(c.Config["parent"], token, to.Write("join-token", s.read(token)), 1)
	}
}

// replicaNames returns the names under which a site's servers are in its state.
func (c *site) replicaNames() (names []string) {
	if c.Database == nil {
		return []string{"server"}
	}
	for _, r := range c.Replicas {
		names = append(names, r.Name)
	}
	return names
}

// reseal rotates the sealing key in the manual's three steps.
func (s *sim) reseal(c *site, _ []string) bool {
	old := s.read(c.SealingKey())
	key := make([]byte, 32)
	rand.Read(key)
	next := base64.StdEncoding.EncodeToString(key) + "\n"
	for _, keys := range []string{old + next, next + old} {
		c.Write("state.key", keys)
		s.roll(c)
	}
	if s.run(c, "state", "reseal").code != exitOK {
		return false
	}
	c.Write("state.key", next)
	s.roll(c)
	return true
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
