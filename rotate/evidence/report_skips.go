package evidence

import (
	"slices"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file names the skips that cover single consumers of an agent's report, and finds its absent consumers.

// reconnectTime is how long an agent may take to report again, here or to another replica.
const reconnectTime = time.Minute

// hadTimeToReturn reports whether reconnectTime lies between two times in milliseconds. The clock may have been set
// back in between.
func hadTimeToReturn(since, now int64) bool {
	return max(now-since, since-now) >= reconnectTime.Milliseconds()
}

// skipOf returns the skip for one consumer or watched program of a report. A program has no ID, so it uses that of the
// consumer with the same name. All consumers that have exited share one skip.
func (x *report) skipOf(d detail) wait.Skip {
	if d.exited {
		return wait.Exited
	}
	id := d.id
	for i := 0; id == "" && i < len(x.details); i++ {
		if x.details[i].Name == d.Name {
			id = x.details[i].id
		}
	}
	if id == "" {
		id = d.Pod + " " + d.Name
	}
	return wait.Consumer(hash("process", strconv.FormatUint(x.remainder.agent, 16), id))
}

// offer returns the skip to suggest for a consumer: the skip of its identity if that also covers another consumer, and
// otherwise its own.
func (x *report) offer(d detail) wait.Skip {
	shared := d.identitySkip()
	isSibling := func(o detail) bool { return o.id != d.id && !o.exited && o.identitySkip() == shared }
	if !d.exited && shared.Valid() && slices.ContainsFunc(x.details, isSibling) {
		return shared
	}
	return x.skipOf(d)
}

// hasLeft reports whether one consumer of an agent is absent. An agent that has just restarted reports all of its
// consumers as disconnected.
func (x *report) hasLeft(d detail, now int64) bool {
	return d.Disconnected && !d.recent && (d.exited || hadTimeToReturn(time.Unix(0, x.opened).UnixMilli(), now))
}

// groupsWithoutAbsent returns the programs of a report without those of its absent consumers.
func (x *report) groupsWithoutAbsent(now int64) []group {
	all := slices.Clone(x.groups)
	for _, d := range x.details {
		if !x.hasLeft(d, now) {
			continue
		}
		program := verifiers.Parse(d.Verifier).Class().ID()
		if i := slices.IndexFunc(all, func(g group) bool { return g.Verifier == program }); i >= 0 {
			all[i].Count--
		}
	}
	return slices.DeleteFunc(all, func(g group) bool { return g.Count <= 0 })
}
