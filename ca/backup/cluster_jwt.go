package backup

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// replaceFleetKeys removes the JWT keys of other CAs from a restored document, because those may have tainted them
// since. They send their keys again. Until then, d has those of the newest state that it replaces, if there is one.
func replaceFleetKeys(d *document.Document, others []State, _ time.Time) {
	for name, s := range d.Domains {
		newest := new(document.DomainState)
		version := d.Version
		for _, other := range others {
			if other.Domains[name] == nil || other.Version < version {
				continue
			}
			if p := (pair{d: d, other: other}).in(name); p.grants() {
				newest = p.theirs
				version = other.Version
			}
		}
		takeFleetKeys(s, newest)
	}
}

// keepClusterJWTTaints keeps the tainted keys of clusters.
func keepClusterJWTTaints(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.DownstreamOf(o.Cluster, o.Account)
		for _, k := range o.JWT.Keys {
			if x == nil || !k.Tainted {
				continue
			} else if have := x.JWT.Key(k.ID); have != nil {
				have.Tainted = true
			} else {
				x.JWT.Keys = append(x.JWT.Keys, k)
			}
		}
	}
}

// takeFleetKeys replaces the keys of other CAs in s by those in theirs.
func takeFleetKeys(s, theirs *document.DomainState) {
	if p := s.Parent; p != nil && theirs.Parent != nil && theirs.Parent.Pin == p.Pin {
		p.JWTKeys = slices.Clone(theirs.Parent.JWTKeys)
	} else if p != nil {
		p.JWTKeys = slices.DeleteFunc(p.JWTKeys, func(k document.SharedJWTKey) bool { return s.JWTKey(k.ID) == nil })
	}
	for i := range s.Downstream {
		s.Downstream[i].JWT.Withdraw()
	}
	for _, o := range theirs.Downstream {
		x := s.DownstreamOf(o.Cluster, o.Account)
		for _, k := range o.JWT.Keys {
			if x != nil && x.JWT.Key(k.ID) == nil {
				x.JWT.Keys = append(x.JWT.Keys, k)
			}
		}
	}
}
