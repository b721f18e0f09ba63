// Package jwtv1 holds the generated types of the admin service for JWT keys.
package adminv1

//go:generate sh ../../../api/generate.sh chancery_jwtkeys.proto
