// Package server assembles the certificate authority: its configuration, state, gRPC endpoint, logs and admin socket.
//
// Packages ca and csr make all decisions about certificates. A server never creates a root on startup: a missing
// state is an error. Only root and the server's own user may call the admin socket.
package server
