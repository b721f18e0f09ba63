package evidence

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file finds the files whose use nothing confirms. Their program may read them long after they were written.

// hasUnconfirmedFiles reports whether a consumer writes files, and neither a probe nor a reload confirms their use.
func hasUnconfirmedFiles(c *chanceryv1.ReportedConsumer) bool {
	assurance, _, _ := strings.Cut(c.GetAssurance(), ": ")
	confirmed := assurance == syncwire.Proven || assurance == syncwire.Acknowledged
	return !confirmed && c.GetWritesFiles()
}

// mayOmitFiles reports whether a consumer that the ledger does not keep by name may have unconfirmed files. named is
// how many consumers it keeps.
func mayOmitFiles(m *chanceryv1.ConsumersState, named int) bool {
	all := m.GetDetails()
	return m.GetOmitted() > 0 || slices.ContainsFunc(all[min(named, len(all)):], hasUnconfirmedFiles)
}

// files describes the files of an agent's report. A writer that has just started has acknowledged no generation yet.
// Its files are pending but not old, so that a stream of new pods does not restart the wait for readers.
func (x *report) files(a *target) (u fileUse) {
	u.present = x.omittedFiles
	u.pending = x.omittedFiles && x.generation < a.generation
	oldSVID := x.omittedFiles
	for i := range x.details {
		if d := &x.details[i]; d.files {
			u.present = true
			u.pending = u.pending || d.Generation < a.generation
			u.old = u.old || (d.Generation > 0 && d.Generation < a.generation)
			oldSVID = oldSVID || slices.ContainsFunc(d.Issuers, a.isLeaving)
		}
	}
	u.old = u.old || (oldSVID && a.oldExpiry(x.held) > 0)
	u.pending = u.pending || u.old
	u.confirmed = x.writesFiles && !u.present
	return u
}

// fileUse is the state of the unconfirmed files, for statusrecord.Evidence.Files. present means that there are any.
// pending means that some have not reached the goal. old means that some are known to have earlier roots or an SVID
// from an old issuer. confirmed means that some agent has files, but no unconfirmed ones.
type fileUse struct{ present, pending, old, confirmed bool }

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
	u.confirmed = u.confirmed || (e.silentSinceRestart() && l.previous.hadConfirmedFiles)
	for i := range e.reports {
		reported := e.reports[i].files(a)
		u.confirmed = u.confirmed || reported.confirmed
		u.present = u.present || reported.present
		u.pending = u.pending || (reported.pending && waits)
		u.old = u.old || (reported.old && e.reports[i].stream != nil)
	}
}

// silentSinceRestart reports whether only an earlier process has had an agent's report. Neither the journal nor the
// snapshot says which consumers write files.
func (e *entry) silentSinceRestart() bool {
	reportedHere := func(x report) bool { return x.stream != nil || x.closed != 0 }
	return (e.recovered || len(e.reports) > 0) && !slices.ContainsFunc(e.reports, reportedHere)
}

// record returns the value of statusrecord.Evidence.Files: a word for each flag that is set.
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
	if len(words) == 0 {
		words = append(words, wait.FilesNone)
	}
	if u.confirmed {
		words = append(words, wait.FilesConfirmed)
	}
	return strings.Join(words, " ")
}

// filesNow returns the state of the files that this replica knows of now. Its status record may be older.
func (l *Ledger) filesNow(now time.Time) (u fileUse) {
	l.eachVerifier(now, func(_ uint64, e *entry, v verdict) { l.countFiles(&u, e, v, &target{}) })
	return u
}

// HasFiles reports whether any consumer of this replica writes files.
func (l *Ledger) HasFiles(now time.Time) bool {
	u := l.filesNow(now)
	return u.present || u.confirmed
}

// HasUnconfirmedFiles reports whether any consumer of this replica writes unconfirmed files.
func (l *Ledger) HasUnconfirmedFiles(now time.Time) bool { return l.filesNow(now).present }

// UnconfirmedFiles returns up to limit writers of unconfirmed files, and counts the others that agents have named.
func (l *Ledger) UnconfirmedFiles(now time.Time, limit int) (all []Laggard, omitted int) {
	l.eachVerifier(now, func(consumer uint64, e *entry, _ verdict) {
		for i := range e.reports {
			for _, d := range e.reports[i].details {
				switch {
				case !d.files:
				case len(all) >= limit:
					omitted++
				default:
					agentRow := e.locate(Laggard{Consumer: consumer, Name: e.displayName(), Connected: e.connected()})
					all = append(all, d.unconfirmedRow(agentRow))
				}
			}
		}
	})
	return all, omitted
}
