// Package limits bounds the memory and log space that network callers can use, and shares them fairly. A caller is a
// host, a Unix user or any other key that a server chooses. The package also reports how much of each fixed limit a
// process uses.
//
// A message passes three checks before it is decoded: its length against the limit of its method, an estimate of its
// decoded size, and a budget for the messages in flight. Small messages bypass the budget. NewServer applies the checks
// to gRPC, and Bodies to HTTP. The bytes that a gRPC connection makes the process hold otherwise (headers, unread
// requests and subscriptions) have a budget of their own, and so have its unsent responses.
//
// Listener and RPCListener bound the connections that have carried no authenticated call, by memory and by file
// descriptors. Each listener has its own share, so that a flood on one port affects no other. An idle connection stays
// open for as long as there is room, and a host loses connections only while no other host has more.
//
// Rate is the one rate limiter with a limit for each key, such as a caller, a node or a namespace.
package limits
