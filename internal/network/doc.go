// Package network is where servers, agents and commands reach the world outside their process.
//
// A Dialer connects to another host, through a proxy if one is set. It honors HTTPS_PROXY and NO_PROXY as Go's HTTP
// client does, so loopback addresses are always dialed directly. A proxy may have an http, https or socks5 address.
// Errors name the proxy, but never its password.
//
// Every connection is a tunnel, so the client's TLS ends at the destination. test/house lists the clients that must not
// use a proxy.
//
// The simulation in test/simulation/world replaces the network, and the services that a config names, to run whole
// programs in one process. Without it, every function in host.go does what package net does.
package network
