package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// UsesFiles reports whether the record of a live replica has a consumer that writes files.
func UsesFiles(d *document.Document, records []statusrecord.Record) bool {
	return reportsFiles(d, records, wait.FilesPresent) || reportsFiles(d, records, wait.FilesConfirmed)
}

// This file has what the gate readers shares with plans: the lengths and the descriptions of its waits.

// PollingShare is the divisor that gives the polling interval from an SVID's lifetime. Agents may renew when only a
// third is left, so a program that survives renewals reads its files at least that often.
const PollingShare = 3

// expiryShare limits a wait for polling programs to a sixth of the time that an issuer has left. An issuer that is
// renewed at half of its lifetime then has a successor before it is reported as expiring.
const expiryShare = 6

// GateMargin is what a gate adds to a fixed wait, for the clocks and the leader's next pass.
const GateMargin = clockSkew + stepTime

// ReadersSetting is the config key that sets the wait for readers, and whose default is the wait for polling programs.
const ReadersSetting = "rotation.readers"

// toLoad completes a sentence about the programs that read files.
var toLoad = map[document.Phase]string{
	document.PhaseDistribute: " to load the new roots and CRLs", document.PhaseReissue: " to load their new SVIDs",
}

// FileReadersDone describes the end of a wait for the programs that read files.
func FileReadersDone(phase document.Phase, length time.Duration) string {
	return wait.FileReaders + " have had " + text.Duration(length) + toLoad[phase]
}

// FileReadersWait describes a wait for the programs that read files, before it has begun.
func FileReadersWait(phase document.Phase, length time.Duration) wait.Wait {
	return wait.Wait{
		Phase: string(phase), Gate: GateReaders, Who: wait.FileReaders, Lasts: length + GateMargin,
		Why: wait.FileReaders + " get " + text.Duration(length) + toLoad[phase] + ", once those are written",
	}
}

// PollingBefore shortens a wait for polling programs, so that it ends well before the issuers or their roots expire. An
// issuer may be nil.
func PollingBefore(
	s *document.DomainState, polling time.Duration, start time.Time, issuers ...*document.Authority,
) time.Duration {
	for _, issuer := range issuers {
		if expiry := chainExpiry(s, issuer); !expiry.IsZero() {
			polling = min(polling, max(expiry.Sub(start), 0)/expiryShare)
		}
	}
	return polling
}

// chainExpiry returns when the first certificate from an issuer to its root expires, or zero if that is unknown.
func chainExpiry(s *document.DomainState, issuer *document.Authority) (expiry time.Time) {
	if issuer == nil {
		return expiry
	}
	for _, a := range []*document.Authority{issuer, s.Authorities.Get(document.KindRoot, issuer.RootID())} {
		if a == nil {
			continue
		}
		path, err := a.Path()
		if err != nil {
			continue
		}
		for _, cert := range path {
			if expiry.IsZero() || cert.NotAfter.Before(expiry) {
				expiry = cert.NotAfter
			}
		}
	}
	return expiry
}

// ReportsFiles reports whether the record of a live replica has files whose use nothing confirms.
func ReportsFiles(d *document.Document, records []statusrecord.Record) bool {
	return reportsFiles(d, records, wait.FilesPresent)
}

// reportsFiles reports whether the record of a live replica has a word in Evidence.Files.
func reportsFiles(d *document.Document, records []statusrecord.Record, word string) bool {
	return slices.ContainsFunc(d.Live(), func(l document.LogState) bool {
		n := recordOf(records, l.Replica)
		return n != nil && n.Evidence.HasFiles(word)
	})
}
