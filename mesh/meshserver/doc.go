// Package meshserver is the server's extension for the mesh: policies, the service registry, Kuma and Linkerd.
//
// It owns the config keys `policy`, `mesh` and `linkerd`. It opens the controllers that they enable, and connects them
// to each other and to the CA. It decides nothing about policies or traffic itself.
package meshserver
