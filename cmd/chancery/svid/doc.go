// Package svid implements `chancery svid`, which fetches SVIDs from an agent's SPIFFE Workload API and prints them or
// writes them to files. Private keys are printed only with -o pem.
package svid
