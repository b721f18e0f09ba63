// Package roles defines the roles of the admin API and which one each RPC needs, for the server and its clients.
//
// It also has the names of the Kubernetes sessions and permissions from which an admin gets a role.
package roles

// Role is what a caller may do. A role includes the lower ones; the zero value may do nothing.
type Role int

// The roles.
const (
	Scoped Role = iota + 1 // may call only what a scope confines, and only with a scope
	Viewer                 // changes nothing and reads no secret
	Admin
)

// String returns the name of the role.
func (r Role) String() string {
	switch r {
	case Scoped:
		return "scoped"
	case Viewer:
		return "viewer"
	case Admin:
		return "admin"
	}
	return "none"
}
