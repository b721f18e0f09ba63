// Package jwtsvid implements the agent's side of JWT-SVIDs: the table of JWT bundles, the validation of tokens, and the
// cache of tokens that a server has signed. A Source joins them for one identity.
//
// No error or log entry contains a token.
package jwtsvid
