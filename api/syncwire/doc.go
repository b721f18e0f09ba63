// Package syncwire declares what agents and servers must agree on beyond their messages: announcements, texts and size
// limits. Peers of other builds depend on these values, so none may change.
//
// The protocol is that of release Baseline. It grows only by fields that a peer may ignore, and no code branches on a
// peer's release. An agent's SyncRequest.release is only shown, except that a server refuses a stream without one:
// every agent that speaks this protocol sends it, also a development build.
package syncwire
