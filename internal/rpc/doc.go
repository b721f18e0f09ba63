// Package rpc converts the values of gRPC calls: errors to text for people, and optional times, which are zero in Go
// and absent in a protobuf message.
package rpc
