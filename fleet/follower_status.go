package fleet

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// This file has what a downstream server's own status says about its parent.

// Problems returns the findings of a downstream server: it should follow its parent, and sign under one of the parent's
// roots.
func (f *Follower) Problems() (out []health.Finding) {
	doc := f.config.Authority.Document()
	issuer, err := doc.Active(f.config.Domain, document.KindIssuer)
	if p := doc.Of(f.config.Domain).Parent; p != nil && err == nil && p.Root(issuer.RootID()) == nil {
		out = append(out, health.Found("parent.other-root", health.Warning, "the issuer",
			"is under root %s, which the parent does not list", issuer.RootID()))
	}
	c := f.connection()
	f.mu.Lock()
	defer f.mu.Unlock()
	out = append(out, recoveryKeyProblems(f.latest)...)
	switch {
	case !c.GetLeader() || c.GetConnected(): // only the leader has a stream
	case f.lost == nil:
		out = append(out, health.Retrying("connecting to the parent, which has not answered yet")...)
	case time.Since(f.lostAt) < health.Grace("parent.unfollowed"):
		out = append(out, health.Retrying("connecting to the parent: "+f.lost.Error())...)
	}
	switch {
	case f.failure != nil:
		out = append(out, health.Found("parent.unfollowed", health.Critical, "the parent", "cannot be followed: %s",
			text.Shorten(f.failure.Error(), 1000)))
	case f.lost != nil && time.Since(f.lostAt) >= health.Grace("parent.unfollowed"):
		out = append(out, health.Found("parent.unfollowed", health.Warning, "the parent",
			"has been unreachable since %s: %s", text.Time(f.lostAt), text.Shorten(f.lost.Error(), 1000)))
	}
	return out
}

// recoveryKeyProblems returns a finding if this cluster follows a recovery key that the key history in the parent's
// last state lacks. st may be nil.
func recoveryKeyProblems(st *state) []health.Finding {
	followed := func(s endorsement.Statement) bool { return endorsement.PinOf(s.Recovery) == st.keys.Recovery }
	if st == nil || st.keys.Recovery == "" || slices.ContainsFunc(st.history, followed) {
		return nil
	}
	return []health.Finding{health.Found("recovery-key.differs", health.Warning, "recovery key "+st.keys.Recovery,
		"is the one that this cluster follows, but the parent's state lacks it")}
}

// CutOff reports whether this replica is the leader, and is out of touch with the parent, so that other clusters may
// have new issuers whose CRLs it lacks. Those clusters may stop waiting for this one five minutes after its last
// report, and withdrawing the CRLs from Istio's sidecars takes three minutes.
func (f *Follower) CutOff() bool {
	if f.config.Pin == "" || !f.config.Authority.IsLeader() {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.contact.IsZero() || (f.lost != nil && time.Since(f.lostAt) >= health.Grace("parent.unfollowed"))
}

// connection describes the stream to the parent. It is nil if this server does not follow one.
func (f *Follower) connection() *adminv1.ParentConnection {
	c := f.config
	if c.Pin == "" {
		return nil
	}
	out := &adminv1.ParentConnection{Server: c.Server, Cluster: c.Cluster, Leader: c.Authority.IsLeader()}
	f.mu.Lock()
	defer f.mu.Unlock()
	out.Connected = f.lost == nil && !f.contact.IsZero()
	out.LastContact = rpc.Timestamp(f.contact)
	return out
}
