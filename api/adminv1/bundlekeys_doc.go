// Package bundlekeysv1 holds the generated types of the admin service for the bundle key and the recovery key.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_bundlekeys.proto
