// Package dev implements `chancery dev`: a server, an agent and a token issuer in one process, with all state in one
// locked directory.
//
// It runs the code of `chancery server`, and that of `chancery agent` once for each Unix user. It is not for
// production: whoever can read the directory can sign a token for any identity.
package dev
