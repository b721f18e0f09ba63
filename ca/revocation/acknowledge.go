package revocation

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// acknowledger tells the other replicas which version of the document this one has put into effect.
type acknowledger struct {
	config *Config

	version       uint64 // the last one that was acknowledged
	blocked       error  // why the current document cannot be acknowledged
	blockedSince  time.Time
	blockedLogged bool
}

// acknowledge reports to other replicas that this one has published the CRLs of all issuers in a document, and can open
// its prepared issuers. If it cannot, it returns when to try again.
func (a *acknowledger) acknowledge(ctx context.Context, doc *document.Document) (retry time.Time) {
	b := a.config.StatusRecords
	if b == nil || a.version >= doc.Version {
		return retry
	}
	now := time.Now()
	before := a.blocked
	a.blocked = a.config.Authority.HoldsPrepared(ctx)
	if a.blocked == nil {
		a.blocked = a.checkIssuerCurrent(doc)
	}
	if a.blocked == nil && a.config.Acknowledge != nil {
		a.blocked = a.config.Acknowledge(ctx, doc)
	}
	if a.blocked != nil {
		retry = now.Add(2 * gather)
		if before == nil {
			a.blockedSince = now
			a.blockedLogged = false
		}
		// An issuer comes into use a moment after its document.
		if soon := a.blockedSince.Add(gather / 4); now.Before(soon) {
			retry = soon
		} else if !a.blockedLogged {
			a.blockedLogged = true
			a.config.Logger.Warn(
				"this replica cannot acknowledge the authority document; other replicas wait until it does or is "+
					"forgotten", "version", doc.Version, "reason", a.blocked.Error())
		}
		return retry
	}
	a.version = doc.Version
	if a.config.Acknowledge == nil {
		b.Own(func(n *statusrecord.Record) { n.Acknowledged = doc.Version })
	}
	return retry
}

// checkIssuerCurrent returns an error if the issuer in use does not match the document. Having no issuer is not an
// error.
func (a *acknowledger) checkIssuerCurrent(doc *document.Document) error {
	i := a.config.Authority.Signing.InUse()
	if i == nil {
		return nil
	}
	x, err := doc.Active(a.config.Domain, document.KindIssuer)
	if err == nil && (x.ID != i.SKI() || a.config.stateOf(doc).Generation != i.Bundle().Generation()) {
		err = fmt.Errorf("issuer %s signs with roots of generation %d", i.SKI(), i.Bundle().Generation())
	}
	return err
}

// Acknowledged waits until every live replica has acknowledged a document version or a later one. Such a replica has
// published the CRLs of all issuers to its agents, and can open the prepared issuer. If ctx is canceled first, the
// error names the replicas that have not.
func (m *Manager) Acknowledged(ctx context.Context, version uint64) error {
	b := m.config.StatusRecords
	if b == nil {
		return nil
	}
	for {
		changed := b.Changed()
		waits := m.unacknowledged(version)
		if len(waits) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("version %d of the authority document is not acknowledged by %s", version,
				strings.Join(waits, ", "))
		case <-changed:
		case <-time.After(gather / 10): // this replica's own acknowledgment counts before it is written
		}
	}
}

// unacknowledged names the replicas that have not acknowledged a version of the document.
func (m *Manager) unacknowledged(version uint64) (out []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.collector.loadStatus()
	doc := m.config.Authority.Document()
	if m.ack.version < version {
		out = append(out, fmt.Sprintf("this replica (%v)", cmp.Or(m.ack.blocked, m.state.Load().Err)))
	}
	out = append(out, m.peers.lagging(doc, version)...)
	if len(out) > 0 && len(m.peers.others(doc)) > 0 {
		out[len(out)-1] += "; run `chancery replica forget NAME` for replicas that will not return"
	}
	return out
}
