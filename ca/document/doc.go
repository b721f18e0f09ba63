// Package document defines the authority document: the roots, issuers, rotations, revocations, federated bundles and
// replicas that all servers of a CA share. It also defines the changes to the document and its export format.
//
// The document is authenticated with an HMAC, and its private keys are sealed with AES-GCM, under keys derived from the
// sealing key. Each version carries the hash of the previous one. Decoding rejects modified documents and unknown
// fields, so a binary never ignores data that it does not understand.
//
// The package neither stores documents nor signs certificates; see packages replica and authority.
//
// # Types
//
// A Document has one DomainState for each lineage of trust domains. The lists of that state, such as Authorities and
// Revocations, answer the questions about themselves. Four small types answer those that span several lists:
// Succession, Taints, CrossSigning and Hierarchy.
//
// # Terms
//
// docs/start/concepts.md has the terms that every user needs. The code also uses these:
//
//   - A bundle's generation rises when the trusted roots or keys change, or when a rotation prepares an issuer.
//   - An endorsement is the bundle key's signature of a server's certificate. With the CA pin, it identifies a server
//     where other CAs share the root. Such CAs are siblings.
//   - A fleet is a parent CA together with its downstream clusters.
//   - A taint marks an authority as compromised, permanently. The authority never signs again, and its certificates
//     cannot renew.
//   - Evidence is what is known about the roots that each consumer trusts, and the certificates that it may present. A
//     consumer or replica is lagging while it lacks what the current phase requires.
//   - A writer is a consumer that keeps an SVID in files for a program.
//   - An alias is another name that counts as the local trust domain.
//   - A status record is what a replica tells the others: its heartbeat, document version, evidence and
//     revoked serials. Agents get their updates over the gRPC stream Sync.
//   - The high-water mark is the highest document version that a server or agent has seen. It detects a rollback of the
//     store, which could undo a revocation.
//
// # Rows
//
// Up to 32 machines, join tokens, evictions and registrations, or 16 KiB of them, are kept in the document. Beyond
// that, the leader moves them to the store's rows. The move waits while the servers lack a permission for rows, which
// the leader's log names.
//
// The document authenticates the rows. If someone changes or deletes a row, or puts an old one back, no server starts,
// and doctor reports the damage. A running leader repairs it from memory. If no server is running, an admin must import
// an export.
//
// # A store that is down or hostile
//
// The leader holds a lease of 15 seconds. Someone who can write to the store but lacks the sealing key cannot forge
// data. They can delete it, block the issuer's renewal by holding the lease, or withhold status records so that CRLs
// are incomplete.
//
// A server without its store cannot tell whether the other replicas have gone on to remove the old root. That is why it
// stops issuing after a while, if a root rotation or migration had not yet activated the new root.
//
// # State formats
//
// The format limits what servers may store, and a binary refuses a document whose format it does not know. Decode
// converts an earlier format with package migrate, so all other code knows only the present one. Package replica stores
// the result, and has the gate through which an admin raises the format.
package document
