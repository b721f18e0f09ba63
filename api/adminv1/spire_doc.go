// Package spirev1 holds the generated types of the admin service for following SPIRE's bundle.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_spire.proto
