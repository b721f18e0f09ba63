// Package sources opens what supplies a CA's roots, issuers and keys: its parent CA and its key store, each together
// with the previous one that a rotation is leaving. It also reports where the config and the authority document
// disagree about them.
//
// The clients of each kind are in ca/parent and ca/keys, and ca/authority reads plugged-in files.
package sources
