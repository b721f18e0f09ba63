// Package svidfiles keeps an X.509-SVID or a JWT-SVID in a directory, for a program that cannot use the
// Workload API, and makes that program reload them.
//
// The files are replaced as one set. Files that this package did not create are never changed, and private keys are
// never readable by other users, except within a pod's own volume.
package svidfiles
