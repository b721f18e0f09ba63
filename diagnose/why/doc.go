// Package why explains why a pod or a machine has or lacks an identity, and whether server, agent and proxy
// agree, and why a call from a pod to a service fails. Run and RunCall collect the facts from the replicas; Diagnose
// and DiagnoseCall are pure functions of them. RunIdentity finds the pods and machines of a SPIFFE ID, and calls Run
// for each. Whatever could not be checked is reported as unknown, never as agreement.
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
// The check `volume` names mistakes with a pod's volume, such as a `subPath`.
//
// After a restart, a server looks up earlier SVIDs in its issuance log. Without that log, they are `unknown` until
// renewed.
//
// # Calls
//
// In `--from` and `--to`, a machine in the mesh is named by its WorkloadEntry.
//
// With `-n`, `--from` also takes `deployment/NAME`, and uses its first pod. `--to` also takes the host name that the
// client uses, such as `cart.shop.svc.cluster.local`, or a Service's address. For a host or an address outside the
// mesh, give `HOST:PORT`. The command then says whether a ServiceEntry, a Kuma permission or `mesh.passthrough` lets
// the call leave.
//
// With `-o json`, `decisions` lists each policy and rule that decided the call, and `unchecked` lists what the server
// cannot see.
//
// The command checks up to three of the service's pods, and the policies of up to 10 groups of endpoints with the same
// labels.
//
// For an outside host, the command prints a ServiceEntry that would open it, and says why each entry that names the
// host does not apply. It guesses the new entry's protocol from its port.
//
// # Limits
//
//   - Direct clients report nothing. The server knows only the last certificate that it issued to them, so the best
//     result is exit code 2. After the server crashes, it does not know them until they renew.
//   - Without access to the API server, the server knows a pod only by the name in its token.
//   - The server cannot verify what an agent reports. The Workload API has no acknowledgments, so the agent reports an
//     SVID as acknowledged once it has delivered it there.
package why
