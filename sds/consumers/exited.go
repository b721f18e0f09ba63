package consumers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file names the programs behind consumers, and merges the reports of those that have exited.
// A consumer is recent for settleTime after it has connected, left or been sent new roots.

// The API of a merged row says whether its processes have all exited.
const (
	severalAPI = "several"
	exitedAPI  = "exited"
)

// executableOf returns the name of a process's program, or "" if the process is not visible.
func executableOf(pid int32) string {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return shownPath(strings.TrimSpace(string(name)))
}

// workload names a consumer's program and identity, as far as they are known. Servers read the path from it;
// see wait.IdentityOf.
func (c *consumer) workload() string {
	path := c.path
	if c.dir.Identity != "" { // a writer has chosen one of its SVIDs
		path = "/" + c.dir.Identity
	}
	if path == "" {
		return c.executable
	}
	return text.Clip(cmp.Or(c.executable, "a program")+" as "+path, maxDescription)
}

// settleTime is how long a process may take to acknowledge its first or new roots, or to exit after it has left.
const settleTime = 2 * time.Second

// withoutProcess encodes all that is known about a consumer, except for its process.
func (c *consumer) withoutProcess() string {
	r := c.row
	r.PID = 0
	r.Start = 0
	r.Count = 0
	data, _ := json.Marshal([]any{r, c.workload(), c.verifier}) // as the table's file does
	return string(data)
}

// How many exited consumers, and how many directories without a writer, a report describes one by one.
const (
	maxExitedApart    = 3
	maxLeftoversApart = 50
)

// mergeRuns merges the details for which ended is true and that describe the same workload in the same state, so that
// they do not crowd others out of a report. It does so only if there are more than maxSeparate of them. what names them
// in the plural, such as "exited processes".
func mergeRuns(all []Detail, maxSeparate int, what string, ended func(Detail) bool) []Detail {
	if collect.Sum(collect.Filter(all, ended), func(d Detail) int { return d.count }) <= maxSeparate {
		return all
	}
	merged := slices.DeleteFunc(slices.Clone(all), ended)
	index := map[string]int{}
	for _, d := range all {
		if !ended(d) {
			continue
		}
		key := fmt.Sprintln(d.Pod, d.Workload, d.Generation, d.Issuers, d.Verifier, d.Assurance)
		i, seen := index[key]
		if seen {
			merged[i].count += d.count
		} else {
			i = len(merged)
			index[key] = i
			merged = append(merged, d)
		}
		sum := &merged[i]
		if sum.count == 1 {
			continue
		}
		api := severalAPI
		if d.Exited {
			api = exitedAPI
		}
		sum.ID = pathKey(api, key)
		sum.Recent = sum.Recent && d.Recent
		sum.Name = fmt.Sprintf("%d %s", sum.count, what)
		if d.Pod != "" {
			sum.Name = "pod " + d.Pod + ", " + sum.Name
		}
		sum.Until = clock.Later(sum.Until, d.Until)
		sum.Why = "they may have saved the key; their last SVID expires at " + text.Time(sum.Until)
	}
	return merged
}
