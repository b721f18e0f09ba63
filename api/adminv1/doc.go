// Package adminv1 holds the private services of the protobuf package chancery.v1, and the code generated from them.
//
// Most are parts of the admin API. The others connect Chancery's own programs: a machine enrolls, a downstream server
// follows its parent, and the servers of a fleet exchange the endpoints of global Services. The public services are in
// package chanceryv1.
package adminv1

//go:generate sh -c "sh ../generate.sh -I ../chanceryv1 *.proto"
