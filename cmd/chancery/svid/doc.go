// Package svid implements `chancery svid`, which fetches SVIDs from an agent's SPIFFE Workload API and prints them or
// writes them to files. Private keys are printed only with -o pem.
//
// # Revoked SVIDs
//
// If the agent's CRLs list the SVID, `svid fetch` waits 5 seconds for its replacement. It then fails, and prints and
// writes nothing. `svid watch` warns, and still writes the files, because its program needs the new roots and CRLs.
//
// # Minting and listing
//
// A minted token lasts at most `jwt.maxTTL`, by default 5 minutes.
//
// The rules of registrations apply, and a team needs a scope that may mint. The server refuses its own ID, those of
// machines, and those in `admins`, `viewers`, `scopes[].admins`, `issuers`, `nodeAgents` and `brokers`. It does not
// know of a broker that only an agent's config lists, but the Broker API admits no caller by a certificate alone.
//
// In the output of `svid list`, an SVID is `absent` if its agent is away, its workload has gone, or it is a viewer's or
// a team's admin certificate. In the JSON of an incomplete list, each entry has `listIncomplete`.
package svid
