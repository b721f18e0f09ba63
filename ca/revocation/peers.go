package revocation

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/text"
)

// peerRecords is this replica's copy of the other replicas' status records. It tells how far each has searched its log.
type peerRecords struct {
	config *Config

	records []statusrecord.Record
	changed <-chan struct{} // the status records' channel when records was last loaded
}

// load copies the records if they have changed. It reports whether they differ in anything that affects the CRLs.
func (p *peerRecords) load(b *statusrecord.Store) (differ bool) {
	changed := b.Changed()
	if changed == p.changed {
		return false
	}
	before := p.records
	p.changed = changed
	p.records = b.Others()
	return !slices.EqualFunc(before, p.records, func(a, b statusrecord.Record) bool {
		return a.LogID == b.LogID && a.Resolved == b.Resolved && a.Omitted == b.Omitted &&
			slices.Equal(a.Revoked, b.Revoked)
	})
}

// statusOf returns a replica's latest status record, or nil. It matches by log ID, because names change. Of several
// records for one log, it prefers the one under the replica's present name, and else the one with the latest search.
func (p *peerRecords) statusOf(l *document.LogState) *statusrecord.Record {
	var best *statusrecord.Record
	for i := range p.records {
		switch n := &p.records[i]; {
		case n.LogID != l.ID:
		case best == nil || n.Replica == l.Replica:
			best = n
		case best.Replica != l.Replica && n.Resolved > best.Resolved: // both are under other names
			best = n
		}
	}
	return best
}

// others returns the document's entries of all other replicas. Callers must not change them.
func (p *peerRecords) others(doc *document.Document) []*document.LogState {
	var out []*document.LogState
	own := p.config.Authority.LogID()
	for i := range doc.Logs {
		if doc.Logs[i].ID != own {
			out = append(out, &doc.Logs[i])
		}
	}
	return out
}

func nameOf(l *document.LogState) string {
	if l.Replica == "" {
		return fmt.Sprintf("with log ID %d", l.ID)
	}
	return l.Replica
}

// gathering reports whether a live replica has yet to report its matches for the newest revocations.
func (p *peerRecords) gathering(doc *document.Document, now time.Time) bool {
	need := p.config.stateOf(doc).Revocations.NeedsResolved()
	for _, l := range p.others(doc) {
		n := p.statusOf(l)
		if n != nil && l.DeclaredDead == nil && n.Resolved < need && now.Sub(n.Seen) < liveWindow {
			return true
		}
	}
	return false
}

// behind returns the IDs of the logs whose revoked serials this replica does not all know. ownComplete says that it has
// dropped none of those in its own log.
func (p *peerRecords) behind(ownComplete bool) map[uint32]bool {
	out := map[uint32]bool{}
	if !ownComplete || p.config.Issuance == nil {
		out[p.config.Authority.LogID()] = true
	}
	doc := p.config.Authority.Document()
	state := p.config.stateOf(doc)
	if state == nil {
		return out
	}
	for _, l := range p.others(doc) {
		if n := p.statusOf(l); n == nil || n.Resolved < state.Revocations.NeedsResolved() || n.Omitted > 0 {
			out[l.ID] = true
		}
	}
	return out
}

// lagging names the live replicas whose records do not acknowledge a version of the document.
func (p *peerRecords) lagging(doc *document.Document, version uint64) (out []string) {
	for _, l := range p.others(doc) {
		switch n := p.statusOf(l); {
		case l.DeclaredDead != nil || (n != nil && n.Acknowledged >= version):
		case n == nil:
			out = append(out, fmt.Sprintf("replica %s, which has never been seen", nameOf(l)))
		default:
			out = append(out, fmt.Sprintf("replica %s, which has version %d and was last seen at %s",
				nameOf(l), n.Acknowledged, text.Time(n.Seen)))
		}
	}
	return out
}

// mayBeValid reports whether a replica's log may hold a valid certificate. For a replica that was declared dead, until
// is a clause for messages that says when its certificates expire.
func (p *peerRecords) mayBeValid(doc *document.Document, l *document.LogState) (until string, valid bool) {
	if l.DeclaredDead == nil {
		return "", true
	}
	last := p.config.Authority.LastExpiry(doc, l)
	if n := p.statusOf(l); n != nil && !last.IsZero() && n.Evidence.MaxNotAfter.After(last) {
		last = n.Evidence.MaxNotAfter
	}
	return "; its certificates may be valid until " + text.Time(last) + ", or until their root is replaced",
		time.Now().Before(last)
}

// missingLogs describes the logs whose revoked certificates may be missing from the CRLs.
func (p *peerRecords) missingLogs(doc *document.Document, revoked *Predicates) (out []string) {
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	need := max(p.config.stateOf(doc).Revocations.NeedsResolved(), 1)
	var rejections map[string]string
	if p.config.StatusRecords != nil {
		rejections = p.config.StatusRecords.Rejections()
	}
	for _, l := range p.others(doc) {
		n := p.statusOf(l)
		why := ""
		if t := rejections[l.Replica]; t != "" {
			why = ": its status record was rejected because " + t
		}
		until, valid := p.mayBeValid(doc, l)
		switch why += until; {
		case !valid:
		case l.Key == "":
			add("the replica %s has no issuance log%s", nameOf(l), until)
		case n == nil:
			add("log %s of replica %s is not reachable from this server, and the replica has no status record%s",
				l.Key, nameOf(l), why)
		case n.Resolved < need:
			add("log %s of replica %s, last seen at %s, was not searched for the newest revocations%s",
				l.Key, nameOf(l), text.Time(n.Seen), why)
		}
	}
	if p.config.Issuance == nil && revoked.NeedLog() {
		add("this replica has no issuance log, so the certificates that it issued to a revoked identity are on no " +
			"CRL; revoke them by the serials in its audit log")
	}
	return out
}

// unseenLogs names the logs that only other replicas can read. It takes its own copy of the records, because its
// callers do not hold the Manager's lock.
func unseenLogs(config *Config) (out []string) {
	p := peerRecords{config: config}
	if config.StatusRecords != nil {
		p.records = config.StatusRecords.Others()
	}
	doc := config.Authority.Document()
	for _, l := range p.others(doc) {
		if _, valid := p.mayBeValid(doc, l); valid && l.Key != "" {
			out = append(out, fmt.Sprintf(
				"log %s of replica %s: a dry run searches only the log of the server that handles it",
				l.Key, nameOf(l)))
		}
	}
	return out
}
