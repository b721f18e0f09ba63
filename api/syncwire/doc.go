// Package syncwire declares what Chancery's programs must agree on beyond their messages: the protocol's number, and
// the headers, texts and size limits of Sync. Peers of other builds depend on these values.
//
// The protocol grows only by fields that a peer may ignore. Agents, commands and CAs send its number on connecting, and
// each side refuses the other with [Peer.Check]. So a release needs no code for peers before the previous release.
package syncwire
