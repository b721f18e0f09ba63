// Package world runs whole servers and agents in one process, on the simulated time of testing/synctest.
//
// Every program has a Host: a directory, a wall clock, an address on a network in memory, and switches that make its
// dependencies fail. The programs read real config files, keep real files, and talk gRPC and TLS to each other. They
// reach the network through internal/network, which finds the calling goroutine's Host by its clock.
//
// Four services are stand-ins. A shared store is one SQLite database that replicas reach through a switch, a key store
// keeps its keys in memory, a parent CA other than Chancery is a function that signs, and cert-manager is a model. No
// Kubernetes API server exists, so pods have sidecar agents, and servers verify their tokens with a key file.
//
// The package does not import the server, so that the server's own tests can use it and still look inside a replica.
// The random operator in test/simulation uses it with the real commands.
package world
