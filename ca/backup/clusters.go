package backup

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the rules for downstream CAs. A rule function gets a pair p in a restore: p.d and p.s are the result,
// which begins as the backup, and p.other and p.theirs are the state that it replaces. In the recovery from a theft it
// gets a stolenState t. The type rule says when each kind of function runs.

// keepDownstreamIssuers keeps the issuers of the downstream CAs that do not follow this one, so that a rotation waits
// for them.
func keepDownstreamIssuers(p *pair) {
	if !p.related || p.relation.Precedes() { // if the backup is later, an admin has forgotten those that it lacks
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

// keepFollowers keeps the expiry of the issuers of the servers that follow this CA, so that a rotation waits for them.
// It adds missing records only for clusters from the config; keepJoins adds those that an admin has added.
func keepFollowers(p *pair) {
	if !p.related || p.relation.Precedes() {
		return
	}
	for _, o := range p.theirs.Downstream {
		if x := p.s.Downstream.Get(o.Cluster, o.Account); x != nil {
			x.Until = clock.Later(x.Until, o.Until)
		} else if o.Join == nil && o.Counts(p.now) {
			p.s.Downstream = append(p.s.Downstream,
				document.DownstreamServer{Cluster: o.Cluster, Account: o.Account, Until: o.Until})
			p.keep("the issuer of cluster %s, valid until %s", p.theirs.Downstream.Name(&o), text.Time(o.Until))
		}
	}
}

// keepJoins keeps the later join permission of each cluster that an admin has added, and refuses the credentials that
// the other state has replaced or removed. From a stolen state it takes only the refusals.
func keepJoins(p *pair) {
	if !p.related { // a cluster joins one CA
		return
	}
	s := p.s
	for _, o := range p.theirs.Downstream {
		x := s.Downstream.Get(o.Cluster, o.Account)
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
		o := p.theirs.Downstream.Get(x.Cluster, x.Account)
		deleted := o == nil && p.relation == Later
		keyRefused := o != nil && o.Join.Refuses(x.Join.Pin)
		if deleted || keyRefused {
			// The new permission refuses the old credential, and its token has expired.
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
			t.changed(x.Join.Created, "cluster %s was added", t.s.Downstream.Name(&x))
		}
	}
}

// keepClusterCRLs keeps the newest CRLs of clusters. A cluster that is forgotten or cut off would not send them again.
func keepClusterCRLs(p *pair) {
	for _, o := range p.theirs.Downstream {
		if x := p.s.Downstream.Get(o.Cluster, o.Account); x != nil && p.related {
			x.CRLs = withNewest(x.CRLs, o.CRLs)
		}
	}
}

// withNewest adds the CRLs in more to all. Of two CRLs of one issuer, the one with the higher number stays.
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
	if p.relation.Precedes() { // the backup is later, so an admin has allowed those servers again
		return
	}
	for _, o := range p.theirs.Downstream {
		switch x := p.s.Downstream.Get(o.Cluster, o.Account); {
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
		p.keep("the refusal of the forgotten cluster %s", p.theirs.Downstream.Name(&o))
	}
}

// loseReadmissions reports the clusters that the backup has forgotten, and that an admin has allowed again since.
func loseReadmissions(p *pair) {
	for _, x := range p.s.Downstream {
		o := p.theirs.Downstream.Get(x.Cluster, x.Account)
		allowed := x.Join == nil // without a record, only a cluster from the config is admitted
		if o != nil {
			allowed = o.Forgotten.IsZero()
		}
		if allowed && !x.Forgotten.IsZero() && p.relation == Later {
			p.returns("the readmission of the forgotten cluster %s, which is refused again", p.s.Downstream.Name(&x))
		}
	}
}

func listForgotten(t *stolenState) {
	for _, x := range t.s.Downstream {
		if !x.Forgotten.IsZero() {
			t.changed(x.Forgotten, "cluster %s was forgotten", t.s.Downstream.Name(&x))
		}
	}
}

// keepRetired keeps refusing the credentials that the other state has retired.
func keepRetired(p *pair) {
	p.s.Fleet.Retire(&document.DownstreamJoin{Replaced: p.theirs.Fleet.Retired})
}

// eachFleetChoice calls f with each choice of both states, and its flag of `downstream defaults`.
func eachFleetChoice(p *pair, f func(own *document.Sharing, theirs document.Sharing, flag string)) {
	f(&p.s.Fleet.JWTKeys, p.theirs.Fleet.JWTKeys, "--share-jwt-keys")
	f(&p.s.Fleet.Federation, p.theirs.Fleet.Federation, "--inherit-federation")
}

// keepFleetChoices stops sharing what the other state keeps separate, because an admin may have ended the sharing since
// the backup. A backup from before the first choice gets the other state's choice.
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

// loseFleetChoices reports what the other state shares and the result does not.
func loseFleetChoices(p *pair) {
	eachFleetChoice(p, func(own *document.Sharing, theirs document.Sharing, flag string) {
		if *own != document.Shared && theirs == document.Shared {
			p.returns("`downstream defaults %s=true`: repeat it", flag)
		}
	})
}

// keepExclusions stops sharing the JWT keys of each cluster that the other state has excluded, because an admin may
// have done that since the backup.
func keepExclusions(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.Downstream.Get(o.Cluster, o.Account)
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
		p.keep("the exclusion of the JWT keys of cluster %s", p.theirs.Downstream.Name(&o))
	}
}

// loseInclusions reports the clusters whose JWT keys an admin has shared, and the result does not share.
func loseInclusions(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.Downstream.Get(o.Cluster, o.Account)
		if x != nil && o.JWTKeys == document.Shared && p.theirs.Hierarchy().SharesJWTKeys(&o) && !p.s.Hierarchy().SharesJWTKeys(x) {
			p.returns("the sharing of the JWT keys of cluster %s: allow it again", p.theirs.Downstream.Name(&o))
		}
	}
}
