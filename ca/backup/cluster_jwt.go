package backup

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file has the rules for the JWT keys that the CAs of a fleet share. In a pair p, p.s is the result of the
// restore, and p.theirs is the state that it replaces.

// replaceFleetKeys removes the JWT keys of other CAs from a restored document, because those CAs may have tainted them
// since the backup. The CAs send their keys again. Until then, d has the keys from the newest state that it replaces,
// if there is one.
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

// keepClusterJWTTaints carries the taints of the clusters' JWT keys over from the other state.
func keepClusterJWTTaints(p *pair) {
	for _, o := range p.theirs.Downstream {
		x := p.s.Downstream.Get(o.Cluster, o.Account)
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

// takeFleetKeys replaces the keys of other CAs in s by those in theirs. The clusters' tainted keys stay. If theirs
// follows no parent or another one, s keeps only its own keys in the parent's list.
func takeFleetKeys(s, theirs *document.DomainState) {
	if p := s.Parent; p != nil && theirs.Parent != nil && theirs.Parent.Pin == p.Pin {
		p.JWTKeys = slices.Clone(theirs.Parent.JWTKeys)
	} else if p != nil {
		p.JWTKeys = slices.DeleteFunc(p.JWTKeys, func(k document.SharedJWTKey) bool { return s.JWTKeys.Get(k.ID) == nil })
	}
	for i := range s.Downstream {
		s.Downstream[i].JWT.Withdraw()
	}
	for _, o := range theirs.Downstream {
		x := s.Downstream.Get(o.Cluster, o.Account)
		for _, k := range o.JWT.Keys {
			if x != nil && x.JWT.Key(k.ID) == nil {
				x.JWT.Keys = append(x.JWT.Keys, k)
			}
		}
	}
}
