package revocation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Result describes the effect of a revocation.
type Result struct {
	Certificates []Certificate // at most 1,000
	Count        uint64
	Revocation   string   // its ID; empty after a dry run
	Delayed      error    // a failure after it was stored, which is retried
	Unseen       []string // what was not searched, and the certificates of a dry run that no CRL could list
}

const (
	// maxListed bounds what a Result lists.
	maxListed = 1000
	// searchWait is how long a caller waits for the search of the log, which grows with the number of certificates.
	searchWait = 45 * time.Second
)

var errSearching = errors.New(
	"the search of the issuance log has not finished; `chancery revoke list` shows when it has")

// Revoke stores and applies a revocation, however many certificates it matches. With dryRun it only reports them.
func (m *Manager) Revoke(ctx context.Context, r document.Revocation, dryRun bool) (*Result, error) {
	if err := r.Check(m.config.Authority.Document().Names(m.config.Domain), r.Time); err != nil {
		return nil, err
	}
	needsLog := r.Serial == "" && (r.SPIFFEID == "" || dryRun)
	if needsLog && m.config.Issuance == nil {
		return nil, errNoLog
	}
	if dryRun {
		return m.dryRun(ctx, r)
	}
	result := new(Result)
	switch {
	case r.Serial != "":
		expiry, err := m.preview(ctx, r, result)
		if err != nil {
			return nil, err
		}
		if coversRenewals(&r) { // other replicas may have issued renewals, and one that is cut off still may
			expiry = clock.Later(expiry, r.Time.Add(m.renewalSpan(r.Time)))
		}
		r.Until = &expiry
	case r.SPIFFEID == "":
		r.Until = new(r.Time.Add(ca.LeafTTLLimit))
	}
	misdated := m.backdate(ctx, &r)
	unsequenced := m.sequence()
	stored, err := m.config.Authority.Revoker.Revoke(ctx, r)
	if err != nil {
		return nil, err
	}
	result.Revocation = stored.ID
	// The search may outlast this call, so it fills a copy of the result.
	settled := *result
	if !m.finishes(func() {
		if cutsOffNow(r) {
			if misdated, err = m.revokeMisdated(ctx, r, time.Now()); err != nil {
				settled.Unseen = []string{"certificates with a future date: " + err.Error()}
			}
		}
		settled.Delayed = cmp.Or(m.awaitReplicas(ctx), unsequenced)
		m.count(&settled)
		settled.Count += uint64(len(misdated))
		all := slices.Concat(misdated, settled.Certificates)
		settled.Certificates = all[:min(len(all), maxListed)]
	}) {
		result.Delayed = errSearching
		return result, nil
	}
	return &settled, nil
}

// finishes runs f, and reports whether it has returned within searchWait. Otherwise f continues in the background.
func (m *Manager) finishes(f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(searchWait):
		return false
	}
}

// sequence makes the entries that are still in the log's journal searchable.
func (m *Manager) sequence() error {
	if m.config.Issuance == nil {
		return nil
	}
	if err := m.config.Issuance.Sequence(); err != nil {
		return fmt.Errorf("finding revoked certificates: %w", err)
	}
	return nil
}

// dryRun reports what a revocation matches in as much of this replica's log as it can search within searchWait.
func (m *Manager) dryRun(ctx context.Context, r document.Revocation) (*Result, error) {
	within, cancel := context.WithTimeout(ctx, searchWait)
	defer cancel()
	result := new(Result)
	switch _, err := m.preview(within, r, result); {
	case err != nil && within.Err() != nil && ctx.Err() == nil:
		result.Unseen = []string{fmt.Sprintf("the rest of this replica's log: a dry run stops after %s", searchWait)}
	case err != nil:
		return nil, err
	}
	if r.Serial == "" || coversRenewals(&r) || result.Count == 0 {
		result.Unseen = append(result.Unseen, m.unseen()...)
	}
	if signers, err := m.config.Authority.CRLs.Signers(ctx); err == nil { // otherwise the CRLs' own status reports it
		result.Unseen = append(result.Unseen, m.unlistable(result.Certificates, signers)...)
	}
	return result, nil
}

// preview adds the certificates that a revocation matches now to a result, and returns their latest expiry.
func (m *Manager) preview(ctx context.Context, r document.Revocation, out *Result) (expiry time.Time, err error) {
	if err := m.sequence(); err != nil {
		return expiry, err
	}
	now := time.Now()
	p := NewPredicates(m.config.Authority.Document().Names(m.config.Domain), []document.Revocation{r})
	_, err = m.scan(ctx, p, 0, now, func(c Certificate) error {
		switch {
		case c.SPIFFEID != "" && document.IdentityPath(c.SPIFFEID) == c.SPIFFEID: // a trust domain alone
			return fmt.Errorf(
				"serial %s belongs to a signing certificate, which cannot be revoked by serial: rotate the issuer "+
					"instead", c.Serial)
		case !now.Before(c.NotAfter):
			return nil
		}
		out.Count++
		if out.Count <= maxListed {
			out.Certificates = append(out.Certificates, c)
		}
		expiry = clock.Later(expiry, c.NotAfter)
		return nil
	})
	if err != nil || r.Serial == "" || out.Count > 0 {
		return expiry, err
	}
	// The serial is not in the log. It may have been signed without being logged, so it is listed until all issuers
	// expire.
	signers, err := m.config.Authority.CRLs.Signers(ctx)
	for _, s := range signers {
		expiry = clock.Later(expiry, s.NotAfter)
	}
	return expiry, err
}

// awaitReplicas calls Refresh until the live replicas have reported their matches, or the wait times out.
func (m *Manager) awaitReplicas(ctx context.Context) error {
	for end := time.Now().Add(m.numbers.gather); ; {
		changed := m.news()
		err := m.Refresh(ctx)
		more := m.isWaiting() || m.isFollowing() || (m.isGathering() && time.Now().Before(end))
		if err != nil || !more {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-time.After(gather / 10):
		}
	}
}

// count sets the certificates of a result to the matches of its stored revocation: those in this replica's log, even if
// another revocation has them too, and those that other replicas have shared.
func (m *Manager) count(r *Result) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, ok := m.predicates.ByID[r.Revocation]
	if !ok {
		return
	}
	now := time.Now()
	p := NewPredicates(m.predicates.lineage, m.predicates.All[i:i+1])
	same := map[int]bool{i: true} // an admin may have repeated a scoped admin's revocation, which has the matches
	for _, other := range m.predicates.ids[document.IdentityPath(m.predicates.All[i].SPIFFEID)] {
		same[other] = same[other] || m.predicates.All[other].Scoped()
	}
	var all []Certificate
	var count uint64
	add := func(c Certificate) {
		count++
		if count <= maxListed {
			all = append(all, c)
		}
	}
	for _, c := range m.found {
		if now.Before(c.NotAfter) && (c.Revocation == i || p.Match(&audit.Record{
			Serial: c.Serial, SPIFFEID: c.SPIFFEID, Time: time.Unix(0, c.issued),
			Requester: audit.Requester{Cluster: c.Cluster, Node: c.Node},
		}) >= 0) {
			add(c)
		}
	}
	for _, c := range m.union(m.config.Authority.Document()) {
		if _, own := m.found[c.Serial]; !own && same[c.Revocation] && now.Before(c.NotAfter) && c.Issuer != "" {
			c.SPIFFEID = m.predicates.All[i].SPIFFEID
			add(c)
		}
	}
	for h, g := range m.dropped {
		if same[h.revocation] && now.Before(g.until) {
			count += uint64(g.count)
		}
	}
	if count > r.Count {
		slices.SortFunc(all, func(a, b Certificate) int {
			return cmp.Or(a.NotAfter.Compare(b.NotAfter), cmp.Compare(a.issued, b.issued),
				cmp.Compare(a.Serial, b.Serial))
		})
		r.Certificates = all
		r.Count = count
	}
}

// Restore lets an identity get certificates again.
func (m *Manager) Restore(ctx context.Context, actor string, id trust.ID) error {
	if err := m.keepMisdatedRevoked(ctx, actor, id); err != nil {
		return err
	}
	if err := m.config.Authority.Revoker.Restore(ctx, actor, id, time.Now()); err != nil {
		return err
	}
	m.finishes(func() { // no CRL depends on it, and a failure is retried
		if err := m.Refresh(ctx); err != nil && !errors.Is(err, context.Canceled) {
			m.config.Logger.Error("revocations are not up to date; retrying", "reason", err.Error())
		}
	})
	return nil
}
