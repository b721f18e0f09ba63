package roles

import "time"

// This file defines how an admin proves a Kubernetes identity to a server without sending it a credential.
// admin/portforward is the client's side, and admin/kubeauth the server's.
//
// The client generates a key and creates a CertificateSigningRequest for it, the session, which nobody approves or
// signs. The API server writes the creator's name and groups into it, and they cannot be changed. The client then
// connects by TLS with a self-signed certificate for that key, and names the session in each call. The server reads the
// session, compares the keys, and gets the user's role from a SubjectAccessReview.
//
// An aggregated API would need no session, but an unavailable APIService blocks the deletion of every namespace.

const (
	// SessionSigner marks a CertificateSigningRequest as a session.
	SessionSigner = "chancery.dev/admin-session"
	// SessionPrefix starts the name of a session; 32 random hex digits follow. A controller that files requests for
	// other people's keys does not choose such names, so it cannot be made to lend its identity.
	SessionPrefix = "chancery-admin-"
	// SessionHeader is the gRPC metadata key that names the session.
	SessionHeader = "chancery-kubernetes-session"
	// SessionLifetime bounds how long a session outlasts its user's credential or group memberships.
	SessionLifetime = 15 * time.Minute
)

// The permissions that RBAC decides. They are cluster-scoped, so that no RoleBinding grants them, and have verbs of
// their own, so that a role that may read everything does not either.
const (
	RBACGroup    = "admin.chancery.dev"
	RBACResource = "servers"
	VerbView     = "view"
	VerbAdmin    = "administer"
	VerbManage   = "manage" // the scopes that list the user in the server's config
)

// The ClusterRoles of the chart.
const (
	ViewerClusterRole = "chancery-viewer"
	AdminClusterRole  = "chancery-admin"
)
