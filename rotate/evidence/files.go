package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file finds the files whose use nothing confirms. Their program may read a new SVID long after it was written.

// hasUnconfirmedFiles reports whether a consumer writes files, and neither a probe nor a reload confirms their use.
func hasUnconfirmedFiles(c *chanceryv1.ReportedConsumer) bool {
	assurance, _, _ := strings.Cut(c.GetAssurance(), ": ")
	confirmed := assurance == syncwire.Proven || assurance == syncwire.Acknowledged
	return !confirmed && c.GetWritesFiles()
}

// mayOmitFiles reports whether such files may be among the consumers of a report that follow the first named.
func mayOmitFiles(m *chanceryv1.ConsumersState, named int) bool {
	all := m.GetDetails()
	return m.GetOmitted() > 0 || slices.ContainsFunc(all[min(named, len(all)):], hasUnconfirmedFiles)
}

// files reports whether an agent has such files, and whether some have an SVID that must be replaced.
func (x *report) files(a *target) (present, old bool) {
	present = x.omittedFiles
	old = x.omittedFiles
	for i := range x.details {
		if d := &x.details[i]; d.files {
			present = true
			old = old || slices.ContainsFunc(d.Issuers, a.isLeaving)
		}
	}
	return present, old && a.oldExpiry(x.held) > 0
}

// fileUse collects statusrecord.Evidence.Files.
type fileUse struct{ present, pending, old bool }

// countFiles adds an entry's files. The caller holds mu and the shard.
func (l *Ledger) countFiles(u *fileUse, e *entry, v verdict, a *target) {
	waits := v.reason.Waits()
	if !e.agent || (!waits && v.reason != wait.Current) {
		return
	}
	if e.silentSinceRestart() && l.previous.hadFiles {
		u.present = true
		u.pending = u.pending || waits
	}
	for i := range e.reports {
		present, old := e.reports[i].files(a)
		u.present = u.present || present
		u.pending = u.pending || (old && waits)
		u.old = u.old || (old && e.reports[i].stream != nil)
	}
}

// silentSinceRestart reports whether only an earlier process has had an agent's report. Neither the journal nor the
// snapshot says which consumers write files.
func (e *entry) silentSinceRestart() bool {
	reportedHere := func(x report) bool { return x.stream != nil || x.closed != 0 }
	return (e.recovered || len(e.reports) > 0) && !slices.ContainsFunc(e.reports, reportedHere)
}

func (u fileUse) record() string {
	var words []string
	if u.old {
		words = append(words, wait.FilesOld)
	}
	if u.pending {
		words = append(words, wait.FilesPending)
	}
	if u.present {
		words = append(words, wait.FilesPresent)
	}
	return cmp.Or(strings.Join(words, " "), wait.FilesNone)
}

// HasUnconfirmedFiles reports whether this replica knows of such files now. Its status record may be older.
func (l *Ledger) HasUnconfirmedFiles(now time.Time) bool {
	var u fileUse
	l.eachVerifier(now, func(_ uint64, e *entry, v verdict) { l.countFiles(&u, e, v, &target{}) })
	return u.present
}
