package evidence

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file finds the files whose use nothing confirms. Their program may read them long after they were written.

// fileUse is the state of the unconfirmed files, for statusrecord.Evidence.Files. present means that there are any.
// pending means that some have not reached the goal. old means that some are known to have earlier roots or an SVID
// from an old issuer. confirmed means that some agent has files, but no unconfirmed ones.
type fileUse struct{ present, pending, old, confirmed bool }

// filesOf describes the files of an agent's report. A writer that has just started has acknowledged no generation yet.
// Its files are pending but not old, so that a stream of new pods does not restart the wait for readers.
func filesOf(x *report, a *target) (u fileUse) {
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

// add adds an entry's files.
func (u *fileUse) add(e *entry, v verdict, a *target, previous *previousProcess) {
	waits := v.reason.Waits()
	if !e.isAgent || (!waits && v.reason != wait.Current) {
		return
	}
	if e.silentSinceRestart() && previous.hadFiles {
		u.present = true
		u.pending = u.pending || waits
	}
	u.confirmed = u.confirmed || (e.silentSinceRestart() && previous.hadConfirmedFiles)
	for i := range e.agent.reports {
		reported := filesOf(&e.agent.reports[i], a)
		u.confirmed = u.confirmed || reported.confirmed
		u.present = u.present || reported.present
		u.pending = u.pending || (reported.pending && waits)
		u.old = u.old || (reported.old && e.agent.reports[i].stream != nil)
	}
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
