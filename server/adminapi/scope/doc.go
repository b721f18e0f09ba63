// Package scope confines the scoped role to the entries and revocations within a caller's scopes.
//
// Enforcer runs each of its calls, and has a rule for each RPC that it may use; every other RPC is refused. Machines,
// join tokens and registrations are confined where they are stored: the call's context carries a rows.Limit, which
// hides the entries of others and checks each write in its transaction. So a handler answers for a hidden entry exactly
// as for a missing one. Revocations are checked before their handler, and responses are rebuilt from the fields that
// reveal nothing of others.
//
// A machine gets every registration of its name and its group. So a name or group is closed to its scope while an
// admin has put anything else on it: a join token would obtain that identity, and an eviction would block it.
//
// # Commands
//
// A registration or a join token is within a scope only if all its values are. A scoped admin may also be a viewer.
//
//   - A join token needs a name.
//   - An eviction blocks only the machine's name. Only an admin may block a credential's subject, which other machines
//     may share.
//   - An identity can be restored only if no admin has revoked it, or repeated its revocation.
//   - A serial can be revoked if it is that of an unexpired certificate of the scope, and the command's address
//     includes the replica that issued it. Only its author and viewers see that revocation.
//   - The node @machines/NAME can be revoked for a machine of the scope, with up to 1,000 certificates. Other nodes,
//     and --issued-before alone, are refused. The server looks for outside identities only in its own issuance log, so
//     one that another replica issued to the machine is revoked too.
//   - A person with several scopes can mint only the IDs and names of those scopes that allow it, but can register one
//     scope's ID on another scope's machine.
//   - `chancery why` explains the scope's IDs, machines and pods, with the results of their probes. With --from, it
//     explains calls from a namespace that is wholly in the scope, to such a namespace or to an outside host. The
//     answer names the mesh-wide policies and the ServiceEntry that apply.
//   - `chancery status` runs why for up to 500 of the scope's machines, and of its pods that have a valid SVID.
//   - `chancery policy status` shows the namespaces that are wholly in the scope.
//
// # Namespaces in a path
//
// Policies find a service account as /sa/ACCOUNT anywhere after the namespace. With the path /shop, a scope's IDs may
// contain no namespace. With /ns/shop or /east/ns/shop, they may contain that namespace and any of its accounts. With
// /ns/shop/sa/web, they may contain only that account. A scope that has both an ambiguous ID's path and its namespace
// lets its admins create such IDs.
//
// # Limits
//
// Each list of a scope has at most 32 values. A restored identity counts against the scope's revocations for 90 days.
// Scoped admins share 80% of the room for machines and registrations, and cannot raise the state's format.
package scope
