// Package delivered has the types of the check of workloads, which judges the SVIDs that they were delivered.
//
// An agent's consumer table lists each Workload, and the agent reports them. A server's ledger keeps each report, and
// the last certificate of each proxy without an agent, as a Holder. server/adminapi/agenthealth compares those with
// the running pods and the current roots, and admin/status joins the results of all replicas.
//
// A replica cannot tell a holder that fails from one that has moved to another replica. So it keeps an absent holder
// for as long as its pod, node or machine exists, and the latest contact of any replica decides.
//
// A renewal is overdue with a sixth of the lifetime left. Linkerd's proxies get until a thirteenth, for their retry.
//
// These cases are not judged:
//   - A proxy without an agent that has never got a certificate here, or only from a replica that is removed.
//   - An Istio sidecar whose pod has the annotation chancery.dev/renews: "false".
//   - A plain client of the Workload API that was healthy when its agent stopped, and never reconnects. It may have
//     left its stream open by mistake.
//   - A leaf whose issuer's key is also under a current root, and which still has the chain to a removed one.
package delivered
