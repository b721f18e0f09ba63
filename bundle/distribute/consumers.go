package distribute

import (
	"cmp"
	"context"
	"encoding/hex"
	"math"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// safeReissueRate is a number of SVIDs per second that a small server can replace.
const safeReissueRate = 600

// Consumers returns the ledger of the holders of this server's certificates.
func (d *Distributor) Consumers() *evidence.Ledger { return d.ledger }

// consumers returns the ledger's config.
func (d *Distributor) consumers() evidence.Config {
	c := evidence.Config{
		StatusRecords: d.config.StatusRecords, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL,
		Logger: d.config.Logger, Own: d.config.Own,
		Served: !d.config.Authority.First(), Lineage: d.config.Authority.Domain(), File: d.config.ConsumersFile,
		Sealer: d.config.Sealer, AwaitDelivered: d.config.AwaitDelivered, Clock: d.config.Authority.Clock(),
		HasClusters: len(d.config.Clusters) > 0,
	}
	if r := d.config.Authority.Document().Of(c.Lineage).Recovered; r != nil {
		c.Recovered = r.Time
	}
	if c.File != "" {
		c.Journal = filepath.Join(filepath.Dir(c.File), "consumers.journal")
	}
	if p := d.config.Profile; p != nil {
		c.Lifetime = p.DefaultTTL()
		c.MaxLifetime = p.MaxTTL()
	}
	return c
}

// acknowledge records in this replica's status that it uses doc, with the evidence that doc's rotation needs.
func (d *Distributor) acknowledge(ctx context.Context, doc *document.Document) error {
	d.resend() // the document may have CRLs of other clusters
	d.awaitSiblings(ctx)
	d.awaitDelivery(ctx)
	state := doc.Domains[d.config.Domain.String()]
	since := uint64(0)
	if state.Rotation != nil {
		since = state.Rotation.Version
	}
	d.auditSkipped(state)
	d.ledger.SetSkips(state.Rotation.Skips())
	d.ledger.Exclusions.SetRemoved(removedIssuers(state))
	return d.ledger.Acknowledge(ctx, doc.Version, since, state.Succession().Goal())
}

// removedIssuers returns the issuers that finished root rotations have removed.
func removedIssuers(state *document.DomainState) (ids []string) {
	for _, p := range state.Past {
		if p.Kind == document.KindRoot && p.Phase == document.PhaseRetire &&
			state.Authorities.Get(document.KindIssuer, p.FromIssuer) == nil {
			ids = append(ids, p.FromIssuer)
		}
	}
	return ids
}

// reissue returns the message that tells agents to replace the SVIDs of the given issuers, or nil if there are none.
func (d *Distributor) reissue(leave []string) *chanceryv1.Reissue {
	var ids [][]byte
	for _, id := range leave {
		if raw, err := hex.DecodeString(id); err == nil {
			ids = append(ids, raw)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	r := &chanceryv1.Reissue{Issuers: ids, Within: durationpb.New(d.ReissueTime())}
	if p := d.sent.portion; p != nil {
		r.Partial = true
		r.Share = uint32(p.Share)
		r.Namespaces = p.Namespaces
	}
	return r
}

// hurriedPortion returns the part of the identities that a rotation in the phase issue moves to the new issuer, if
// their SVIDs must be replaced before their renewal is due. Otherwise it returns nil.
func (d *Distributor) hurriedPortion() *document.Portion {
	state := d.state()
	if state == nil || state.Rotation == nil || state.Rotation.Phase != document.PhaseIssue || len(state.Hurried()) == 0 {
		return nil
	}
	p, _ := state.Rotation.Portion()
	return &p
}

// reissueLimit returns the most SVIDs per second that agents are asked to replace.
func (d *Distributor) reissueLimit() float64 {
	limit := math.Inf(1)
	if i, err := d.config.Authority.Signing.Issuer(); err == nil && !i.SignsInProcess() {
		limit = safeReissueRate
	}
	return min(cmp.Or(float64(d.config.ReissueRate), limit), d.signRate())
}

// signRate returns the signatures per second that the key store allows, or has achieved while it was throttled.
func (d *Distributor) signRate() float64 {
	if d.config.KeyStores == nil {
		return math.Inf(1)
	}
	return d.config.KeyStores.SignRate()
}

// ReissueTime returns how long this server gives its agents to replace all their SVIDs. A higher limit does not shorten
// it, because the server may not reach that rate.
func (d *Distributor) ReissueTime() time.Duration {
	rate := min(cmp.Or(float64(d.config.ReissueRate), safeReissueRate), safeReissueRate, d.signRate())
	return max(time.Second, time.Duration(float64(d.hub.SVIDs())*float64(time.Second)/rate))
}

// IgnoringCRLs describes the consumers that cannot enforce CRLs.
func (d *Distributor) IgnoringCRLs() []string { return d.hub.NotEnforcing(time.Now()) }
