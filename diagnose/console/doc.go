// Package console serves the read-only web console of `chancery ui` on a loopback address.
//
// Each request makes the survey of `chancery status`, and the page shows that report. Only the probe of the injection
// webhook is shared among requests, for up to a minute. The console uses only RPCs that a viewer may call.
//
// # Pages
//
// An Extension adds pages. Package mesh/meshconsole has the mesh's.
//
// A search of Nodes for "offline" lists the machines whose agent is not connected, and a search of Identities for
// "revoked" lists revoked certificates.
//
// Overview and Rotation update themselves. Every other page checks the servers' health every 10 seconds, and is loaded
// again when a replica stops, starts or restarts, or when the counts of agents, workloads or refusals change. A paused
// page, and one that has searched the logs, is loaded again only for a replica.
//
// A search of Identities or Revocations for a whole serial, a SPIFFE ID or its path also reads the issuance logs. It
// makes the calls of `revoke --dry-run` and `log search`, so the audit log records those. An identity matches in all of
// the CA's trust domains. The console applies the revocations by their times, which a wrong clock can misplace; see
// package ca/revocation. It does not search the logs of downstream clusters.
//
// # Security
//
// The console checks the Host header, and accepts only GET. The session's cookie is HttpOnly and SameSite. Browsers
// send a cookie to every port of a host, so the console limits it to a random path. Stopping the command ends all
// sessions. The browser keeps the path in its local storage, which belongs to one port, so that the page for a used
// sign-in URL can link to it. A sandboxed browser may be unable to read open.html, and must then be given the printed
// URL.
package console
