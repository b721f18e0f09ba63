// Package wds tests what a ztunnel is sent, and where that makes it route connections.
package wds
