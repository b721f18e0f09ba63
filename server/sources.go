package server

import (
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/server/sources"
)

// newSourceChecker creates the checker of the configured sources of roots, issuers and keys.
func newSourceChecker(s *replicaState, rotation *controller.Manager) *sources.Checker {
	c := s.settings
	return &sources.Checker{
		Domain: s.domain, Authority: s.authority, Rotation: rotation, Keys: s.keys, Parent: s.parent,
		ParentErr: s.parentErr, SVIDKeyType: c.Sources.keys.SVIDKeyType(),
		HasIssuer: c.Issuer != nil, HasPreviousIssuer: c.Previous.Issuer != nil,
		HasParent: c.Parent != nil, HasPreviousParent: c.Sources.previousParent != nil,
	}
}
