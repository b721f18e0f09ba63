package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// documentSource is the replica whose document AgentMarks describes. The methods are those of Replica.
type documentSource interface {
	Document() *document.Document
	Fresh() (confirmed time.Time, why error)
	Wake()
}

// AgentMarks creates the high-water marks that agents carry from server to server, and checks those that they bring. A
// mark shows a replica that it lacks a version of the document. All methods are safe for concurrent use, and take no
// lock.
type AgentMarks struct {
	config  *Config
	replica documentSource

	reported atomic.Pointer[reportedVersions]
	stamp    atomic.Pointer[stamp] // the cached result of Current
}

// reportedVersions holds the newest document versions that agents have reported.
type reportedVersions struct {
	version uint64
	tainted uint64    // version that tainted an authority
	since   time.Time // since when this replica is behind without progress; see caughtUp
}

// stamp is the cached mark of one document.
type stamp struct {
	of               *document.Document
	version, tainted uint64
	mac              []byte
}

// behindFor is how long a replica whose store answers may lack a version that an agent has seen. A healthy store
// supplies it at once.
const behindFor = 30 * time.Second

// text returns the input of a mark's MAC. It has one form without a taint and one with; both are in use.
func (a *AgentMarks) text(version, tainted uint64) []byte {
	if tainted == 0 {
		return fmt.Appendf(nil, "chancery document mark v1\n%s\n%d\n", a.config.Domain, version)
	}
	return fmt.Appendf(nil, "chancery document mark v2\n%s\n%d\n%d\n", a.config.Domain, version, tainted)
}

// Current returns the authenticated mark of the current document, which agents present to their next server.
// tainted is the version that last tainted an authority, or 0.
func (a *AgentMarks) Current() (version, tainted uint64, mac []byte) {
	d := a.replica.Document()
	m := a.stamp.Load()
	if m == nil || m.of != d { // cached, because every message to an agent includes it
		version = d.Version
		tainted = d.TaintedAt(a.config.Domain)
		m = &stamp{d, version, tainted, a.config.Sealer.MAC(a.text(version, tainted))}
		a.stamp.Store(m)
	}
	return m.version, m.tainted, slices.Clone(m.mac)
}

// Check processes a mark from an agent, and returns an error if it is not authentic. A newer version
// triggers a reload; see Replica.MaySign.
func (a *AgentMarks) Check(version, tainted uint64, mac []byte) error {
	if !a.config.Sealer.CheckMAC(a.text(version, tainted), mac) {
		return fmt.Errorf("the high-water mark for document version %d was not created with this sealing key", version)
	}
	for {
		have := a.replica.Document().Version
		old := a.reported.Load()
		known := reportedVersions{}
		if old != nil {
			known = *old
		}
		if version <= max(have, known.version) && tainted <= max(have, known.tainted) {
			return nil
		}
		updated := &reportedVersions{max(version, known.version), max(tainted, known.tainted), time.Now()}
		if known.version > have {
			updated.since = known.since
		}
		if !a.reported.CompareAndSwap(old, updated) {
			continue
		}
		if tainted > max(have, known.tainted) {
			a.config.Logger.Error(
				"an agent reports that an authority was tainted; signing is paused until this server has loaded that "+
					"document version", "version", have, "tainted", tainted)
		}
		a.replica.Wake()
		return nil
	}
}

// ErrTainted means that another replica tainted an authority in a document version that this one has not loaded.
var ErrTainted = errors.New("an authority was tainted, and this server does not know yet which one")

// maySign returns an error if an agent has reported a taint that this replica lacks, or if it is behind.
func (a *AgentMarks) maySign() error {
	t := a.reported.Load()
	if t == nil {
		return nil
	}
	if have := a.replica.Document().Version; t.tainted > have {
		return fmt.Errorf(
			"%w: an agent reports a taint in version %d of the authority document, and this server has version "+
				"%d; signing is paused until it has loaded the newer one from the store",
			ErrTainted, t.tainted, have)
	}
	return a.behind(time.Now())
}

// caughtUp restarts the period behindFor when the replica adopts a document that is still older than the reported
// version.
func (a *AgentMarks) caughtUp() {
	if reported := a.reported.Load(); reported != nil && reported.version > a.replica.Document().Version {
		a.reported.CompareAndSwap(reported, &reportedVersions{reported.version, reported.tainted, time.Now()})
	}
}

// behind returns an error if an agent has seen a version that this replica cannot load.
func (a *AgentMarks) behind(now time.Time) error {
	t := a.reported.Load()
	have := a.replica.Document().Version
	if t == nil || t.version <= have {
		return nil
	}
	if _, why := a.replica.Fresh(); why != nil {
		return fmt.Errorf(
			"an agent has seen version %d of the authority document, but this replica has version %d, and issues "+
				"nothing until it has caught up: %w", t.version, have, why)
	}
	if now.Sub(t.since) < behindFor {
		return nil
	}
	return rolledBack("an agent has seen version %d, but the store has version %d", t.version, have)
}
