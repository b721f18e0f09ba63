// Package jwtsvid implements the agent's side of JWT-SVIDs: the table of JWT bundles, the validation of tokens, and the
// cache of tokens that a server has signed. A Source joins them for one identity.
//
// No error or log entry contains a token.
//
// # Tokens
//
// A token's header has alg, kid and the typ JWT, and its claim aud is a list. A request has 1 to 16 audiences of at
// most 1,024 bytes. A registration's lifetime never exceeds that of an audience in jwt.audiences. Validation allows no
// clock skew for exp, and one minute for nbf.
//
// The keys that workloads get have no "use", as with SPIRE, because JOSE libraries skip a key with the use "jwt-svid".
//
// The cache keeps one token in memory for each identity and set of audiences. It holds 16 MiB, and at most 4 MiB for
// one identity.
//
// # Revocation
//
// Validation refuses the tokens of a revoked identity, and after its restore those with an earlier claim iat. That
// applies in all trust domains of the CA, and in no federated one. The cache drops the tokens that validation would
// refuse. An agent validates nothing until it has the revocations, from a server or from its last run.
package jwtsvid
