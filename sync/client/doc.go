// Package client implements the agent's side of its protocol with servers: certificate requests, the Sync stream, and
// the state that the agent keeps across restarts.
//
// Each call rereads the token and the server's roots, so that neither goes stale. It opens its own connection, so that
// it presents the newest SVID, to a random server, and fails over to the next. The exceptions are a retry to a single
// busy server, and calls over the stream's connection (see ActiveConnection). The package chooses servers itself
// instead of using gRPC's balancer: a server that accepts connections but hangs must be left within the call, errors
// must name each server, and denials must not be retried elsewhere.
//
// A server must have the ID spiffe://TD/chancery/server in one of the CA's trust domains, whatever its host name. Once
// a pin file or a signed bundle requires it, the bundle key must also have endorsed its certificate. CRLs that cannot
// be verified are rejected. Tokens are never logged or returned.
package client
