// Package istiosecurity is the generated code of authorization.proto: the policies of ztunnel. Nothing in it is written
// by hand.
package istiosecurity

//go:generate sh ../generate.sh authorization.proto
