package remote

import "github.com/chancery-project/chancery/trust"

// Listed reports whether the config gives an identity any access to the admin API.
func (s *SVIDs) Listed(id trust.ID) bool { return s.roleOf(id) != 0 || len(s.scopesOf(id)) > 0 }
