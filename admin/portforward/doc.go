// Package portforward connects to the admin API of servers in Kubernetes with the user's kubeconfig. It forwards a port
// of a server's pod in process, verifies the server against the roots published in the cluster, and authenticates with
// a session as package api/roles describes.
//
// An address has the form kubernetes://[NAMESPACE][/POD][?context=NAME&kubeconfig=FILE], which the plain binary accepts
// too. Commands share a session through chancery/sessions in the user's cache directory, and renew it as needed.
package portforward
