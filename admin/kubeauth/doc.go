// Package kubeauth identifies admins by their Kubernetes sessions, as package api/roles describes, and gets roles
// from RBAC.
//
// # Roles and sessions
//
// The roles are the verbs administer, view and manage on servers.admin.chancery.dev. Without the chart, the scoped role
// is a copy of the ClusterRole chancery-viewer with the verb manage. A caller's name in the audit log is
// kubernetes:USER.
//
// A removed binding or a deleted CertificateSigningRequest takes effect within 5 seconds. If the server loses the API
// server, it refuses calls and ends open streams within 5 seconds. The requests stay Pending, and Kubernetes deletes
// them after a day.
//
// The chart's roles name the servers' pods, one for each of server.replicas. If servers are added in another way, the
// names of their pods must be added to the roles.
//
// Port forwarding bypasses NetworkPolicies. If the metrics address is on loopback, a viewer can therefore also read the
// runtime profiles.
package kubeauth
