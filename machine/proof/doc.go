// Package proof verifies the credentials with which a machine enrolls, other than join tokens: OIDC tokens, X.509
// certificates, EC2 instance identity documents and TPMs. It also obtains them on the machine. It keeps no record of
// enrollments: detecting a replay is up to the caller, by Result.Use.
//
// # Templates
//
// A name contains one claim. An id may have one claim in each path segment except the first, and may use the filter
// path once. The filters user and domain require an @. A value that does not fit a SPIFFE ID, such as
// bob+ci@example.com, is refused with CLAIM_MISMATCH. A claim may fill in a namespace or an account, as in
// /ns/{team}/sa/{role}, but a value that adds one, such as a branch named ns/pay/x, is refused.
//
// # Credentials
//
// A credential's subject is the claim sub, or the certificate's subject. All VMs of a GCE service account have the same
// sub, and instance_name is unique only within a zone, so only instance_id names a VM. A certificate must allow client
// authentication.
//
// An EC2 instance reads its document over IMDSv2 only, at the address in AWS_EC2_METADATA_SERVICE_ENDPOINT if that is
// set. It can enroll only once, even if several methods would accept it. A reboot does not count as a start. The server
// warns if maxAge is longer than purgeAfter or lifetime: once those have removed a machine, a copy of its document
// could enroll it again. The server does not call AWS, so it cannot check that an instance still runs.
//
// A machine sends the endorsement certificate and any intermediates that its TPM stores. A file in their place may be
// PEM, or padded DER as tpm2_getekcertificate writes it. Intel's TPMs usually lack the platform's "ODCA ... Issuing
// CA", which must then be among the method's roots. Some Nuvoton TPMs have serial numbers with leading zeros, which the
// claim serial omits.
package proof
