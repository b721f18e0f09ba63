// Package accessv1 holds the generated types of the admin service for callers and their certificates.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_access.proto
