package health

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/internal/limits"
)

// nearlyFull is the share of a limit from which a finding is critical. It is below 1, because a request that does not
// fit is refused before the limit is used up.
const nearlyFull = 0.95

// Capacity is the usage of a fixed limit.
type Capacity struct {
	Name  string `json:"name"` // as in docs/reference/limits.md
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"`
	// For a limit of agents, Agent is the fullest one, and Agents counts those that are near the limit.
	Agent  string `json:"agent,omitempty"`
	Agents uint32 `json:"agents,omitempty"`
}

// String describes the usage, such as "75% used (15000 of 20000)".
func (c Capacity) String() string {
	amount := fmt.Sprintf("%d of %d", c.Used, c.Limit)
	if bytes := strings.HasSuffix(c.Name, "_bytes"); bytes && c.Limit >= 10<<20 {
		amount = fmt.Sprintf("%d of %d MiB", c.Used>>20, c.Limit>>20)
	} else if bytes {
		amount = fmt.Sprintf("%d of %d KiB", c.Used>>10, c.Limit>>10)
	}
	return fmt.Sprintf("%d%% used (%s)", int64(100*float64(c.Used)/float64(max(c.Limit, 1))), amount)
}

// JudgeCapacity returns a finding for each limit that is nearly used up.
func JudgeCapacity(usage []Capacity) (all []Finding) {
	for _, c := range usage {
		u := limits.Usage{Used: c.Used, Limit: c.Limit}
		if !u.Near() {
			continue
		}
		severity := CriticalIf(float64(c.Used)/float64(c.Limit) >= nearlyFull)
		where := ""
		if c.Agent != "" {
			where = " at agent " + c.Agent
		}
		if c.Agents > 1 {
			where += fmt.Sprintf("; %d agents are near it", c.Agents)
		}
		all = append(all, Found("capacity.low", severity, "limit "+c.Name, "is %s%s", c, where))
	}
	return all
}
