// Package svid implements `chancery svid`, which fetches X.509-SVIDs from an agent's SPIFFE Workload API and prints
// them or writes them to files.
//
// Files are replaced as a set, so that a reader never sees a key with the wrong certificate, and files that this
// command did not create are never overwritten. Private keys are printed only with -o pem.
package svid
