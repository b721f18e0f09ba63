// Package meshsync adds the mesh's resources to the server's side of Sync: the policies of workloads, and the
// destinations. Package meshclient is the agent's side.
//
// An agent gets only the policies of its own identity, node or machine. A revoked agent keeps getting its own policies,
// but neither those of its node's pods nor destinations. A machine gets destinations only while one of its workloads
// has both a registration and a WorkloadEntry.
package meshsync
