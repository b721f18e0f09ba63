// Package lifecycle takes one installation on hosts through an ordinary year. test/cluster does the same on Kubernetes.
//
// The test knows only the packages, the manual and the screen. Its hosts run Debian under systemd, so the manual's
// blocks run as they are written. The settings are the defaults, except that SVIDs last at most a minute until the
// short form's last rotation, and that rotation.readers covers a client that polls its files.
//
// Five programs judge the installation: go-spiffe, java-spiffe, py-spiffe, Envoy, and nginx with files. Each is a peer
// that echoes what it receives over mutual TLS. It also relays a plaintext port to each other peer, one byte at a time
// in either direction. Through those ports, the test makes every program call every other, on new connections and on
// one that stays open. A sixth program has a valid SVID that none of the five accepts.
//
// Throughout, the test polls `chancery status` on each server in turn. A finding about workloads fails it, unless the
// step has taken their SVIDs.
//
// The peers that use a library take these arguments, and read the file of IDs at each handshake:
//
//	FILE_OF_ALLOWED_IDS TLS_PORT PLAINTEXT_PORT:PEER_ADDRESS:PEER_PORT...
//
// With LIFECYCLE_UPGRADE=never, the installation stays on the newest release. That shows whether a step finds a fault
// of that release.
package lifecycle
