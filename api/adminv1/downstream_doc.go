// Package downstreamv1 holds the stream by which a downstream server follows its parent, and the parent's admin API
// for those servers.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_downstream.proto
