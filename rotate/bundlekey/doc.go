// Package bundlekey rotates the bundle key, and records the recovery key.
//
// A rotation stores the next key, which signs nothing yet. Each replica then says in its status record whether it can
// sign with that key. Once all can, the leader activates the key, and adds the old key's statement to the key history
// in the same write. Clients follow that history whenever they connect, so the gate waits for none of them.
//
// # Where the key is stored
//
// The first bundle key is always in the state, encrypted with the sealing key. A later one is an Ed25519 key in the
// state or, if the config has a key store, an ECDSA P-256 key in that store. While that store is down, changes to the
// roots do not reach agents, and a server that restarts cannot endorse its certificate.
//
// The servers delete the old key after a rotation. The exception is the first bundle key of a downstream cluster that
// joined with a token, because that key remains its credential at the parent.
package bundlekey
