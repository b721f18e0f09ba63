package document

// SVIDKeyType returns the SVIDKeyType of the root that an authority is, or is under. s and x may be nil.
func (s *DomainState) SVIDKeyType(x *Authority) string {
	if s == nil || x == nil {
		return ""
	}
	if root := s.Get(KindRoot, x.RootID()); root != nil {
		return root.SVIDKeyType
	}
	return ""
}
