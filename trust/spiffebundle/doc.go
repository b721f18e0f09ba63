// Package spiffebundle reads and writes SPIFFE bundles and bundle maps, the JSON formats in which trust domains
// exchange roots (SPIFFE Trust Domain and Bundle sections 4 and 5, X509-SVID section 6).
//
// It skips only what the standards require, and lists it in Ignored: entries with an unknown key type or use, and roots
// without a certificate. Any other error rejects the whole bundle, because keeping the last valid bundle is safer than
// using part of a bad one. The caller decides whether to trust a bundle.
//
// # What is rejected
//
// Unknown parameters are ignored, and a bundle with an empty list of keys trusts nothing.
//
// Chancery rejects a bundle with duplicate names or key IDs, with a key that does not match its certificate, or with a
// private key. It accepts or rejects a bundle map as a whole.
//
// go-spiffe 2.9.0 and SPIRE 1.13 reject a whole bundle if it has an entry that the standard says to ignore, such as an
// ML-DSA root. go-spiffe writes the keys of an empty bundle as null.
package spiffebundle
