package policy

// This file owns where `chancery policy` has its policies and workloads from: files and folders, a cluster, or a running server.
//
// It refuses to decide anything, and to leave out in silence what it cannot read.
