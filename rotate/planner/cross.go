package planner

import (
	"errors"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// CrossSigning says which cross-certificates SVIDs carry, and whether a rotation will create one.
type CrossSigning struct {
	config *Config
}

// ActiveCross returns the record of the active root's cross-certificate, or nil if none can be served.
func (cs *CrossSigning) ActiveCross(doc *document.Document, now time.Time) *document.CrossSigned {
	root, err := doc.Active(cs.config.Domain, document.KindRoot)
	if err != nil {
		return nil
	}
	s := doc.Of(cs.config.Domain)
	if second := s.Succession().Second(); second != nil && s.CrossSigning().Servable(second.RootID(), now) != nil {
		return s.CrossSigning().Servable(second.RootID(), now) // the new root signs for a share
	}
	return s.CrossSigning().Servable(root.ID, now)
}

// CrossRecords returns the records of the cross-certificates that SVIDs can carry. A root rotation may have two: first
// that of the root which it leads to, and then that of the root which it leaves.
func (cs *CrossSigning) CrossRecords(doc *document.Document, now time.Time) []*document.CrossSigned {
	s := doc.Of(cs.config.Domain)
	all := []*document.CrossSigned{cs.ActiveCross(doc, now)}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot {
		all = []*document.CrossSigned{s.CrossSigning().Next(now), s.CrossSigning().Servable(r.FromRoot, now)}
	}
	return slices.DeleteFunc(all, func(c *document.CrossSigned) bool { return c == nil })
}

// checkCrossSign returns why the root rotation of a request would get no cross-certificate, or nil.
func (cs *CrossSigning) checkCrossSign(doc *document.Document, q Request) error {
	if q.NewRoot.String() != Generate {
		return errors.New("it signs only a root that this server generates")
	}
	return cs.config.Authority.CrossSigner.Check(doc, q.rotation())
}

// willServeCross reports whether the rotation of a request would create a cross-certificate and serve it at once.
func (cs *CrossSigning) willServeCross(doc *document.Document, q Request) bool {
	return q.replacesRoot() && cs.config.Authority.CrossSigner.ServesNew() && cs.checkCrossSign(doc, q) == nil
}
