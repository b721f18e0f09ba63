package backup

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the rules for downstream CAs.

// keepDownstreamIssuers keeps the issuers of the downstream CAs that do not follow this one, so that a rotation waits
// for them.
func keepDownstreamIssuers(p *pair) {
	if !p.related || p.relation.Precedes() { // an admin has forgotten those that the backup lacks
		return
	}
	for _, o := range p.theirs.DownstreamIssuers {
		same := func(b document.DownstreamIssuers) bool { return b.To == o.To && b.Root == o.Root }
		if i := slices.IndexFunc(p.s.DownstreamIssuers, same); i >= 0 {
			p.s.DownstreamIssuers[i].Until = clock.Later(p.s.DownstreamIssuers[i].Until, o.Until)
		} else if p.now.Before(o.Until) {
			p.s.DownstreamIssuers = append(p.s.DownstreamIssuers, o)
			p.keep("the issuer of downstream CA %s, valid until %s", o.To, text.Time(o.Until))
		}
	}
}

// keepFollowers is like keepDownstreamIssuers for the servers that follow. keepJoins adds the clusters that an admin
// has added.
func keepFollowers(p *pair) {
	if !p.related || p.relation.Precedes() {
		return
	}
	for _, o := range p.theirs.Downstream {
		if x := p.s.DownstreamOf(o.Cluster, o.Account); x != nil {
			x.Until = clock.Later(x.Until, o.Until)
		} else if o.Join == nil && o.Counts(p.now) {
			p.s.Downstream = append(p.s.Downstream,
				document.DownstreamServer{Cluster: o.Cluster, Account: o.Account, Until: o.Until})
			p.keep("the issuer of cluster %s, valid until %s", p.theirs.DownstreamName(&o), text.Time(o.Until))
		}
	}
}

// keepJoins keeps the later permission of each cluster that an admin has added. Of a stolen state, it keeps only that
// a credential was replaced.
func keepJoins(p *pair) {
	if !p.related { // a cluster joins one CA
		return
	}
	s := p.s
	for _, o := range p.theirs.Downstream {
		x := s.DownstreamOf(o.Cluster, o.Account)
		if x == nil && o.Join.Joined() && p.grants() {
			s.Downstream = append(s.Downstream, document.DownstreamServer{Cluster: o.Cluster, Account: o.Account})
			x = &s.Downstream[len(s.Downstream)-1]
		}
		if x == nil || o.Join == nil || p.stolen {
			continue
		}
		if x.Join == nil || o.Join.Supersedes(x.Join) {
			x.Join = o.Join
			x.Forgotten = time.Time{}
			x.Until = clock.Later(x.Until, o.Until)
			p.keep("the latest `downstream add` of cluster %s", o.Cluster)
		}
	}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if !x.Join.Joined() {
			continue
		}
		// The record of a joined cluster is deleted only after its key was replaced by a token that nobody used.
		o := p.theirs.DownstreamOf(x.Cluster, x.Account)
		deleted := o == nil && p.relation == Later
		keyRefused := o != nil && o.Join.Refuses(x.Join.Pin)
		if deleted || keyRefused {
			x.Join = x.Join.After(x.Join)
			x.Join.Pin = ""
			x.Join.Expires = x.Join.Created
			p.keep("the removal of cluster %s", x.Cluster)
		}
	}
}

// expireClusterTokens invalidates the unused join tokens of clusters, which may have been used or stolen.
func expireClusterTokens(d *document.Document, _ []State, now time.Time) {
	for _, state := range d.Domains {
		for i := range state.Downstream {
			if x := &state.Downstream[i]; x.Join.Admits(now) && !x.Join.Joined() {
				x.Join = new(*x.Join)
				x.Join.Expires = now
			}
		}
	}
}

func listJoins(t *stolenState) {
	for _, x := range t.s.Downstream {
		if x.Join != nil {
			t.changed(x.Join.Created, "cluster %s was added", t.s.DownstreamName(&x))
		}
	}
}

// keepClusterCRLs keeps the newest CRLs of clusters. One that is forgotten or cut off would not send them again.
func keepClusterCRLs(p *pair) {
	for _, o := range p.theirs.Downstream {
		if x := p.s.DownstreamOf(o.Cluster, o.Account); x != nil && p.related {
			x.CRLs = withNewest(x.CRLs, o.CRLs)
		}
	}
}

// withNewest adds CRLs to a list, which keeps the highest number of each issuer.
func withNewest(all, more []document.IssuerCRL) []document.IssuerCRL {
	for _, c := range more {
		i := slices.IndexFunc(all, func(have document.IssuerCRL) bool { return have.Issuer == c.Issuer })
		if i < 0 {
			all = append(all, c)
		} else if c.Supersedes(all[i]) {
			all[i] = c
		}
	}
	return all
}

// keepForgotten refuses the servers that the other state has forgotten, unless an admin has added them again since.
func keepForgotten(p *pair) {
	if p.relation.Precedes() { // an admin has allowed those that only the other state has forgotten
		return
	}
	for _, o := range p.theirs.Downstream {
		switch x := p.s.DownstreamOf(o.Cluster, o.Account); {
		case o.Forgotten.IsZero():
			continue
		case x == nil && o.Join == nil: // the config admits it without a record
			p.s.Downstream = append(p.s.Downstream, o)
		case x == nil || !x.Forgotten.IsZero(): // it is refused already
			continue
		case x.Join != nil && o.Join != nil && x.Join.Supersedes(o.Join): // an admin has added it again
			continue
		default:
			x.Forgotten = o.Forgotten
		}
		p.keep("the refusal of the forgotten cluster %s", p.theirs.DownstreamName(&o))
	}
}

func loseReadmissions(p *pair) {
	for _, x := range p.s.Downstream {
		o := p.theirs.DownstreamOf(x.Cluster, x.Account)
		allowed := x.Join == nil
		if o != nil {
			allowed = o.Forgotten.IsZero()
		}
		if allowed && !x.Forgotten.IsZero() && p.relation == Later {
			p.returns("the readmission of the forgotten cluster %s, which is refused again", p.s.DownstreamName(&x))
		}
	}
}

func listForgotten(t *stolenState) {
	for _, x := range t.s.Downstream {
		if !x.Forgotten.IsZero() {
			t.changed(x.Forgotten, "cluster %s was forgotten", t.s.DownstreamName(&x))
		}
	}
}

func keepRetired(p *pair) {
	p.s.Fleet.Retire(&document.DownstreamJoin{Replaced: p.theirs.Fleet.Retired})
}

// eachFleetChoice calls f with each choice of both states, and its flag of `downstream defaults`.
func eachFleetChoice(p *pair, f func(own *document.Sharing, theirs document.Sharing, flag string)) {
	f(&p.s.Fleet.JWTKeys, p.theirs.Fleet.JWTKeys, "--share-jwt-keys")
	f(&p.s.Fleet.Federation, p.theirs.Fleet.Federation, "--inherit-federation")
}

// keepFleetChoices shares nothing that the other state does not share, because an admin may have ended that since. A
// backup from before the first choice gets the other's.
func keepFleetChoices(p *pair) {
	eachFleetChoice(p, func(own *document.Sharing, theirs document.Sharing, flag string) {
		ended := *own == document.Shared && theirs == document.Separate && !p.relation.Precedes()
		firstChoice := *own == "" && theirs != "" && p.grants()
		if ended || firstChoice {
			*own = theirs
			p.keep("`downstream defaults %s=%t`", flag, theirs == document.Shared)
		}
	})
}

func loseFleetChoices(p *pair) {
	eachFleetChoice(p, func(own *document.Sharing, theirs document.Sharing, flag string) {
		if *own != document.Shared && theirs == document.Shared {
			p.returns("`downstream defaults %s=true`: repeat it", flag)
		}
	})
}

// keepExclusions is like keepFleetChoices for the JWT keys of single clusters.
func keepExclusions(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.DownstreamOf(o.Cluster, o.Account)
		sharesByDefault := p.s.Fleet.JWTKeys == document.Shared
		switch {
		case o.JWTKeys != document.Separate || p.relation.Precedes():
			continue
		case x == nil && o.Join == nil && sharesByDefault: // the config admits it without a record
			p.s.Downstream = append(p.s.Downstream, o)
		case x == nil:
			continue
		case x.JWTKeys == document.Shared || (x.JWTKeys == "" && sharesByDefault):
			x.JWTKeys = document.Separate
		default:
			continue
		}
		p.keep("the exclusion of the JWT keys of cluster %s", p.theirs.DownstreamName(&o))
	}
}

func loseInclusions(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.DownstreamOf(o.Cluster, o.Account)
		if x != nil && o.JWTKeys == document.Shared && p.theirs.SharesJWTKeys(&o) && !p.s.SharesJWTKeys(x) {
			p.returns("the sharing of the JWT keys of cluster %s: allow it again", p.theirs.DownstreamName(&o))
		}
	}
}
