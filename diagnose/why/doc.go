// Package why explains why a pod or a machine has or lacks an identity, and whether server, agent and proxy agree.
// An Inspector collects the facts from the replicas, and Diagnose is a pure function of them. It also finds the
// pods and machines of a SPIFFE ID, and diagnoses each. Whatever could not be checked is reported as unknown, never as
// agreement.
//
// An Extension adds checks of its own. Package mesh/meshwhy has those of the mesh, and explains why a call fails.
//
// # Results
//
// The result of each check is `ok`, `note`, `unknown` or `problem`. The exit code is 1 for a `problem`, and otherwise 2
// for an `unknown`.
//
// With `-o json`, `verdict` is `healthy`, `problem` or `incomplete`. Each check has a `name`, a `status`, a `text` and
// possibly a `fix`. For a SPIFFE ID, the command checks the first five holders. For a Deployment or a node, it checks
// up to 500 pods, and names only those with a `problem` or an `unknown`.
//
// The check `volume` names mistakes with a pod's volume, such as a `subPath`. The check `names` lists the DNS names
// that a pod is denied. A cert-manager Certificate has the checks `certificate`, `secret`, `request`, `renewal` and
// `bundle`.
//
// After a restart, a server looks up earlier SVIDs in its issuance log. Without that log, they are `unknown` until
// renewed.
//
// # Limits
//
//   - Direct clients report nothing. The server knows only the last certificate that it issued to them, so the best
//     result is exit code 2. After the server crashes, it does not know them until they renew.
//   - Without access to the API server, the server knows a pod only by the name in its token.
//   - The server cannot verify what an agent reports. The Workload API has no acknowledgments, so the agent reports an
//     SVID as acknowledged once it has delivered it there.
package why
