// Package client connects to the admin API of running servers. An address is the path of an admin socket, or has
// the form SCHEME://..., such as tls://HOST:PORT, and may then reach several replicas.
//
// # Replicas
//
// Dial connects to the first server of an address that it reaches. DialAll connects to all of them, and through them to
// the replicas that the address omits. A command must call Identify before it uses a connection from Dial. Identify
// refuses an unsupported server, so the command needs no such check of its own.
//
// Each replica knows only its own agents and its own log. A command that needs those must ask every replica, and name
// the ones that it could not reach. An agent counts as missing only if every replica has answered and none has its
// stream.
//
// # Credentials
//
// A tls:// address uses mutual TLS:
//   - The caller's SVID comes from --admin-credentials. That names a directory with svid.pem, svid_key.pem and
//     bundle.pem, or an agent's socket. Of an agent's SVIDs, the first is the default.
//   - The server is verified by its SPIFFE ID, not by its host name. The ID defaults to /chancery/server in the
//     caller's trust domain. A federated admin also needs the roots of the server's domain.
//   - The CA pin comes from CHANCERY_ADMIN_CA_PIN, or else from the file bundle.pem.pin.
package client
