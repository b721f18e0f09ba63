// Package replica maintains one server's copy of the authority document. It watches the store, applies changes by
// compare-and-swap, registers the replica, and takes part in leader election.
//
// A high-water mark outside the store detects a document that was rolled back. The package does not interpret the
// authorities; that is package authority. Issuing a certificate never calls the store.
package replica
