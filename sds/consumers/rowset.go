package consumers

import (
	"maps"
	"slices"
	"time"
)

// rowSet holds the rows of a table, and keeps their number small. The table's lock guards it.
type rowSet struct {
	boot string                // the boot ID; processes of other boots have exited
	live map[Process]*consumer // of this boot
	gone []*consumer           // of earlier boots, and merged rows
}

func newRowSet(boot string) rowSet { return rowSet{boot: boot, live: map[Process]*consumer{}} }

func (s *rowSet) count() int { return len(s.gone) + len(s.live) }

// withSVIDs returns the consumers that have SVIDs.
func (s *rowSet) withSVIDs() []*consumer {
	out := slices.Clone(s.gone)
	for _, c := range s.live {
		if len(c.SVIDs) > 0 {
			out = append(out, c)
		}
	}
	return out
}

// restore adds a stored row. It returns false if an earlier row has the same process.
func (s *rowSet) restore(r row) bool {
	c := &consumer{row: r, streams: map[*Stream]struct{}{}}
	switch p := r.process(); {
	case r.Boot == "" || r.Boot != s.boot:
		s.gone = append(s.gone, c)
	case s.live[p] != nil:
		return false
	default:
		s.live[p] = c
	}
	return true
}

// remove deletes the rows for which released is true, and reports whether there were any.
func (s *rowSet) remove(released func(*consumer) bool) bool {
	before := s.count()
	s.gone = slices.DeleteFunc(s.gone, released)
	maps.DeleteFunc(s.live, func(_ Process, c *consumer) bool { return released(c) })
	return s.count() != before
}

// allowSettling gives the connected consumers that have acknowledged a generation settleTime to acknowledge the next.
func (s *rowSet) allowSettling(generation uint64) {
	for _, c := range s.live {
		if len(c.streams) > 0 && c.generation() >= generation {
			c.recent = time.Now()
		}
	}
}

// prune drops expired SVIDs, the consumers that are proven to be gone, and the contexts and NACKs that no stream has
// used for strayFor. It merges disconnected consumers if there are many. changed concerns the stored rows, and settled
// only their reports.
func (s *rowSet) prune(now moment) (changed, settled bool) {
	all := s.gone[:0:0]
	for _, c := range s.gone {
		changed = c.drop(now) || changed
		if c.endedWithBoot(s.boot) {
			changed = true
		} else if len(c.SVIDs) > 0 {
			all = append(all, c)
		}
	}
	s.gone = all
	disconnected := 0
	anyExited := false
	for p, c := range s.live {
		changed = c.drop(now) || changed
		exited, settledNow := c.settle(now.wall)
		anyExited = anyExited || exited
		settled = settled || settledNow
		if len(c.streams) > 0 {
			changed = c.dropStray(now.wall) || changed
		} else if len(c.SVIDs) == 0 {
			delete(s.live, p)
		} else if c.exitedWithKeys() {
			delete(s.live, p)
			changed = true
		} else {
			disconnected++
		}
	}
	if anyExited {
		removed := s.mergeExited()
		disconnected -= removed
		changed = changed || removed > 0
	}
	if disconnected > maxApart {
		s.gather()
		changed = true
	}
	return changed, settled
}

// hasExited reports whether a consumer's process is known to be gone. A writer stands for the program that reads its
// files, which may well be running.
func (s *rowSet) hasExited(c *consumer) bool {
	rebooted := c.Boot != "" && s.boot != "" && c.Boot != s.boot
	return c.dir.Path == "" && (c.exited || rebooted || c.API == exitedAPI)
}

// maxExitedRows is the number of exited processes from which those with equal rows share one.
const maxExitedRows = 20

// mergeExited gives one row to the exited processes that differ only in their process IDs, as the runs of a job do
// until its SVID is renewed. Each new process makes the agent write the whole table, so that must stay small. It
// returns the number of rows that it has removed.
func (s *rowSet) mergeExited() (removed int) {
	exited := maps.Clone(s.live)
	maps.DeleteFunc(exited, func(_ Process, c *consumer) bool { return !s.hasExited(c) })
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
		delete(s.live, p)
		removed++
	}
	return removed
}

// gather merges disconnected consumers by user. It keeps generations apart, or each new job would lend its expiry to
// the oldest one and extend the phase. One that reconnects gets a new row.
func (s *rowSet) gather() {
	type key struct {
		uid        uint32
		generation uint64
		api        string
	}
	sums := map[key]*consumer{}
	all := s.gone
	for p, c := range s.live {
		if len(c.streams) == 0 {
			all = append(all, c)
			delete(s.live, p)
		}
	}
	s.gone = nil
	for _, c := range all {
		k := key{c.UID, c.generation(), severalAPI}
		if s.hasExited(c) {
			k.api = exitedAPI
		}
		if sums[k] == nil {
			sums[k] = &consumer{row: row{UID: k.uid, API: k.api, Contexts: []trusts{{Generation: k.generation}}}}
			s.gone = append(s.gone, sums[k])
		}
		sums[k].merge(&c.row)
	}
}
