package simulation

import (
	"regexp"
	"slices"
	"strings"
)

// This file lets the operator run the commands that `status` prints for stolen keys.

// printedCommand matches the command of a remedy, up to the flags that select the server.
var printedCommand = regexp.MustCompile("(At the parent, run|Run) `chancery ([^`]+?)(?: -c \\S+| --admin \\S+)?`\\.")

// advised returns the command that a site's status prints for its tainted keys, and the site where it runs. The
// command is nil if there is none.
func (s *sim) advised(c *site) (at *site, command []string) {
	for _, f := range s.status(c).Findings {
		found := printedCommand.FindStringSubmatch(f.Remedy)
		if found == nil || f.ID != "recovery.unfinished" && f.ID != "authority.tainted" {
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
