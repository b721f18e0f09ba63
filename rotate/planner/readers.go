package planner

import (
	"math"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Readers computes the waits for readers that cannot acknowledge, such as programs whose use of files nothing confirms.
// The floor is the minimum wait for readers of published roots. The polling time is the wait for programs that poll
// their files.
type Readers struct {
	config    *Config
	lifetimes *lifetimes
}

// floor returns how long a rotation waits for readers that cannot acknowledge a root.
func (rd *Readers) floor(reason document.Reason) readersTime {
	configured := readersTime{rd.config.Floor, phases.ReadersSetting}
	if reason == document.ReasonCompromised {
		return configured
	}
	return configured.atLeast(readersTime{rd.config.Propagation, "the kubelet's delay"})
}

// floorOf is floor, raised for a migration and for Secrets.
func (rd *Readers) floorOf(q Request) readersTime {
	floor := rd.floor(q.Reason)
	if q.Migrate != nil {
		floor = floor.atLeast(readersTime{rd.config.MigrationFloor, "a migration's minimum"})
	}
	if q.Reason != document.ReasonCompromised && rd.changesSecrets(q) {
		floor = floor.atLeast(readersTime{rd.config.SecretPropagation, "the kubelet's delay"})
	}
	return floor
}

// changesSecrets reports whether the rotation of a request changes Secrets, which programs read like any other files.
func (rd *Readers) changesSecrets(q Request) bool {
	return rd.config.Secrets != nil && q.replacesRoot() && rd.config.Secrets.Count() > 0
}

// pollingTime returns how long a program that polls its files may need to read them, or 0 if an admin has set the
// floor. It follows the default lifetime, which a reload can change.
func (rd *Readers) pollingTime() time.Duration {
	if !rd.config.AwaitsPolling {
		return 0
	}
	return (rd.lifetimes.typical() / phases.PollingShare).Round(time.Second)
}

// pollingWait returns the polling time if the rotation of a request would wait for it, and otherwise 0.
func (rd *Readers) pollingWait(doc *document.Document, q Request, now time.Time) time.Duration {
	if rd.pollingTime() == 0 || !q.isPlanned() || !(rd.changesSecrets(q) || rd.hasUnconfirmedFiles(doc, now)) {
		return 0
	}
	return rd.pollingTime()
}

// fileReadersTime returns how long the floor holds reissue, or 0 if it does not.
func (rd *Readers) fileReadersTime(doc *document.Document, q Request, now time.Time) readersTime {
	floor := rd.floorOf(q)
	if floor.length <= 0 || !q.isPlanned() || !q.replacesRoot() ||
		!(rd.changesSecrets(q) || rd.hasUnconfirmedFiles(doc, now)) {
		return readersTime{}
	}
	return floor
}

// hasUnconfirmedFiles reports whether a consumer of any replica writes files whose use nothing confirms.
func (rd *Readers) hasUnconfirmedFiles(doc *document.Document, now time.Time) bool {
	if phases.ReportsFiles(doc, rd.config.StatusRecords.All()) {
		return true
	}
	return rd.config.Consumers != nil && rd.config.Consumers.HasUnconfirmedFiles(now)
}

// RootsOverdue returns for how long programs should have had the newest roots. That is negative while a rotation waits
// for readers, and unlimited unless a planned rotation is distributing its successor.
func (rd *Readers) RootsOverdue() time.Duration {
	doc := rd.config.Authority.Document()
	r := doc.Rotating(rd.config.Domain)
	distributing := r != nil && (r.Phase == document.PhasePrepare || r.Phase == document.PhaseDistribute)
	if !distributing || r.Reason == document.ReasonCompromised {
		return math.MaxInt64
	}
	now := time.Now()
	return now.Sub(r.Since) - max(rd.floor(r.Reason).length, rd.pollingWait(doc, Request{Reason: r.Reason}, now))
}

// readersTime is the length of such a wait, and what sets it.
type readersTime struct {
	length time.Duration
	source string
}

func (t readersTime) atLeast(other readersTime) readersTime {
	if other.length > t.length {
		return other
	}
	return t
}

// explain adds the source to a sentence about the wait.
func (t readersTime) explain(sentence string) string { return sentence + " (" + t.source + ")" }
