// Package dev implements `chancery dev`: a server, an agent and a token issuer in one process, with all state in one
// locked directory.
//
// It runs the same components as `chancery server` and `chancery agent`, and adds the token issuer and attestation by
// Unix user. It is not for production: the token issuer signs any token that this process requests.
package dev
