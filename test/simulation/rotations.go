package simulation

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// rotationIs returns an effect on a site's rotations.
func (s *sim) rotationIs(c *site, holds func(rotationStatus) bool) effect {
	return func() (bool, bool) {
		known := s.refresh(c)
		return known && holds(c.rotation), known
	}
}

// startRotation runs a command that starts a rotation, and returns that rotation, or nil.
func (s *sim) startRotation(c *site, args ...string) (started *rotation, _ reply) {
	s.refresh(c)
	before := c.rotation.all()
	r := s.change(c, s.rotationIs(c, func(now rotationStatus) bool {
		for _, x := range now.all() {
			same := func(old rotation) bool { return old.ID == x.ID && old.Reason == x.Reason }
			automatic := x.Reason == "policy" || x.Reason == "files"
			if !automatic && !slices.ContainsFunc(before, same) {
				started = &x
				return true
			}
		}
		return false
	}), append(args, "-o", "json")...)
	s.learnRoots(c)
	return started, r
}

func (s *sim) rotateIssuer(c *site, flags []string) bool {
	_, r := s.startRotation(c, slices.Concat([]string{"rotate", "start", "--issuer"}, flags)...)
	return r.stored()
}

// rotateRoot takes the kind of the new root's source, and the command's flags.
func (s *sim) rotateRoot(c *site, args []string) bool {
	s.refresh(c)
	newRoot, byFiles := s.prepareRoot(c, args[0], c.rotation.TrustDomain)
	if byFiles {
		s.wait(10 * time.Second) // the servers read their files every 5 s
		return true
	}
	_, r := s.startRotation(c, slices.Concat([]string{"rotate", "start", "--root", "--new-root", newRoot}, args[1:])...)
	return r.stored()
}

// migrate takes the new trust domain, the kind of the new root's source, and the command's flags.
func (s *sim) migrate(c *site, args []string) bool {
	s.refresh(c)
	kind := args[1]
	if c.Source.Plugged() && strings.Contains(kind, "files") && kind != "parent-files" {
		kind = "sealed" // new files in the same directory would start a plain rotation
	}
	newRoot, _ := s.prepareRoot(c, kind, args[0])
	_, r := s.startRotation(c, slices.Concat(
		[]string{"trust", "migrate", "start", "--to", args[0], "--new-root", newRoot}, args[2:])...)
	if peer := s.site("peer"); r.stored() && peer != nil && s.federate(peer, args[0]) {
		s.roll(peer)
	}
	return r.stored()
}

// compromise takes "root" or "issuer", the kind of the new root's source, and the command's flags.
func (s *sim) compromise(c *site, args []string) bool {
	if !s.refresh(c) {
		return false
	}
	newRoot, _ := s.prepareRoot(c, args[1], c.rotation.TrustDomain)
	started := s.declareCompromise(c, args[0], newRoot, args[2:]...)
	if other := s.siblingOf(c); started != nil && other != nil {
		s.followSibling(other)
	}
	return started != nil
}

// declareCompromise returns the rotation that the command has started, or nil.
func (s *sim) declareCompromise(c *site, what, newRoot string, flags ...string) *rotation {
	started, _ := s.startCompromise(c, slices.Concat(
		[]string{"rotate", "start", "--" + what, "--reason", "compromised", "--new-root", newRoot}, flags))
	return started
}

// jwtKeysBelow returns the JWT keys that a site and its clusters list, and those of their workloads' tokens.
func (s *sim) jwtKeysBelow(c *site) (keys, signing []string) {
	for _, w := range s.workloads {
		if token := w.token.Load(); token != nil && w.site.follows(c) {
			signing = append(signing, token.KeyID)
		}
		var listed jwtKeys
		joined := !w.isMachine() && !w.site.gone && w.X509() != nil // each site has one pod
		if joined && w.site.follows(c) && s.query(w.site, &listed, "jwt", "keys") {
			keys = slices.Concat(keys, listed.in("active"), listed.in("prepared"), listed.in("retiring"))
		}
	}
	return keys, signing
}

// startCompromise runs a command that starts a compromise rotation, and withdraws what that taints.
func (s *sim) startCompromise(c *site, command []string) (*rotation, reply) {
	keys, signing := s.jwtKeysBelow(c)
	s.replacing = c // the checks must allow for the taint before the command returns
	started, r := s.startRotation(c, command...)
	s.replacing = nil
	if started == nil {
		return nil, r
	}
	s.voidKeys = slices.Concat(s.voidKeys, keys, signing)
	s.told("tainted JWT key", r, 2*refreshHint, s.anyDisturbance)
	s.toldOfSkipping("deadline", c, r)
	s.toldOfAbsent(c, started)
	if c.Name == "peer" { // main learns of it by an import
		return started, r
	}
	s.withdrawRoot(c, started.FromRoot)
	for _, id := range keys {
		s.recordWithdrawal(withdrawal{what: "key", id: id, site: c, confirmed: r.code == exitOK})
	}
	return started, r
}

// toldOfSkipping opens the window of a command that lets a rotation skip consumers. It lasts until those are back.
func (s *sim) toldOfSkipping(exception string, c *site, r reply) {
	s.siblingsAgree = false
	s.told(exception, r, 2*refreshHint, func() bool {
		return c.rotation.Rotation != nil || s.anyDisturbance() || (s.layout.Sibling && !s.siblingsAgree)
	})
}

func (s *sim) anyDisturbance() bool {
	return slices.ContainsFunc(s.workloads, func(w *workload) bool { return !w.site.gone && s.cutOff(w) })
}

// control runs a command on the current rotation. If that rotation is still there afterwards, done must hold for it.
func (s *sim) control(c *site, done func(before, now rotation) bool, args ...string) reply {
	if !s.refresh(c) {
		return reply{code: exitFailed}
	}
	before := c.rotation.Rotation
	group := []string{"rotate"}
	if before == nil {
		r := s.run(c, append(group, args...)...) // which is refused, unless one has just started
		r.code = max(r.code, exitFailed)
		return r
	}
	if before.ToDomain != "" && !slices.Contains([]string{"deadline", "retire", "hurry"}, args[0]) {
		group = []string{"trust", "migrate"}
	}
	ended := false
	r := s.change(c, func() (bool, bool) {
		known := s.refresh(c)
		now := c.rotation.Rotation
		ended = now == nil || now.ID != before.ID
		return !ended && done(*before, *now), known && !ended
	}, slices.Concat(group, args, []string{"-o", "json"})...)
	return r
}

func (s *sim) pause(c *site, _ []string) bool {
	return s.control(c, func(_, now rotation) bool { return now.Paused != nil }, "pause").stored()
}

func (s *sim) resume(c *site, _ []string) bool {
	return s.control(c, func(before, now rotation) bool {
		// A failure that no replica knew of at that moment, as after a restart, rightly begins another pause.
		pausedAnew := before.Paused != nil && now.pausedByFailures() && now.Paused.After(*before.Paused)
		return now.Paused == nil || pausedAnew
	}, "resume").stored()
}

func (s *sim) raiseShare(c *site, args []string) bool {
	return s.control(c, func(_, now rotation) bool {
		return now.Share == nil || strconv.Itoa(*now.Share) == args[0]
	}, "issue", "--share", args[0]).stored()
}

func (s *sim) abort(c *site, _ []string) bool {
	return s.goBack(c, "abort", turned) // a restored rotation turns, and any other ends
}

func (s *sim) rollBack(c *site, _ []string) bool {
	if s.refresh(c) && c.rotation.pastRollback() {
		last := c.rotation.newest()
		kept := c.rotation.Undo
		switch {
		case kept != nil && kept.Rotation == last.ID:
			return s.returnToKept(c, "rollback")
		case last.ToDomain != "":
			return s.migrateBack(c, last)
		}
	}
	return s.goBack(c, "rollback", turned)
}

// goBack aborts or rolls back, and then restores the plugged-in files as the manual asks.
func (s *sim) goBack(c *site, command string, done func(before, now rotation) bool) bool {
	r := s.control(c, done, command)
	if r.stored() {
		s.fixSources(c)
	}
	return r.stored()
}

func (s *sim) deadline(c *site, args []string) bool {
	r := s.control(c, func(_, now rotation) bool { return now.Deadline != nil }, "deadline", args[0])
	s.toldOfSkipping("deadline", c, r)
	return r.stored()
}

func (s *sim) retire(c *site, _ []string) bool {
	r := s.control(c, func(before, now rotation) bool {
		return len(now.Overrides) > len(before.Overrides) || now.Phase == "retire"
	}, "retire", "--because", "a test")
	s.toldOfSkipping("override", c, r)
	return r.stored()
}

// override overrides the first gate that has not passed.
func (s *sim) override(c *site, _ []string) bool {
	if !s.refresh(c) || c.rotation.Rotation == nil || len(c.rotation.Rotation.closed()) == 0 {
		return false
	}
	name := c.rotation.Rotation.closed()[0].Name
	r := s.control(c, func(_, now rotation) bool {
		return slices.Contains(now.Overrides, override{name, "a test"}) // and not a deadline's
	}, "override", name, "--because", "a test")
	s.toldOfSkipping("override", c, r)
	return r.stored()
}

// skip stops the wait for a machine. With "id", it does so for the disconnected consumers of the machine's identity.
func (s *sim) skip(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil {
		return false
	}
	flag := "machine"
	name := args[0]
	if slices.Contains(args[1:], "id") {
		flag = "id"
		name = w.Path
	}
	r := s.control(w.site, func(before, now rotation) bool {
		skip := override{"skip " + flag + " " + name, "a test"}
		return slices.Contains(now.Overrides, skip) && !slices.Contains(before.Overrides, skip)
	}, "skip", "--"+flag, name, "--because", "a test")
	s.toldOfSkipping("override", w.site, r)
	return r.stored()
}

func (s *sim) hurry(c *site, _ []string) bool {
	hurried := func(before, now rotation) bool { return now.Reason == "now" && before.Reason != "now" }
	return s.control(c, hurried, "hurry").stored()
}

// replaceByConfig starts a root rotation with rotation.replace. Its arguments are further keys, as KEY:VALUE.
func (s *sim) replaceByConfig(c *site, args []string) bool {
	roots, ok := s.roots(c)
	if !ok || !s.refresh(c) || c.rotation.Rotation != nil || c.Source.Root != nil {
		return false
	}
	more := strings.ReplaceAll(strings.Join(args, ", "), ":", ": ")
	c.Config["rotation"] = "{replace: {root: '" + roots.active + "', with: generate, " + more + "}}"
	s.roll(c)
	s.refresh(c)
	s.learnRoots(c)
	return true
}

// chores does what the rotations ask of their operator, apart from resuming them and raising their share.
func (s *sim) chores([]string) bool {
	for _, c := range s.family() {
		if !s.refresh(c) {
			continue
		}
		s.followSibling(c)
		r := c.rotation.Rotation
		if r == nil || (r.Phase != "distribute" && r.Phase != "prepare") {
			continue
		}
		lacksIssuer := slices.ContainsFunc(r.closed(), func(g gate) bool { return g.Name == "successor" })
		switch source := c.sources[r.ToRoot]; {
		case !lacksIssuer || source == nil:
		case source.Kind == "offline":
			s.importIssuer(source, func(args ...string) reply { return s.run(c, args...) })
		case r.Reason == "compromised" && source.Plugged() && source != c.Source: // its files were replaced too early
			s.useSources(c, source, c.Source)
		}
	}
	return true
}

// awaitPhase does the chores until a site's rotation is in a phase, or for "idle" until it has none, or a time is up.
func (s *sim) awaitPhase(c *site, args []string) bool {
	for end := time.Now().Add(s.duration(args[1])); time.Now().Before(end) && !s.failed(); s.wait(5 * time.Second) {
		s.chores(nil)
		if r := c.rotation.Rotation; r == nil || r.Phase == args[0] {
			break
		}
	}
	return true
}

func (s *sim) siblingOf(c *site) *site {
	if !s.layout.Sibling || c.Name == "peer" {
		return nil
	}
	return s.site(map[string]string{"main": "sibling", "sibling": "main"}[c.Name])
}

// followSibling rotates an idle CA to the root that its sibling has or is rotating to, if that root is the newer one.
func (s *sim) followSibling(c *site) {
	other := s.siblingOf(c)
	if other == nil || !s.refresh(other) || !s.refresh(c) {
		return
	}
	theirs, ok := s.roots(other)
	ours, known := s.roots(c)
	s.siblingsAgree = ok && known && len(ours.all) == 1 && slices.Equal(ours.all, theirs.all)
	if !ok || !known || theirs.wanted == ours.wanted || other.sources[theirs.wanted] == nil {
		return
	}
	root := other.sources[theirs.wanted].Root
	own := c.sources[ours.wanted]
	stolen := s.isWithdrawn(ours.active) && (c.rotation.Rotation == nil || c.rotation.Rotation.Reason != "compromised")
	newer := own == nil || slices.Index(s.external, root) > slices.Index(s.external, own.Root)
	if busy := c.rotation.Rotation != nil; !newer || (busy && !stolen) {
		return
	}
	source := c.sources[theirs.wanted]
	if source == nil {
		source = s.sourceUnder(c, root)
	}
	s.useSources(c, source, c.Source)
	if stolen {
		s.declareCompromise(c, "root", source.RootFile())
	} else if s.sleep(10 * time.Second); s.refresh(c) && c.rotation.Rotation == nil {
		s.startRotation(c, "rotate", "start", "--root", "--new-root", source.RootFile())
	}
}

// useSources changes the sources in a site's config and files, and restarts its servers if that needs it.
func (s *sim) useSources(c *site, current, previous *world.Source) {
	c.Source = current
	c.Previous = previous
	if previous != nil && !current.Plugged() {
		previous.Supply(nil, c.Replicas...)
	}
	current.Supply(nil, c.Replicas...)
	outdated := func(r *world.Replica) bool { return r.Running() && s.read(r.WriteConfig()) != c.configs[r.Name] }
	if slices.ContainsFunc(c.Replicas, outdated) {
		s.say("  the sources of %s are now %s and %s", c.Name, nameOf(current), nameOf(previous))
		s.roll(c)
	}
}

func nameOf(s *world.Source) string {
	if s == nil {
		return "none"
	}
	return s.Name
}
