package simulation

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// This file lets the operator run the commands that `status` prints for stolen or missing keys.

// printedCommand matches the command of a remedy, up to the flags that select the server.
var printedCommand = regexp.MustCompile("(At the parent, run|Run) `chancery ([^`]+?)(?: -c \\S+| --admin \\S+)?`\\.")

// advised returns the command that a site's status prints for its tainted keys, and the site where it runs. The
// command is nil if there is none.
func (s *sim) advised(c *site) (at *site, command []string) {
	for _, f := range s.status(c).Findings {
		found := printedCommand.FindStringSubmatch(f.Remedy)
		if found == nil || (f.ID != "recovery.unfinished" && f.ID != "authority.tainted") {
			continue
		}
		if found[1] != "Run" {
			return c.parent, strings.Fields(found[2])
		}
		return c, strings.Fields(found[2])
	}
	return c, nil
}

func isCommand(command []string, name ...string) bool {
	return len(command) >= len(name) && slices.Equal(command[:len(name)], name)
}

// compromiseAsAdvised replaces a tainted root that no rotation is replacing, as after a restore.
func (s *sim) compromiseAsAdvised(c *site, _ []string) bool {
	c, command := s.advised(c)
	if !isCommand(command, "rotate", "start") || !s.refresh(c) {
		return false
	}
	if i := slices.Index(command, "FILE"); i >= 0 {
		command[i], _ = s.prepareRoot(c, "files", c.rotation.TrustDomain)
	}
	started, _ := s.startCompromise(c, command)
	if other := s.siblingOf(c); started != nil && other != nil {
		s.followSibling(other)
	}
	return started != nil
}

var missingFiles = regexp.MustCompile(`new issuer under root (\w+), and keep them there until it signs`)

// supplyAsAdvised gives a restored site the plugged-in files that its status asks for, until it no longer does. The
// checks apply meanwhile, so the run fails if that advice does not help.
func (s *sim) supplyAsAdvised(c *site) {
	asked := func() (root string) {
		for _, f := range s.status(c).Findings {
			if found := missingFiles.FindStringSubmatch(f.Problem); found != nil && !s.isWithdrawn(found[1]) {
				return found[1]
			}
		}
		return ""
	}
	if !c.Source.Plugged() {
		return
	}
	source := c.sources[asked()]
	if source == nil {
		return
	}
	s.say("  %s gets the files of %s", c.Name, source.Name)
	source.Supply(nil, c.Replicas...)
	for end := time.Now().Add(s.settleLimit()); time.Now().Before(end) && !s.failed() && asked() != ""; {
		s.wait(5 * time.Second)
	}
	c.Source.Supply(nil, c.Replicas...)
}
