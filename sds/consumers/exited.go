package consumers

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// This file names the programs behind consumers, and merges those that have left.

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

// settle finds out what has become of a recent consumer. mu is held.
func (t *Table) settle(c *consumer, now time.Time) {
	if c.exited {
		return
	}
	c.exited = len(c.streams) == 0 && socket.Exited(c.PID, c.Start)
	stays := !c.recent.IsZero() && now.Sub(c.recent) > settleTime
	if c.exited || stays {
		c.recent = time.Time{}
		t.signal()
	}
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

// mergeRuns gives the ended runs of one workload one entry, so that they do not crowd others out of a report. It does
// so only if there are more than apart. what names them in the plural.
func mergeRuns(all []Detail, apart int, what string, ended func(Detail) bool) []Detail {
	merged := slices.DeleteFunc(slices.Clone(all), ended)
	if len(all)-len(merged) <= apart {
		return all
	}
	index := map[string]int{}
	for _, d := range all {
		if !ended(d) {
			continue
		}
		key := fmt.Sprintln(d.Pod, d.Workload, d.Generation, d.Issuers, d.Verifier, d.Assurance)
		i, seen := index[key]
		if !seen {
			index[key] = len(merged)
			merged = append(merged, d)
			continue
		}
		sum := &merged[i]
		sum.ID = pathKey(map[bool]string{true: exitedAPI, false: severalAPI}[d.Exited], key)
		sum.Recent = sum.Recent && d.Recent
		sum.count += d.count
		sum.Name = fmt.Sprintf("%d %s", sum.count, what)
		if d.Pod != "" {
			sum.Name = "pod " + d.Pod + ", " + sum.Name
		}
		sum.Until = clock.Later(sum.Until, d.Until)
		sum.Why = "they may have saved the key; their last SVID expires at " + text.Time(sum.Until)
	}
	return merged
}
