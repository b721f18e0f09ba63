// Package globalv1 holds the API on which the servers of a fleet exchange the endpoints of global Services.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_global.proto
