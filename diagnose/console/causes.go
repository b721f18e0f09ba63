package console

import (
	"regexp"
	"slices"
	"strings"
)

// maxNamedAgents is how many agents a cause names. `chancery revoke list` prints a line for each.
const maxNamedAgents = 5

// cause is a warning, with the agents that it applies to.
type cause struct {
	Text   string
	Agents []affectedAgent // the first few; none if the warning is not about agents
	Count  int
}

// affectedAgent is an agent with its own part of a warning.
type affectedAgent struct{ ID, Address, Detail string }

// More returns how many agents are not named.
func (c cause) More() int { return c.Count - len(c.Agents) }

var (
	// agentWarning matches "agent ID at ADDRESS: TEXT" and "agent ID at ADDRESS VERB ...". The admin API has only this
	// text. The groups are the ID, the address, the colon if there is one, and the rest.
	agentWarning = regexp.MustCompile(`(?s)^agent (\S+) at (\S+?)(:?) (.+)$`)
	// counted matches a text that starts with a number.
	counted = regexp.MustCompile(`^\d`)
)

// groupByCause merges the warnings that differ only in their agent and its details, and keeps their order.
func groupByCause(warnings []string) (all []cause) {
	for _, warning := range warnings {
		m := agentWarning.FindStringSubmatch(warning)
		if m == nil {
			all = append(all, cause{Text: warning})
			continue
		}
		text, detail, _ := strings.Cut(m[4], ": ")
		if counted.MatchString(text) && detail != "" { // in "2 subscriptions to ALL: CAUSE", the shared part comes last
			text, detail = detail, text
		}
		if m[3] == "" { // without a colon, the text starts with a verb and needs a subject
			text = "the agent " + text
		}
		i := slices.IndexFunc(all, func(c cause) bool { return c.Text == text })
		if i < 0 {
			i = len(all)
			all = append(all, cause{Text: text})
		}
		c := &all[i]
		c.Count++
		if len(c.Agents) < maxNamedAgents {
			c.Agents = append(c.Agents, affectedAgent{m[1], m[2], detail})
		}
	}
	return all
}
