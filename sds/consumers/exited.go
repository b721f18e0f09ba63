package consumers

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// This file names the programs behind consumers, detects that they have exited, and merges the rows of those that have
// left. A consumer is recent for settleTime after it has connected, left or been sent new roots.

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

// hasExited reports whether a consumer's process is known to be gone. A writer stands for the program that reads its
// files, which may well be running. mu is held.
func (t *Table) hasExited(c *consumer) bool {
	rebooted := c.Boot != "" && t.boot != "" && c.Boot != t.boot
	return c.dir.Path == "" && (c.exited || rebooted || c.API == exitedAPI)
}

// settleTime is how long a process may take to acknowledge its first or new roots, or to exit after it has left.
const settleTime = 2 * time.Second

// allowFor gives the consumers that are up to date settleTime to acknowledge the next bundle. mu is held.
func (t *Table) allowFor(next *trust.Bundle) {
	var current uint64
	if t.bundle != nil {
		current = t.bundle.Generation()
	}
	if next == nil || next.Generation() == current {
		return
	}
	for _, c := range t.live {
		if len(c.streams) > 0 && c.generation() >= current {
			c.recent = time.Now()
		}
	}
}

// settle checks whether a disconnected consumer's process has exited, and reports whether it found that just now. It
// also ends a consumer's time as a recent one. mu is held.
func (t *Table) settle(c *consumer, now time.Time) bool {
	if c.exited {
		return false
	}
	c.exited = len(c.streams) == 0 && socket.Exited(c.PID, c.Start)
	settled := !c.recent.IsZero() && now.Sub(c.recent) > settleTime
	if c.exited || settled {
		c.recent = time.Time{}
		t.signal()
	}
	return c.exited
}

// maxExitedRows is the number of exited processes from which those with equal rows share one.
const maxExitedRows = 20

// mergeExited gives one row to the exited processes that differ only in their process IDs, as the runs of a job do
// until its SVID is renewed. Each new process makes the agent write the whole table, so that must stay small. It
// returns the number of rows that it has removed. mu is held.
func (t *Table) mergeExited() (removed int) {
	exited := maps.Clone(t.live)
	maps.DeleteFunc(exited, func(_ Process, c *consumer) bool { return !t.hasExited(c) })
	if len(exited) <= maxExitedRows {
		return 0
	}
	sums := map[string]*consumer{}
	for p, c := range exited {
		key := c.withoutProcess()
		if sums[key] == nil {
			sums[key] = c
			continue
		}
		sums[key].Count += c.Count
		delete(t.live, p)
		removed++
	}
	return removed
}

// withoutProcess encodes all that is known about a consumer, except for its process.
func (c *consumer) withoutProcess() string {
	r := c.row
	r.PID = 0
	r.Start = 0
	r.Count = 0
	data, _ := json.Marshal([]any{r, c.workload(), c.verifier}) // as the table's file does
	return string(data)
}

// gather merges disconnected consumers by user. It keeps generations apart, or each new job would lend its expiry to
// the oldest one and extend the phase. One that reconnects gets a new row. mu is held.
func (t *Table) gather() {
	type key struct {
		uid        uint32
		generation uint64
		api        string
	}
	sums := map[key]*consumer{}
	all := t.gone
	for p, c := range t.live {
		if len(c.streams) == 0 {
			all = append(all, c)
			delete(t.live, p)
		}
	}
	t.gone = nil
	for _, c := range all {
		k := key{c.UID, c.generation(), severalAPI}
		if t.hasExited(c) {
			k.api = exitedAPI
		}
		if sums[k] == nil {
			sums[k] = &consumer{row: row{UID: k.uid, API: k.api, Contexts: []trusts{{Generation: k.generation}}}}
			t.gone = append(t.gone, sums[k])
		}
		sums[k].merge(&c.row)
	}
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
