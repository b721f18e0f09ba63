package csr

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/ca"
)

// MachineCluster is the clusterid that enrolled machines send. In audit records, attestations and revocations, a
// machine is the node of that name in this cluster.
const MachineCluster = "@machines"

// Authentication methods of machines.
const (
	MethodMachine = "machine" // a token signed by an enrolled machine's key
	MethodEnroll  = "enroll"  // the credential of an enrollment
)

// Reasons of denials that concern machines. They are stable, like the others.
const (
	ReasonMachineUnknown = "MACHINE_NOT_ENROLLED" // never enrolled, evicted, expired, or replaced by a new enrollment
	ReasonMachineEvicted = "MACHINE_EVICTED"      // may not enroll again until an admin allows it
	ReasonMachineName    = "MACHINE_NAME_TAKEN"   // another machine is enrolled under the name
	ReasonMachineLimit   = "MACHINE_LIMIT"        // the store has no room for more machines
	ReasonEnrollRequest  = "ENROLLMENT_MALFORMED" // does not parse, or does not prove possession of the machine's key
	ReasonEnrollMethod   = "METHOD_UNKNOWN"       // no enrollment method has the name
	ReasonJoinToken      = "JOIN_TOKEN_UNKNOWN"   // never created, or deleted
	ReasonKeyReplaced    = "KEY_REPLACED"         // a cluster sent a valid join token, with a key that an admin has replaced
	ReasonTokenReplayed  = "TOKEN_REPLAYED"       // the join token or OIDC token has already enrolled a machine
)

// Machines verifies the tokens of enrolled machines. Both methods are safe for concurrent use and return errors of type
// *Denial.
type Machines interface {
	// Authenticate verifies a token. It sets the ID, Machine, MachineUID and Expiry of the result.
	Authenticate(ctx context.Context, token string) (Caller, error)

	// Enrolled checks that an authenticated machine is still enrolled. It does not block.
	Enrolled(name, uid string) error
}

// byMachine authenticates a machine. Its client certificate is ignored, because that would outlive an eviction.
func (a *authenticator) byMachine(ctx context.Context, cred callCredentials) (caller, *Denial) {
	if cred.token == "" {
		return caller{remote: cred.remote}, unauthenticated(ReasonNoCredential, "a machine must send its token")
	}
	who, err := a.machines.Authenticate(ctx, cred.token)
	if err != nil {
		return caller{remote: cred.remote}, asDenial(err)
	}
	who.Method = MethodMachine
	who.Cluster = MachineCluster
	who.Node = who.Machine
	who.CredentialID = "UID=" + who.MachineUID
	who.AttestedAt = time.Now()
	c := caller{
		Caller: who, remote: cred.remote,
		attestation: ca.Attestation{Cluster: MachineCluster, Node: who.Machine, Time: who.AttestedAt},
	}
	if len(cred.certs) > 0 {
		c.svidExpiry = cred.certs[0].NotAfter
	}
	return c, nil
}
