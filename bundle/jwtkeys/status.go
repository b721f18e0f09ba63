package jwtkeys

import "github.com/chancery-project/chancery/api/adminv1"

// StatusOf describes the keys as ListJWTKeys does, without an audit record.
func StatusOf(c *Controller) *adminv1.JWTKeyList { return c.list() }
