// Package meshwhy is the mesh's part of `chancery why`. Its Extension checks that a pod's policies have reached its
// proxy, and that the proxy enforces them.
//
// It also explains why a call from a pod to a service fails. RunCall collects the facts from the replicas, and
// DiagnoseCall is a pure function of them. Package diagnose/why describes the results.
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
package meshwhy
