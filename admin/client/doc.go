// Package client connects to the admin API of running servers. An address is the path of an admin socket, or has
// the form SCHEME://..., such as tls://HOST:PORT, and may then reach several replicas.
//
// A command that needs what only one replica knows, such as its agents or its log, must ask all of them and name those
// that it could not reach. A replica that the address omits is asked through a server that the address names. An agent
// counts as missing only if every replica has reported and none has its stream.
//
// Identify refuses an unsupported server before a command's first request, so no command needs to test for one.
//
// # Credentials
//
// --admin-credentials names a directory with svid.pem, svid_key.pem and bundle.pem, or an agent's socket. Of an agent's
// SVIDs, the first is the default. The CA pin defaults to the file bundle.pem.pin. The server's ID defaults to
// /chancery/server in the caller's trust domain, and host names are not checked. A federated admin also needs the roots
// of the server's domain. With several servers, a command uses the first that it reaches.
package client
